"""The cursor stays on its line while data is refreshed, and is there again when the user returns."""

import pytest

from flowctl.features.monitoring.views.outline import Outline
from flowctl.features.monitoring.views.overview import OverviewView
from flowctl.model.states import AgentStatus
from flowctl.tui.core.textview import TextView
from tests.support import sample_cluster, stores
from tests.support.screen import Home, Screen


@pytest.fixture
def busy(home: Home) -> Home:
    """Two networks in the middle of their day."""
    sample_cluster.fill(home.control)
    return home


async def outline(screen: Screen) -> Outline:
    """Return the widget of the overview once it shows something."""
    view = screen.main_screen.view
    assert isinstance(view, OverviewView)
    await screen.until(lambda: view.outline.item, "a line under the cursor")
    return view.outline


def here(screen: Screen) -> str:
    target = screen.main_screen.view.target()
    return target.address if target else ""


@pytest.mark.slow
def test_each_overview_line_keeps_the_cursor_on_refresh(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await outline(screen)
        view, seen = screen.main_screen.view, list[str]()
        assert isinstance(view, OverviewView)
        for at in range(len(view._links())):
            await screen.press("j" if at else "g")
            before = view.focused_tile, view.outline.at
            view.display_reading()
            assert (view.focused_tile, view.outline.at) == before
            seen.append(here(screen))
        assert seen.count("h3") == 2, "a host with a problem is on two lines"

    busy.play(play, size=(120, 50))


@pytest.mark.slow
def test_the_cursor_stays_on_a_host_that_becomes_a_problem(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await outline(screen)
        await screen.press("G", "k")
        shown = await outline(screen)
        assert shown.item
        chosen, before = shown.item.key, shown.at
        assert here(screen) == "h2"
        stores.beat(busy.control.store, "h2", status=AgentStatus.SUSPECT)
        await screen.read_again()
        assert "agent h2 is suspect" in screen.text
        assert (shown.item.key, shown.at) == (chosen, before)

    busy.play(play, size=(120, 50))


@pytest.mark.slow
@pytest.mark.parametrize("key", ["1", "2", "^"])
def test_a_view_that_is_left_before_it_is_drawn_keeps_its_cursor(busy: Home, key: str) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("~", key)
        first = await screen.until(lambda: here(screen), "an object under the cursor")
        await screen.press("j" if key == "1" else "G")
        chosen = here(screen)
        assert chosen != first
        await screen.press("6")
        for step in (-1, -1, 1):  # as fast as keys that arrive together
            screen.main_screen.navigation.do_history(step)
        await screen.until(lambda: screen.main_screen.view.answered, "the data again")
        assert here(screen) == chosen

    busy.play(play, size=(120, 50))


@pytest.mark.slow
def test_text_view_keeps_its_scroll_position(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until(lambda: here(screen), "a row under the cursor")
        await screen.press("d")
        await screen.until(lambda: screen.main_screen.view.answered, "a text")
        await screen.press("j", "j", "j")
        await screen.press("6", "[")
        view = screen.main_screen.view
        assert isinstance(view, TextView)
        await screen.until(lambda: view.answered, "the text again")
        assert view.pager.top == 3

    home.play(play, size=(100, 12))
