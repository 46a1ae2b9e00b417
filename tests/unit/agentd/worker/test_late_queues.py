"""A worker with many new tasks starts before the queues for their dead letters exist."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from agentd.worker import late_queues
from agentd.worker.late_queues import CREATION_TIMEOUT, FEWEST, LateQueues
from flowctl.broker.base import REGISTERED_AFTER, QueueSpec

LIVE = [QueueSpec(name=f"shop.tasks.t{number}") for number in range(FEWEST)]
DEAD = [QueueSpec(name=f"{spec.name}.dead") for spec in LIVE]
EXPIRING = [
    QueueSpec(name="shop.tasks.brief", ttl=1, dead_letter="shop.tasks.brief.dead"),
    QueueSpec(name="shop.tasks.brief.dead"),
]


@pytest.fixture
def time():
    return SimpleNamespace(seconds=0.0)


@pytest.fixture
def late(control, time, monkeypatch):
    monkeypatch.setattr(late_queues.fleet, "leader", lambda _control: "schedulerd")
    return LateQueues(replace(control, clock=SimpleNamespace(monotonic=lambda: time.seconds)))


def test_a_queue_for_messages_that_the_broker_lets_expire_is_never_late(late):
    assert late.defer([*LIVE, *DEAD, *EXPIRING], []) == [*LIVE, *EXPIRING]
    assert late.names == {spec.name for spec in DEAD}


def test_queues_are_late_until_the_broker_has_saved_the_last(late, control, time):
    late.defer([*LIVE, *DEAD], [])
    control.broker.declare(DEAD[:-1])
    time.seconds = 4
    assert late.due() == []
    control.broker.declare(DEAD)
    time.seconds = 8
    assert late.due() == []
    time.seconds += REGISTERED_AFTER
    assert late.due() == DEAD


def test_the_worker_does_not_wait_for_a_scheduler_that_has_stopped(late, time):
    late.defer([*LIVE, *DEAD], [])
    time.seconds = CREATION_TIMEOUT
    assert late.due() == DEAD


def test_a_new_assignment_keeps_late_only_what_it_still_needs(late):
    late.defer([*LIVE, *DEAD], [])
    assert late.defer([LIVE[0], DEAD[0]], [*LIVE, *DEAD]) == [LIVE[0]]
    assert late.names == {DEAD[0].name}


def test_few_or_existing_queues_are_not_late(late, control):
    assert late.defer([*LIVE, *DEAD], DEAD[:1]) == [*LIVE, *DEAD]
    control.broker.declare(DEAD)
    assert late.defer([*LIVE, *DEAD], []) == [*LIVE, *DEAD]
    assert not late.names
