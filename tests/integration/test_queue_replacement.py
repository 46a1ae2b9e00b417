"""Replacing a queue on a real RabbitMQ: only while nobody uses it, and without losing a message."""

import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from flowctl.broker.base import Broker, QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.errors import QueueMismatch
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId
from schedulerd.queues.queues import (
    replace_queue,
    restore_messages,
    unfinished_replacements,
)
from tests.support.cluster import until


@pytest.fixture
def broker(rabbit_url: str) -> Iterator[Broker]:
    opened = open_broker(rabbit_url, name="replacement")
    yield opened
    opened.close()


@pytest.fixture
def queue(broker: Broker) -> str:
    name = f"shop.parse.{uuid.uuid4().hex}"
    broker.declare([QueueSpec(name=name)])
    broker.publish(
        [
            Outgoing(queue=name, message=Message(id=CallId(f"c{n}"), run_id=RunId("r"), body=b"1"))
            for n in range(20)
        ]
    )
    return name


def ids(broker: Broker, queue: str) -> list[str]:
    return sorted(message.id for message in broker.peek(queue))


def test_arguments_change_and_messages_stay(broker: Broker, queue: str) -> None:
    desired = QueueSpec(name=queue, max_length=1000)
    with pytest.raises(QueueMismatch):
        broker.declare([desired])
    replace_queue(broker, desired, atomic=False)
    assert unfinished_replacements(broker, [queue]) == {queue}
    until(lambda: restore_messages(broker, queue), "all is back")
    broker.declare([desired])
    until(lambda: ids(broker, queue) == sorted(f"c{n}" for n in range(20)), "all are there")


def test_a_queue_with_consumers_is_left_alone(broker: Broker, queue: str) -> None:
    desired = QueueSpec(name=queue, max_length=1000)
    subscription = broker.consume([queue], prefetch=1, on_delivery=lambda _: None)
    until(lambda: broker.depth([queue])[queue].consumers, "a consumer")
    with pytest.raises(QueueMismatch, match="in use"):
        replace_queue(broker, desired, atomic=False)
    subscription.close()
    until(lambda: not broker.depth([queue])[queue].consumers, "no consumer")
    assert unfinished_replacements(broker, [queue]) == set()
    # What its consumer held comes back a moment after it has gone.
    until(lambda: ids(broker, queue) == sorted(f"c{n}" for n in range(20)), "all are there")


def test_a_queue_with_a_steady_sender_is_left_alone(broker: Broker, queue: str) -> None:
    accepted = ids(broker, queue)
    stop = threading.Event()

    def send() -> None:
        while not stop.wait(0.2):
            message = Message(id=CallId(uuid.uuid4().hex), run_id=RunId("r"), body=b"1")
            broker.publish([Outgoing(queue=queue, message=message)])
            accepted.append(message.id)

    with ThreadPoolExecutor(1) as pool:
        sender = pool.submit(send)
        try:
            with pytest.raises(QueueMismatch, match="in use"):
                replace_queue(broker, QueueSpec(name=queue, max_length=1000), atomic=False)
        finally:
            stop.set()
        sender.result()

    until(lambda: restore_messages(broker, queue), "all is back")
    until(lambda: ids(broker, queue) == sorted(accepted), "all are there")
