"""The second view: it tells of what is under the cursor of the first, and follows it."""

import pytest
from textual import events

from tests.support import sample_cluster
from tests.support.screen import Home, Screen


@pytest.fixture
def busy(home: Home) -> Home:
    sample_cluster.fill(home.control)
    return home


def title(screen: Screen) -> str:
    views = screen.main_screen.split_view.views
    return views[0].location.crumb if views and views[0].answered else ""


async def until_beside(screen: Screen, text: str) -> None:
    await screen.until(lambda: title(screen).startswith(text), f"{text} beside")


async def at_processors(screen: Screen) -> None:
    await screen.press("^")
    await screen.until_shows("6 processors")


@pytest.mark.slow
@pytest.mark.parametrize("size", [(160, 40), (80, 24)])
def test_side_panel_follows_the_cursor_and_cycles_details_logs_and_charts(
    busy: Home, size: tuple[int, int]
) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("|")
        await until_beside(screen, "processor orders/enrich describe")
        await screen.until_shows("deployed concurrency")
        await screen.press("j")
        await until_beside(screen, "processor orders/mail describe")
        await screen.press("|")
        await until_beside(screen, "processor orders/mail logs")
        await screen.press("|")
        await until_beside(screen, "processor orders/mail stats")
        await screen.press("7")
        await until_beside(screen, "agent h1 stats")
        await screen.until_gone("─ details ─")
        await screen.press("\\")
        await screen.until(lambda: not screen.main_screen.split_view.views, "nothing beside")
        assert screen.main_screen.view.view_name == "hosts"
        await screen.until_shows("─ details ─")

    busy.play(play, size=size)


@pytest.mark.slow
def test_side_panel_scrolls_and_opens(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press(".")
        await screen.until_shows("there is nothing beside to scroll")
        await screen.press("|")
        await screen.until_shows("desired   ")
        await screen.press(".")
        await screen.until_gone("desired   ")
        await screen.press(",")
        await screen.until_shows("desired   ")
        await screen.until_shows("enrich describe")
        y = next(n for n, row in enumerate(screen.lines()) if "enrich describe" in row)
        await screen.pilot.click(offset=(5, y))
        await screen.until(
            lambda: screen.main_screen.view.view_name == "describe", "it fills the screen"
        )
        await screen.until(
            lambda: not screen.main_screen.split_view.display, "nothing beside a text"
        )

    busy.play(play, size=(80, 24))


@pytest.mark.slow
def test_lists_have_details_below_them_on_a_tall_screen(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.until_shows("deployed concurrency")
        assert [view.view_name for view in screen.main_screen.split_view.views] == [
            "describe",
            "stats",
        ]
        assert len(screen.content()) == 7
        await screen.press("\\")
        await screen.until_gone("deployed concurrency")
        assert len(screen.content()) == 46

    busy.play(play, size=(200, 50))


@pytest.mark.slow
def test_calls_and_messages_have_their_own_side_panel_pages(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("9", "|")
        await until_beside(screen, "call ")
        await screen.type(":queues /mail.send.dead")
        await screen.press("enter")
        await until_beside(screen, "queue orders.mail.send.dead")
        await screen.press("m")
        await until_beside(screen, "message orders.mail.send.dead")

    busy.play(play, size=(160, 40))


@pytest.mark.slow
def test_keys_typed_while_the_cockpit_closes_are_ignored(home: Home) -> None:
    async def play(screen: Screen) -> None:
        main_screen = screen.main_screen
        screen.app.exit()
        await screen.until(lambda: not main_screen.is_attached, "the end")
        main_screen.on_key(events.Key("8", "8"))
        assert main_screen.view.view_name == "overview"

    home.play(play)
