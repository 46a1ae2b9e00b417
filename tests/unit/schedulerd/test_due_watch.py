"""The leader sleeps until work is due, and polls quickly only while announcements may be missing."""

from collections.abc import Callable
from typing import Any

import pytest

from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.daemon import NEVER, Daemon
from schedulerd.due_watch import (
    ATTENTIVE_FOR,
    BACKSTOP,
    QUICK,
    WARY_FOR,
    DueWatch,
    Job,
)
from schedulerd.policy import Policy
from tests.support import stores


class Watch:
    def __init__(self, control: Control, clock: Any) -> None:
        self.control, self.clock = control, clock
        self.woken: list[Job] = []
        self.watch = DueWatch(control, FlowCache(control), self.woken.append, sweep_after=5.0)

    def after(self, seconds: float) -> float:
        self.clock.pass_(seconds)
        return self.watch.run(is_announced=True)

    def delay(self, seconds: float) -> None:
        self.control.store.timers.add([stores.outgoing("late", delay=seconds)])


@pytest.fixture
def watch(control: Control, clock: Any) -> Watch:
    made = Watch(control, clock)
    assert made.after(0) == QUICK, "the last announcement may have gone to another leader"
    assert made.after(ATTENTIVE_FOR) == BACKSTOP
    return made


def test_it_sleeps_until_a_timer_is_due_and_then_wakes_only_its_job(watch: Watch) -> None:
    watch.delay(BACKSTOP + 1)
    assert watch.after(0) == BACKSTOP
    assert (watch.after(BACKSTOP), watch.woken) == (1, [])
    assert (watch.after(1), watch.woken) == (pytest.approx(QUICK), [Job.TIMERS])

    watch.control.store.timers.record_sent(watch.control.store.timers.fire(1), [])
    assert watch.after(QUICK) == BACKSTOP


def test_it_keeps_looking_after_an_announcement_as_writers_omit_the_next(watch: Watch) -> None:
    assert watch.watch.announce()
    assert watch.after(0) == QUICK
    assert not watch.watch.announce(), "a burst causes no further reads"
    assert watch.after(ATTENTIVE_FOR - QUICK) == QUICK
    assert watch.after(2 * QUICK) == BACKSTOP


def test_after_work_that_nobody_has_announced_it_polls_quickly_for_a_while(watch: Watch) -> None:
    watch.delay(1)
    watch.after(BACKSTOP)
    assert watch.woken == [Job.TIMERS]

    watch.control.store.timers.record_sent(watch.control.store.timers.fire(1), [])
    assert watch.after(WARY_FOR - 1) == QUICK
    assert watch.after(1) == BACKSTOP


def test_an_unsent_message_is_swept_at_its_age_without_an_announcement(watch: Watch) -> None:
    watch.delay(1)
    watch.clock.pass_(1)
    watch.control.store.timers.fire(1)  # by a process that dies
    assert (watch.after(BACKSTOP), watch.woken) == (2, [])
    assert (watch.after(2), watch.woken) == (2, [Job.OUTBOX])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_notified", "release", "pause"),
    [(True, "", BACKSTOP), (False, "", QUICK), (True, "0.9.0", QUICK)],
    ids=["notified", "pooler", "older agent"],
)
def test_the_leader_polls_behind_a_pooler_and_beside_older_daemons(
    control: Control,
    clock: Any,
    declare: Callable[..., None],
    is_notified: bool,
    release: str,
    pause: float,
) -> None:
    declare(parse={})
    if release:
        stores.beat(control.store, "old", version=release)
    daemon = Daemon(control, Policy(), "s1")
    daemon._set_notified(is_notified=is_notified)
    assert daemon._watch_agenda() == NEVER, "a standby is woken by its term"

    daemon.leadership.step()
    daemon._end_unrun_calls()
    clock.pass_(ATTENTIVE_FOR)
    assert daemon._watch_agenda() == pause


@pytest.mark.slow
def test_the_jobs_of_an_idle_leader_sleep(
    control: Control, clock: Any, declare: Callable[..., None]
) -> None:
    declare(parse={})
    daemon = Daemon(control, Policy(lease_ttl=1000), "s1")
    daemon.leadership.step()
    jobs = (daemon._fire_timers, daemon._end_unrun_calls, daemon._sweep_outbox)
    for _ in range(2):
        clock.pass_(60)
        pauses = [job() for job in (*jobs, daemon._declare_queues, daemon._rescale)]
    assert min(pauses) >= 15
