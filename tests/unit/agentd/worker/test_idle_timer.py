"""When a worker ends because it has no calls."""

from typing import Any

import pytest
from msgspec.structs import replace

from agentd.worker.idle_timer import IdleTimer
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import DeploymentStatus, Desired
from tests.support.agent_transcript import make_assignment


class Time:
    """A clock that tests set."""

    now = 100.0

    def monotonic(self) -> float:
        return self.now


def timer(time: Any, *, has_agent: bool = True) -> IdleTimer:
    return IdleTimer(time, lambda: has_agent)


def replace_status(desired: Assignment, status: DeploymentStatus) -> Assignment:
    return replace(desired, deployment=replace(desired.deployment, status=status))


def test_timer_expires_after_the_idle_period() -> None:
    time = Time()
    idle, desired = timer(time), make_assignment(idle_after=60.0)
    time.now += 59
    assert not idle.is_over(desired, is_free=True)
    idle.restart()
    time.now += 59
    assert not idle.is_over(desired, is_free=True)
    time.now += 1
    assert idle.is_over(desired, is_free=True)


def test_time_with_calls_or_without_the_broker_does_not_count() -> None:
    time = Time()
    idle, desired = timer(time), make_assignment(idle_after=60.0)
    time.now += 600
    assert not idle.is_over(desired, is_free=False)
    time.now += 59
    assert not idle.is_over(desired, is_free=True)


def test_a_worker_that_is_paused_or_closed_stays_also_when_it_resumes() -> None:
    time = Time()
    idle, desired = timer(time), make_assignment(idle_after=60.0)
    closed = replace(desired, processor=replace(desired.processor, closed=True))
    for halted in (make_assignment(idle_after=60.0, requested=Desired.PAUSED), closed):
        time.now += 600
        assert not idle.is_over(halted, is_free=True)
        assert not idle.is_over(desired, is_free=True)


@pytest.mark.parametrize("status", [DeploymentStatus.UPDATING, DeploymentStatus.ERROR])
def test_a_worker_stays_while_only_it_serves_the_present_version(status: DeploymentStatus) -> None:
    time = Time()
    idle = timer(time)
    assert not idle.is_over(make_assignment(idle_after=60.0), is_free=True)
    time.now += 600
    changed = make_assignment(idle_after=60.0, generation=2)
    assert not idle.is_over(changed, is_free=True), "its agent has not begun to build it"
    time.now += 600
    assert not idle.is_over(replace_status(changed, status), is_free=True)
    time.now += 60
    assert idle.is_over(replace_status(changed, DeploymentStatus.RUNNING), is_free=True)


def test_a_worker_stays_by_default_and_without_an_agent() -> None:
    time = Time()
    always, alone = timer(time), timer(time, has_agent=False)
    time.now += 1e9
    assert not always.is_over(make_assignment(), is_free=True)
    assert not alone.is_over(make_assignment(idle_after=60.0), is_free=True)


def test_a_new_worker_waits_for_the_message_that_started_it() -> None:
    time = Time()
    idle, desired = timer(time), make_assignment(idle_after=0.5)
    time.now += 2
    assert not idle.is_over(desired, is_free=True)
    idle.restart()
    time.now += 0.5
    assert idle.is_over(desired, is_free=True)


def test_no_message_overtakes_the_one_that_started_the_worker() -> None:
    idle, desired = timer(Time()), make_assignment(idle_after=60.0)
    assert idle.max_prefetch(desired) == 1
    assert idle.max_prefetch(make_assignment()) > 1000, "others begin at full speed"
    idle.restart()
    assert idle.max_prefetch(desired) == 1
    idle.begin()
    assert idle.max_prefetch(desired) > 1000


def test_a_worker_that_only_stores_values_of_joins_is_not_held_back() -> None:
    idle, desired = timer(Time()), make_assignment(idle_after=60.0)
    idle.restart()
    idle.restart()
    assert idle.max_prefetch(desired) > 1000
