"""Searching in a long text."""

import pytest

from flowctl.output.render.basics.lines import line
from flowctl.tui.core.textview import TextView
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_the_next_match_wraps_around_from_the_last_page(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("d")
        await screen.until_shows("deployed concurrency")
        view = screen.main_screen.view
        assert isinstance(view, TextView)
        pager = view.pager
        pager.set_text([line("match" if number in (5, 98) else "other") for number in range(100)])
        last_page = 100 - pager.page
        pager.search("match")
        for step, top in ((1, last_page), (1, 5), (-1, last_page), (-1, 5)):
            assert pager.find(step)
            assert pager.top == top
        pager.move(100)
        pager.search("match")  # a new search stays at a visible match
        assert pager.top == last_page

    home.play(play)
