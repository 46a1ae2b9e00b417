"""Looking at messages and moving them leaves no trace that a worker or the broker would act on."""

import warnings
from collections.abc import Iterator
from typing import Any

import pika
import pytest

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.model.ids import new_id
from tests.support.inbox import Inbox, outgoing, until_ready


@pytest.fixture
def broker(rabbit_url: str) -> Iterator[RabbitBroker]:
    broker = RabbitBroker(rabbit_url, name="test")
    yield broker
    broker.close()


@pytest.fixture
def queues(broker: RabbitBroker) -> Iterator[list[str]]:
    names = [f"test.{new_id()[:10]}" for _ in range(3)]
    broker.declare([QueueSpec(name=name) for name in names])
    yield names
    for name in names:
        broker.delete(name, if_empty=False)


@pytest.fixture
def raw(rabbit_url: str) -> Iterator[Any]:
    """A channel of plain pika: the foreign client."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        connection = pika.BlockingConnection(pika.URLParameters(rabbit_url))
    yield connection.channel()
    connection.close()


def test_a_moved_message_begins_with_a_count_of_zero(
    broker: RabbitBroker, queues: list[str], raw: Any
) -> None:
    source, target, _ = queues
    broker.publish([outgoing(source)])
    for _ in range(3):
        broker.peek(source)
    assert broker.move(source, target) == 1
    inbox = Inbox()
    subscription = broker.consume([target], prefetch=1, on_delivery=inbox.on_delivery)
    assert inbox.wait(1)[0].deliveries == 0
    subscription.close()
    until_ready(broker, target, 1)
    _, properties, _ = raw.basic_get(target)
    assert properties.headers["x-delivery-count"] == 1


def test_a_move_makes_no_copies_for_others(
    broker: RabbitBroker, queues: list[str], raw: Any
) -> None:
    source, target, copies = queues
    raw.confirm_delivery()
    raw.basic_publish("", source, b"1", pika.BasicProperties(headers={"CC": [copies]}))
    until_ready(broker, copies, 1)
    assert broker.move(source, target) == 1
    until_ready(broker, target, 1)
    assert broker.depth([copies])[copies].ready == 1
