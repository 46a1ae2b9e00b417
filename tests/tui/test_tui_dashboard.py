"""Views of framed panels: focus, tabs, enlarging and the mouse."""

from collections.abc import Mapping

from textual.geometry import Region

from flowctl.render.basics.lines import line
from flowctl.tui.core.dashboard import Dashboard, Sheet, Tile, columns
from flowctl.tui.core.view_history import ViewPlace
from tests.screen import Home, Screen


class Three(Dashboard):
    word = "three"

    def __init__(self, place: ViewPlace) -> None:
        super().__init__(place)
        self.set_tiles(*map(self.numbers, ("one", "two", "six")))

    def numbers(self, name: str) -> Tile:
        return Tile(name, Sheet(lambda w, _h: [line(f"{name} {n} in {w}") for n in range(99)]))

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        left, right = columns(area, 40, 1.0)
        return dict(zip(self.tiles, (left, right, right), strict=True))


def test_focus_tabs_and_enlarging(home: Home) -> None:
    async def play(screen: Screen) -> None:
        view = Three(ViewPlace("three"))
        screen.main_screen.mount_view(view)
        await screen.until_shows("two 0 in 56")
        assert "one 0 in 36" in screen.text
        assert "[two] · six" in screen.text
        await screen.press("tab", "tab", "j")
        await screen.until_shows("six 1 in 56")
        assert "six 0" not in screen.text
        assert "two 0" not in screen.text
        await screen.press("=")
        await screen.until_shows("six 1 in 96")
        assert "one 0" not in screen.text
        await screen.press("escape", "tab")
        await screen.until_shows("six 1 in 56")
        assert view.focused_tile.name == "one"
        await screen.pilot.click(offset=(44, view.region.y))
        await screen.until_shows("two 0 in 56")
        await screen.pilot.click(offset=(5, view.region.y + 4))
        assert view.focused_tile.name == "one"

    home.play(play)
