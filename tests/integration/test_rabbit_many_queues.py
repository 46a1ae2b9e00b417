"""What a worker with many queues requests from RabbitMQ."""

from __future__ import annotations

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
from tests.inbox import consume_into_inbox, depth, publish, until, until_ready

METHODS = ("basic_consume", "basic_cancel", "queue_bind")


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


def unacked(broker: RabbitBroker, queues: list[str]) -> int:
    return sum(found.unacked for found in broker.depth(queues).values())


def test_long_calls_cancel_no_consumer_but_a_pause_cancels_all(
    broker: RabbitBroker, queues: list[str], requests: Counter[str]
) -> None:
    with consume_into_inbox(broker, *queues, prefetch=1) as inbox:
        subscription = inbox.subscription_when_ready()
        until(lambda: consumers(broker, queues) == len(queues))
        requests.clear()
        publish(broker, queues[3], 4)
        for number in range(1, 4):
            running = inbox.wait(number)[-1]
            subscription.window(0, is_busy=True)
            subscription.window(1)
            subscription.ack([running.tag])
        inbox.wait(4)
        assert not requests
        subscription.window(0, is_busy=True)
        subscription.window(0)
        until(lambda: requests["basic_cancel"] == len(queues))


def test_a_busy_worker_leaves_new_messages_to_others(
    broker: RabbitBroker, queues: list[str], requests: Counter[str]
) -> None:
    with consume_into_inbox(broker, *queues, prefetch=1) as busy:
        until(lambda: consumers(broker, queues) == len(queues))
        busy.subscription_when_ready().window(0, is_busy=True)
        bodies = publish(broker, queues[5], 3)
        until(lambda: depth(broker, queues[5]).consumers == 0)
        until_ready(broker, queues[5], 3)
        assert requests["basic_cancel"] == 1
        with consume_into_inbox(broker, queues[5], ack=True) as free:
            assert max(delivery.deliveries for delivery in free.wait(3)) == 1
        assert (free.bodies(), busy.bodies()) == (bodies, [])


def test_a_busy_worker_does_not_keep_what_it_returns(
    broker: RabbitBroker, queues: list[str], requests: Counter[str]
) -> None:
    publish(broker, queues[0], 2)
    with consume_into_inbox(broker, queues[0], prefetch=2) as inbox:
        _, waiting = inbox.wait(2)
        inbox.subscription_when_ready().window(0, is_busy=True)
        inbox.subscription_when_ready().nack([waiting.tag])
        until_ready(broker, queues[0], 1)
        assert requests["basic_cancel"] == 1
    with consume_into_inbox(broker, queues[0]) as later:
        assert [delivery.deliveries for delivery in later.wait(2)] == [1, 1]


def test_queues_with_a_backlog_take_turns_between_long_calls(
    broker: RabbitBroker, queues: list[str]
) -> None:
    filled = queues[:3]
    for queue in filled:
        publish(broker, queue, 5)
    with consume_into_inbox(broker, *filled, prefetch=1) as inbox:
        subscription = inbox.subscription_when_ready()
        for number in range(1, 6):
            running = inbox.wait(number)[-1]
            until(lambda: unacked(broker, filled) == len(filled))
            subscription.window(0, is_busy=True)
            # A cancelled consumer counts while it has a delivery.
            until(lambda: consumers(broker, filled) <= 1)
            until(lambda: unacked(broker, filled) == 1)
            subscription.window(1)
            subscription.ack([running.tag])
        assert {delivery.queue for delivery in inbox.wait(6)} == set(filled)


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
