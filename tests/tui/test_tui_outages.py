"""Lost databases and brokers: the screen stays, says so, marks what is old, and refuses to act on it."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from threading import Event
from typing import Any

import pytest

from flowctl.errors import FlowError, OutcomeUnknown, Refused, StateUnavailable
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.tui.core import confirmation
from flowctl.tui.core.background_reads import Link
from tests.support.screen import TIMEOUT, Home, Screen


class Lost:
    """A store that does not answer while it is lost, or never comes back while it hangs."""

    def __init__(self, store: Any) -> None:
        self._store = store
        self.lost = False
        self.hang: Event | None = None

    def __getattr__(self, name: str) -> Any:
        if (hang := self.hang) is not None:
            hang.wait(TIMEOUT)
        if self.lost:
            raise StateUnavailable("the database does not answer")
        return getattr(self._store, name)


class Line:
    """Opens controls over one store that can be cut."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self.store = Lost(home.control.store)

    @contextmanager
    def open(self) -> Iterator[Control]:
        with open_control(self._home.settings, clock=self._home.clock) as control:
            yield replace(control, store=self.store)  # type: ignore[arg-type]


@pytest.mark.slow
def test_lost_database_is_reported_and_stale_data_is_not_acted_on(home: Home) -> None:
    line = Line(home)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("+")
        line.store.lost = True
        screen.main_screen.view.read_again()
        await screen.until_shows("disconnected")
        screen.clock.pass_by(7)
        screen.main_screen.tick()
        assert "disconnected, 7s old" in screen.lines()[0]
        assert "the database does not answer" in screen.lines()[0]
        assert "parse" in screen.text
        await screen.press("P")
        await screen.until_shows("the data is 7s old; changes are disabled")
        await screen.press("z")
        await screen.until_shows("disconnected: undo is disabled until the connection is back")
        for key in ("+", "enter"):
            screen.main_screen.notices.clear()
            await screen.press(key)
            await screen.until_shows("changes are disabled")
            assert [staged.text for staged in screen.main_screen.stage.all()] == ["2→3"]
        await screen.press("~")
        await screen.until(lambda: screen.main_screen.view.view_name == "networks", "another view")
        line.store.lost = False
        screen.main_screen.view.read_again()
        await screen.until(lambda: screen.main_screen.view.link() is Link.CONNECTED, "it is back")
        await screen.until_shows("1 network")
        await screen.press("enter")
        await screen.until_shows("scaled to concurrency 3")

    home.play(play, opener=line.open, size=(140, 24))


@pytest.mark.slow
def test_the_history_undoes_nothing_while_disconnected(home: Home) -> None:
    processors.scale(home.control.for_user("cli", "flowctl scale"), "shop/mail", "7")
    line = Line(home)
    refusal = "disconnected: undo is disabled until the connection is back"

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("history")
        await screen.until_shows("flowctl scale")
        await screen.press("z")
        await screen.until_shows("Undo change")
        line.store.lost = True
        screen.main_screen.view.read_again()
        await screen.until(lambda: screen.main_screen.view.link() is Link.LOST, "the loss")
        for key in ("y", "z"):
            screen.main_screen.notices.clear()
            await screen.press(key)
            await screen.until_shows(refusal)
            assert "Undo change" not in screen.text

    home.play(play, opener=line.open, size=(140, 24))


@pytest.mark.slow
def test_unreadable_logs_are_not_labelled_live(home: Home) -> None:
    @contextmanager
    def nobody() -> Iterator[Control]:
        raise StateUnavailable("the database does not answer")
        yield

    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("disconnected")
        screen.clock.pass_by(7)
        screen.main_screen.tick()
        assert "7s behind" in screen.heading
        assert "live" not in screen.heading

    home.play(play, opener=nobody, ready=False)


@pytest.mark.slow
def test_a_database_that_hangs_freezes_nothing(home: Home) -> None:
    line = Line(home)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        line.store.hang = Event()
        screen.main_screen.view.read_again()
        screen.clock.pass_by(20)
        screen.main_screen.tick()
        assert "stale, 20s old" in screen.lines()[0]
        await screen.press("j")
        assert screen.main_screen.view.target().name == "parse"  # type: ignore[union-attr]
        await screen.press("P")
        await screen.until_shows("stale: the data is 20s old")
        line.store.hang.set()
        line.store.hang = None

    home.play(play, opener=line.open)


@pytest.mark.slow
def test_pending_change_is_shown_until_it_completes(home: Home) -> None:
    line = Line(home)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        line.store.hang = Event()
        await screen.press("P")
        screen.clock.pass_by(3)
        screen.main_screen.tick()
        await screen.until_shows(
            "no response for 3s; the change may still be applied: flowctl pause shop/"
        )
        screen.main_screen.navigation.do_end()
        await screen.until_shows(
            "No response yet; this change may still be applied: flowctl pause shop/"
        )
        await screen.press("escape")
        line.store.hang.set()
        line.store.hang = None
        await screen.until_shows(" paused")
        await screen.until(
            lambda: not screen.main_screen.action_runner.pending_changes.all, "an answer"
        )

    home.play(play, opener=line.open)


@pytest.mark.slow
def test_returning_to_a_view_shows_cached_data_first(home: Home) -> None:
    line = Line(home)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("d")
        await screen.until_shows("describe  ")
        line.store.hang = Event()
        screen.clock.pass_by(20)
        await screen.press("escape")
        await screen.until_shows("3 processors")
        assert "stale, 20s old" in screen.lines()[0]
        line.store.hang.set()
        line.store.hang = None

    home.play(play, opener=line.open)


@pytest.mark.slow
def test_change_during_an_outage_reports_its_outcome(home: Home) -> None:
    line = Line(home)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        line.store.lost = True
        await screen.press("P")
        await screen.until_shows("not done: the database does not answer")

    home.play(play, opener=line.open)


@pytest.mark.parametrize(
    ("error", "whole", "expected"),
    [
        (StateUnavailable("gone"), True, "not done: gone"),
        (
            StateUnavailable("gone"),
            False,
            "possibly done in part; check before you repeat it: gone",
        ),
        (OutcomeUnknown("nobody knows", remedy="look"), True, "nobody knows; look"),
        (Refused("it runs"), False, "it runs"),
    ],
)
def test_change_outcome_is_reported_as_far_as_known(
    error: FlowError, whole: bool, expected: str
) -> None:
    assert confirmation.failure(error, is_atomic=whole) == expected


@pytest.mark.slow
def test_a_lost_broker_leaves_its_numbers_unknown(home: Home) -> None:
    (home.settings.paths.data / "broker.db").mkdir()

    async def play(screen: Screen) -> None:
        await screen.press("6")
        await screen.until_shows("the broker does not respond: ? means unknown")
        assert "?" in screen.content()[1]

    home.play(play, size=(120, 24))
