"""Schedules: when next, when last; held, fired now, set otherwise, and all of that taken back."""

from datetime import timedelta

import pytest

from flowctl.model.networks.schedule import Schedule
from flowctl.services.calls import keyed_schedules, schedules
from flowctl.services.queues import queues
from tests.support import sample_cluster
from tests.support.screen import Home, Screen


@pytest.fixture
def busy(home: Home) -> Home:
    """Two networks in the middle of their day."""
    sample_cluster.fill(home.control)
    return home


async def at_schedules(screen: Screen, name: str = "tick") -> None:
    screen.main_screen.command_line.run(f":schedules /{name}")
    await screen.until_shows("1 of 2 schedules")


def row(home: Home, name: str) -> schedules.ScheduleRow:
    return next(
        schedule for schedule in schedules.list_schedules(home.control) if schedule.name == name
    )


@pytest.mark.slow
def test_next_runs_and_paused_schedules_are_shown(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":cron")
        await screen.until_shows("2 schedules")
        await screen.until_shows("parse.tick")
        tick = next(line for line in screen.lines() if "parse.tick" in line)
        assert "cron 30 2 * * * Europe/Berlin" in tick
        assert "2026-03-30 00:30:00" in tick
        assert "once" in tick
        assert '{"days": 1}' in tick
        held = next(line for line in screen.lines() if "enrich.two" in line)
        assert "paused" in held
        assert "every 15m" in held

    busy.play(play, size=(160, 24))


@pytest.mark.slow
def test_schedule_is_paused_and_resumed(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_schedules(screen)
        await screen.press("P")
        await screen.until_shows("the schedule of parse.tick is paused")
        assert row(busy, "parse.tick").next is None
        await screen.read_again()
        await screen.press("P")
        await screen.until_shows("parse.tick: next call at")
        assert row(busy, "parse.tick").next
        await screen.press("z")
        await screen.until_shows("undone: ")
        assert row(busy, "parse.tick").schedule.paused

    busy.play(play, size=(120, 24))


@pytest.mark.slow
def test_firing_a_schedule_requires_confirmation(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_schedules(screen)
        await screen.press(*":fire", "enter")
        await screen.until_shows("$ flowctl schedule fire shop/parse.tick")
        await screen.press("y")
        await screen.until_shows("shop/parse.tick called")
        assert queues.count_waiting(busy.control, ["shop.parse.tick"]) == {"shop.parse.tick": 1}
        sent = queues.peek(busy.control, "shop.parse.tick", limit=1)
        assert sent[0].body == b'{"days": 1}'

    busy.play(play, size=(120, 24))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "expected", "command"),
    [
        ("every 90s", "every 1m30s", "--every 90s"), ("0 4 * * *", "cron 0 4 * * *", "'0 4 * * *'"),
        ("at 2030-01-31T06:00Z", "at 2030-01-31T06:00Z", "--at 2030-01-31T06:00Z"),
    ],
)  # fmt: skip
def test_schedule_times_can_be_changed(busy: Home, text: str, expected: str, command: str) -> None:
    async def play(screen: Screen) -> None:
        await at_schedules(screen)
        await screen.press("S")
        names = {" ": "space", "*": "asterisk", ":": "colon", "-": "minus"}
        await screen.press(*[names.get(char, char) for char in text], "enter")
        await screen.until_shows("parse.tick: next call at")
        assert (
            screen.main_screen.notices[-1].command
            == f"flowctl schedule set shop/parse.tick {command}"
        )
        await screen.until_shows(expected)

    busy.play(play, size=(120, 24))


@pytest.mark.slow
def test_invalid_time_is_reported(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_schedules(screen)
        await screen.press("S")
        await screen.type("every never")
        await screen.press("enter")
        await screen.until_shows('"never" is not a duration; write 30s, 5m or 1h30m')

    busy.play(play, size=(120, 24))


@pytest.mark.slow
def test_schedule_is_removed(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_schedules(screen)
        await screen.press("D", "y")
        await screen.until_shows("schedule of parse.tick deleted")
        assert [schedule.name for schedule in schedules.list_schedules(busy.control)] == [
            "enrich.two"
        ]

    busy.play(play, size=(120, 24))


@pytest.mark.slow
def test_paused_schedule_does_not_catch_up(busy: Home) -> None:
    schedules.pause(busy.control, "shop/parse.tick")
    busy.clock.pass_by(timedelta(days=3).total_seconds())
    schedules.pause(busy.control, "shop/parse.tick", paused=False)
    due = row(busy, "parse.tick").next
    assert due is not None
    assert due > busy.clock.now()


@pytest.mark.slow
def test_a_run_time_schedule_is_paused_by_its_key(busy: Home) -> None:
    socket, _ = schedules.find(busy.control, "parse.tick")
    new = keyed_schedules.NewSchedule("acme/daily", Schedule(cron="@daily", payload="{}"))
    keyed_schedules.save(busy.control, socket, new)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":schedules /acme")
        await screen.until_shows("1 of 3 schedules")
        await screen.press("P")
        await screen.until_shows("the schedule of parse.tick:acme/daily is paused")
        assert row(busy, "parse.tick").next
        await screen.press("e")
        await screen.until_shows("flowctl schedule set shop/parse.tick:acme/daily")

    busy.play(play, size=(160, 24))
