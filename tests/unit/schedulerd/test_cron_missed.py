"""Runs that were missed: the latest is made up for or not, and what is left out is an event."""

from datetime import timedelta

import pytest

from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.services.calls import schedules
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.schedules.cron import Cron

QUEUE = "shop.parse.tick"
MONTH = 30 * 86400


@pytest.fixture
def lead(control, term):
    """Makes schedulers that follow each other: none remembers anything of the one before."""
    from flowctl.broker.base import QueueSpec

    control.broker.declare([QueueSpec(name=QUEUE)])
    return lambda: Cron(control, FlowCache(control), term)


def tick(**schedule):
    return (SocketSpec(name="tick", task="tick", schedule=Schedule(**schedule)),)


def notes(control):
    return [item.note for item in control.store.events.list(kind="schedule", action="missed")]


@pytest.mark.parametrize("days", [1, 30, 500])
def test_monthly_run_is_caught_up_after_any_outage(control, clock, declare, lead, days):
    declare(parse={"sockets": tick(every=MONTH)})
    lead().fire(clock.now())
    clock.pass_(MONTH + days * 86400)
    assert lead().fire(clock.now()) == 1
    assert lead().fire(clock.now()) == 0
    assert len(control.broker.peek(QUEUE)) == 1
    assert len(notes(control)) == (days >= 30)


def test_times_skipped_by_catchup_once_make_one_event(control, clock, declare, lead):
    declare(parse={"sockets": tick(every=3600)})
    start = clock.now()
    lead().fire(start)
    clock.pass_(4 * 3600 + 60)
    assert [lead().fire(clock.now()) for _ in range(2)] == [1, 0]
    first, last = (start + timedelta(hours=hour) for hour in (1, 3))
    (note,) = notes(control)
    assert note == (
        f"not run: 3 times from {first:%Y-%m-%dT%H:%M:%SZ} to {last:%Y-%m-%dT%H:%M:%SZ}"
        " (catchup: once)"
    )


def test_times_skipped_by_catchup_skip_make_one_event_across_leaders(control, clock, declare, lead):
    declare(parse={"sockets": tick(every=3600, catchup=Catchup.SKIP)})
    leader = lead()
    leader.fire(clock.now())
    clock.pass_(3600)
    assert leader.fire(clock.now()) == 1
    ran = clock.now()
    clock.pass_(3600 + 60)
    assert [item.fire(clock.now()) for item in (leader, leader, lead(), lead())] == [0] * 4
    assert len(notes(control)) == 1
    control.store.scheduling.expire(clock.now() + timedelta(days=1))
    (row,) = schedules.list_schedules(control)
    assert row.last == ran, "what was left out did not run"
    clock.pass_(3600 - 60)
    assert lead().fire(clock.now()) == 1, "it keeps step"
    assert len(notes(control)) == 1


@pytest.mark.slow
def test_catchup_all_skips_nothing(control, clock, declare, lead):
    declare(parse={"sockets": tick(every=1, catchup=Catchup.ALL)})
    lead().fire(clock.now())
    clock.pass_(1500)
    assert [lead().fire(clock.now()) for _ in range(3)] == [1000, 500, 0]
    assert notes(control) == []


def test_a_schedule_that_is_too_fast_does_not_fill_the_events(control, clock, declare, lead):
    declare(parse={"sockets": tick(every=0.01)})
    leader = lead()
    leader.fire(clock.now())
    for _ in range(20):
        clock.pass_(0.1)
        assert leader.fire(clock.now()) == 1
    assert notes(control) == []


@pytest.mark.parametrize(("catchup", "end"), [(Catchup.ONCE, "done"), (Catchup.SKIP, "missed")])
def test_a_single_time_is_done_only_when_it_was_called(control, clock, declare, lead, catchup, end):
    def status():
        return schedules.list_schedules(control)[0].status

    at = (clock.now() + timedelta(hours=1)).isoformat()
    declare(parse={"sockets": tick(at=at, catchup=catchup)})
    lead().fire(clock.now())
    assert status() == "running"
    clock.pass_(7200)
    assert status() == "overdue"
    lead().fire(clock.now())
    assert status() == end


@pytest.mark.parametrize("times", [{"every": 60}, {"cron": "* * * * *"}])
def test_a_repeating_schedule_is_overdue_without_a_scheduler(control, clock, declare, times):
    declare(parse={"sockets": tick(**times)})
    clock.pass_(150)
    (row,) = schedules.list_schedules(control)
    assert (row.status, row.next < clock.now()) == ("overdue", True)
    control.store.scheduling.acquire("main", 60)
    assert schedules.list_schedules(control)[0].status == "running"
