"""The graph at a past moment: chosen, stepped through, left with Esc, and unchangeable."""

from datetime import UTC, datetime

import pytest

from flowctl.base.text.formatting import clock_time
from flowctl.services import operations
from flowctl.services.cluster import processors
from tests.support.screen import Home, Screen
from tests.tui.features.graph.test_tui_graph import open_graph


def deleted_an_hour_ago(home: Home) -> None:
    """Delete the last processor after 30 minutes."""
    home.clock.pass_by(1800)
    operations.find("delete", "processor").run(home.control.for_user("tui"), "shop/mail", "")
    home.clock.pass_by(3600)


@pytest.mark.slow
def test_the_network_is_shown_as_it_was_and_esc_returns(home: Home) -> None:
    deleted_an_hour_ago(home)

    async def play(screen: Screen) -> None:
        await open_graph(screen)
        assert "mail" not in screen.text
        await screen.press("T")
        await screen.type("61 m ago")
        await screen.press("enter")
        await screen.until_shows("mail")
        then = home.clock.now().timestamp() - 61 * 60
        assert f"shop at {_format_time(then)} 1h1m ago" in screen.text
        assert "not recorded: queue lengths" in screen.text
        await screen.press(">", ">")
        await screen.until_shows(f"shop at {_format_time(then + 120)}")
        await screen.until_gone("mail")
        await screen.press("<", "<")
        await screen.until_shows("mail")
        await screen.press("escape")
        await screen.until_gone(" ago")
        assert screen.main_screen.view.view_name == "graph"
        assert "mail" not in screen.text

    home.play(play, size=(120, 40))


def _format_time(timestamp: float) -> str:
    return clock_time(datetime.fromtimestamp(timestamp, UTC), "seconds")


@pytest.mark.slow
def test_nothing_can_be_changed_in_the_past(home: Home) -> None:
    deleted_an_hour_ago(home)

    async def play(screen: Screen) -> None:
        await open_graph(screen)
        await screen.press("T")
        await screen.type("61m")
        await screen.press("enter")
        await screen.until_shows("mail")
        assert "read-only" in screen.lines()[0]
        for key in ("+", "D", "A", "S", "P", "K", "z"):
            await screen.press(key)
            assert not screen.main_screen.prompt.question, key
            assert not screen.main_screen.panel, key
        await screen.type(":scale shop/parse=9")
        await screen.press("enter")
        await screen.until_shows("read-only mode: changes are disabled")
        assert processors.find(home.control, "shop/parse").spec.concurrency == 2
        await screen.press("escape")
        await screen.until(lambda: screen.main_screen.view.view_name == "graph", "the live graph")
        assert "read-only" not in screen.lines()[0]
        await screen.press("+", "enter")
        await screen.until_shows("shop/parse scaled to concurrency 3")

    home.play(play, size=(120, 40))


@pytest.mark.slow
def test_an_impossible_time_is_explained(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_graph(screen)
        for text, reason in (("soon", 'invalid time "soon"'), ("2999-01-01", "is not in the past")):
            await screen.press("T")
            await screen.type(text)
            await screen.press("enter")
            await screen.until_shows(reason)
            assert screen.main_screen.view.view_name == "graph"
        await screen.press("T")
        await screen.type("1h")
        await screen.press("enter")
        await screen.until_shows("network shop did not exist at")

    home.play(play, size=(120, 40))
