"""Declaring queues, by the answers that the server gives."""

from collections.abc import Iterator
from typing import Any

import pytest
from pika.exceptions import ChannelClosedByBroker

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit import topology
from flowctl.broker.rabbit.topology import DELETION_CHECKS, declare, ensure
from flowctl.errors import BrokerDenied

PRESENT = "present"
MISSING = ChannelClosedByBroker(404, "NOT_FOUND")
REFUSED = ChannelClosedByBroker(
    403, "ACCESS_REFUSED - configure access to queue 'q' in vhost '/' refused for user 'web'"
)


@pytest.fixture(autouse=True)
def steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Name the steps of a script instead of asking a server."""
    monkeypatch.setattr(topology, "passive", lambda queue: f"exists {queue}?")
    monkeypatch.setattr(topology, "pause", lambda seconds: f"pause {seconds}")
    monkeypatch.setattr(topology, "declare_queue", lambda queue, _arguments: f"declare {queue}")
    monkeypatch.setattr(topology, "_network_exchange", lambda _name, **_options: iter(()))


def run_script(script: Any, answers: Iterator[Any]) -> tuple[list[str], Any]:
    """Run a script with these answers to `passive` and `declare`; return its steps and its result."""
    steps = [next(script)]
    try:
        while True:
            answer = next(answers) if steps[-1].startswith(("exists", "declare")) else None
            fails = isinstance(answer, Exception)
            steps.append(script.throw(answer) if fails else script.send(answer))
    except StopIteration as end:
        return steps, end.value


def test_a_queue_that_is_being_deleted_is_not_taken_for_an_existing_one() -> None:
    answers = iter([PRESENT, PRESENT, MISSING, MISSING])
    steps, exists = run_script(ensure("q", None, cancelled=True), answers)
    assert exists is False
    assert steps == ["exists q?", "pause 0.1", "exists q?", "pause 0.1", "exists q?", "exists q?"]


def test_a_queue_that_outlives_its_consumers_is_used_again() -> None:
    steps, exists = run_script(ensure("q", None, cancelled=True), iter([PRESENT] * 100))
    assert exists is True
    assert steps.count("pause 0.1") == DELETION_CHECKS


def test_an_existing_queue_is_used_at_once() -> None:
    assert run_script(ensure("q", None), iter([PRESENT])) == (["exists q?"], True)


def test_rejected_check_leaves_the_decision_to_the_consumer() -> None:
    assert run_script(ensure("q", None), iter([REFUSED]))[1] is True


def test_a_user_who_may_not_declare_a_queue_waits_for_the_scheduler() -> None:
    answers = iter([MISSING, REFUSED, MISSING, PRESENT])
    steps, _ = run_script(declare([QueueSpec(name="q")], by_network=True), answers)
    assert steps == ["exists q?", "declare q", "exists q?", "pause 0.1", "exists q?"]


def test_undeclared_queue_is_rejected() -> None:
    answers = iter([MISSING, REFUSED, *[MISSING] * topology.APPEARANCE_CHECKS])
    with pytest.raises(BrokerDenied):
        run_script(declare([QueueSpec(name="q")], by_network=True), answers)


def test_a_queue_that_the_scheduler_is_creating_is_awaited_until_it_is_saved() -> None:
    script = topology.adopt([QueueSpec(name="q")], waits=True)
    steps, _ = run_script(script, iter([MISSING, MISSING, PRESENT, PRESENT]))
    assert steps == [
        *("exists q?", "exists q?", "pause 0.1", "exists q?"),
        *("declare q", f"pause {topology.REGISTERED_AFTER}"),
    ]
