"""What a worker with many queues requests from RabbitMQ."""

from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from pika.channel import Channel

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit import topology
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.broker.rabbit.channel_script import pause
from flowctl.errors import QueueMismatch
from flowctl.model.ids import new_id
from tests.support.inbox import consume_into_inbox, publish, until

METHODS = ("queue_bind",)


@pytest.fixture
def broker(rabbit_url: str) -> Iterator[RabbitBroker]:
    with closing(RabbitBroker(rabbit_url, name="worker")) as opened:
        yield opened


@pytest.fixture(scope="module")
def scheduler(rabbit_url: str) -> Iterator[RabbitBroker]:
    with closing(RabbitBroker(rabbit_url, name="scheduler")) as opened:
        yield opened
        opened.delete_all(name for name in opened.queues() if name.startswith("test."))


@pytest.fixture(scope="module")
def declared(scheduler: RabbitBroker) -> list[str]:
    names = [f"test.{new_id()}" for _ in range(topology.MANY_QUEUES + 1)]
    scheduler.declare(QueueSpec(name=name) for name in names)
    return names


@pytest.fixture
def queues(scheduler: RabbitBroker, declared: list[str]) -> list[str]:
    for name in declared:
        scheduler.purge(name)
    return declared


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the requests of this process, by pika's method."""
    counts = Counter[str]()

    def count(name: str) -> None:
        method = getattr(Channel, name)

        def counted(*arguments: Any, **options: Any) -> Any:
            counts[name] += 1
            return method(*arguments, **options)

        monkeypatch.setattr(Channel, name, counted)

    for name in METHODS:
        count(name)
    return counts


def consumers(broker: RabbitBroker, queues: list[str]) -> int:
    return sum(found.consumers for found in broker.depth(queues).values())


def test_adopted_queues_are_not_bound_again_but_return_after_a_deletion(
    broker: RabbitBroker, scheduler: RabbitBroker, queues: list[str], requests: Counter[str]
) -> None:
    broker.adopt([QueueSpec(name=name) for name in queues], waits=True)
    assert not requests
    with consume_into_inbox(broker, queues[0]):
        scheduler.delete(queues[0], if_empty=False)
        until(lambda: consumers(broker, queues[:1]) == 1)


def test_lengths_that_are_requested_together_belong_to_their_queues(
    broker: RabbitBroker, queues: list[str]
) -> None:
    lengths = {name: number % 3 for number, name in enumerate(queues)}
    for name, length in lengths.items():
        publish(broker, name, length)
    names = [*queues[:3], "test.gone", "test.lost", *queues[3:], "test.last"]
    until(lambda: {name: read.ready for name, read in broker.depth(names).items()} == lengths)


def test_adopting_reports_other_arguments(broker: RabbitBroker, queues: list[str]) -> None:
    with pytest.raises(QueueMismatch, match="x-max-length"):
        broker.adopt([QueueSpec(name=name, max_length=3) for name in queues], waits=True)


@pytest.mark.parametrize(("waits", "pauses"), [(True, topology.APPEARANCE_CHECKS), (False, 0)])
def test_queues_that_no_scheduler_creates_are_declared_after_one_wait(
    broker: RabbitBroker, monkeypatch: pytest.MonkeyPatch, waits: bool, pauses: int
) -> None:
    waited: list[float] = []
    monkeypatch.setattr(topology, "pause", lambda seconds: waited.append(seconds) or pause(0))
    names = [f"test.{new_id()}" for _ in range(2)]
    broker.adopt([QueueSpec(name=name) for name in names], waits=waits)
    assert broker.delete_all(names) == 2
    assert waited.count(topology.APPEARANCE_PAUSE) == pauses
