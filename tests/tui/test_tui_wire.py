"""What goes over the line: the cells that changed, and no other."""

import pytest
from textual.geometry import Region

from flowctl.services.cluster import processors
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_only_changed_cells_are_sent(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        main_screen, sent = screen.main_screen, []
        grid = main_screen.view.grid  # type: ignore[attr-defined]
        refresh = grid.refresh
        grid.refresh = lambda *regions, **options: (
            sent.extend(regions),
            refresh(*regions, **options),
        )
        processors.scale(home.control, "shop/store", "7")
        await screen.read_again()
        cell = screen.lines()[6].rindex("7")
        assert sent == [Region(cell - 1, 3, 1, 1)]

        compositor = main_screen._compositor
        compositor._dirty_regions.clear()
        compositor._dirty_regions.add(Region(cell, 6, 1, 1))
        update = compositor.render_partial_update()
        assert update is not None
        assert update.render_segments(screen.app.console) == f"\x1b[7;{cell + 1}H7"

    home.play(play)


@pytest.mark.slow
def test_unchanged_screen_sends_nothing(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("6")
        await screen.until_shows("queues")
        grid = screen.main_screen.view.grid  # type: ignore[attr-defined]
        sent: list[Region] = []
        grid.refresh = lambda *regions, **_options: sent.extend(regions)
        await screen.read_again()
        assert sent == []

    home.play(play)
