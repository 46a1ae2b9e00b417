"""What happened and what people changed: followed, filtered, gone into, taken back."""

import pytest

from flowctl.services.cluster import processors
from flowctl.tui.app import CockpitOptions
from flowctl.tui.views.events import EventList
from tests.support import sample_cluster
from tests.support.screen import Home, Screen


@pytest.fixture
def busy(home: Home) -> Home:
    """Two networks in the middle of their day."""
    sample_cluster.fill(home.control)
    return home


def feed(screen: Screen) -> EventList:
    assert isinstance(screen.main_screen.view, EventList)
    return screen.main_screen.view


async def at_events(screen: Screen) -> None:
    await screen.press('"')
    await screen.until_shows("following")
    await screen.until(lambda: feed(screen).grid.rows, "events")


@pytest.mark.slow
def test_newest_event_is_first_and_followed(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_events(screen)
        await screen.press("j")
        assert "paused: s follows" in screen.heading
        row = feed(screen).grid.row
        await screen.press("s")
        assert feed(screen).grid.at == 0
        processors.scale(busy.control, "orders/enrich", "5")
        await screen.read_again()
        first = feed(screen).grid.rows[0]
        assert first.document["object"] == "enrich"
        assert feed(screen).grid.row is first
        await screen.press("j", "j")
        assert feed(screen).grid.row is not row
        here = feed(screen).grid.row
        assert here is not None
        processors.scale(busy.control, "orders/enrich", "6")
        await screen.read_again()
        now = feed(screen).grid.row
        assert now is not None
        assert now.key == here.key, "who stands still stays on the event"

    busy.play(play, size=(120, 24))


@pytest.mark.slow
def test_events_are_filtered_and_lead_to_their_object(busy: Home) -> None:
    processors.scale(busy.control, "orders/enrich", "5")

    async def play(screen: Screen) -> None:
        await at_events(screen)
        await screen.type("/kind=processor")
        await screen.press("enter")
        assert "of" in screen.heading
        await screen.type("/enrich")
        await screen.press("enter", "enter")
        await screen.until(lambda: screen.main_screen.view.view_name == "describe", "the object")
        await screen.until_shows("adds prices")
        assert "processor orders/enrich" in screen.lines()[0]
        await screen.press("escape")
        await screen.until(lambda: screen.main_screen.view.view_name == "events", "back")

    busy.play(play, size=(120, 24))


@pytest.mark.slow
def test_events_of_one_object(busy: Home) -> None:
    processors.scale(busy.control, "orders/enrich", "5")

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":events processor/orders/enrich")
        await screen.until(lambda: screen.main_screen.view.view_name == "events", "the view")
        await screen.until(lambda: feed(screen).grid.rows, "events")
        assert {row.document["object"] for row in feed(screen).grid.rows} == {"enrich"}

    busy.play(play, size=(120, 24))


async def at_history(screen: Screen) -> None:
    await at_events(screen)
    await screen.press("tab")
    await screen.until(lambda: screen.main_screen.view.view_name == "history", "the journal")
    await screen.until(lambda: feed(screen).grid.rows, "changes")


@pytest.mark.slow
def test_journal_shows_user_change_and_command(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_history(screen)
        rows = "\n".join(screen.content()[1:])
        assert "ada@desk" in rows
        assert "processor enrich concurrency 2 > 4" in rows
        await screen.type("/scale")
        await screen.press("enter", "e")
        await screen.until_shows("copied: flowctl scale orders/enrich=4")
        await screen.press("enter")
        await screen.until_shows("flowctl scale orders/enrich=4")
        assert screen.main_screen.view.view_name == "describe"
        await screen.press("escape")
        await screen.until(lambda: screen.main_screen.view.view_name == "history", "back")
        await screen.press("tab")
        await screen.until(lambda: screen.main_screen.view.view_name == "events", "the other feed")

    busy.play(play, size=(120, 24))


@pytest.mark.slow
def test_change_is_undone_and_redone_from_the_journal(busy: Home) -> None:
    acting = busy.control.for_user("cli", "flowctl scale orders/enrich=7")
    processors.scale(acting, "orders/enrich", "7")
    processors.scale(busy.control.for_user("cli", "flowctl scale shop/parse=3"), "shop/parse", "3")

    def concurrency() -> int:
        return processors.find(busy.control, "orders/enrich").spec.concurrency

    async def play(screen: Screen) -> None:
        await at_history(screen)
        await screen.press("j", "z")
        await screen.until_shows("Undo change")
        await screen.press("n")
        assert concurrency() == 7
        await screen.press("z", "y")
        await screen.until_shows("undone: scale processor/enrich")
        assert concurrency() == 4
        await screen.until_shows("undone by")
        await screen.press("Z", "y")
        await screen.until_shows("redone: scale processor/enrich")
        assert concurrency() == 7

    busy.play(play, size=(140, 24))


@pytest.mark.slow
def test_read_only_mode_cannot_undo(busy: Home) -> None:
    processors.scale(busy.control.for_user("cli", "flowctl scale shop/parse=3"), "shop/parse", "3")

    async def play(screen: Screen) -> None:
        await at_history(screen)
        await screen.press("z")
        await screen.until_shows("read-only mode: changes are disabled")

    busy.play(play, size=(120, 24), wishes=CockpitOptions(readonly=True))
