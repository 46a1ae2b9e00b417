from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.broker.base import Broker, QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.errors import QueueMismatch
from flowctl.model.addresses import aside_queue
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId
from schedulerd.queues.queues import (
    replace_queue,
    restore_messages,
    unfinished_replacements,
)
from tests.support.cluster import until

OLD = QueueSpec(name="shop.parse.rows")
NEW = QueueSpec(name="shop.parse.rows", max_length=100)


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    opened = open_broker(f"embedded:///{tmp_path}/broker.db", name="test")
    yield opened
    opened.close()


def fill(broker, count=5):
    broker.declare([OLD])
    broker.publish(
        [
            Outgoing(
                queue=OLD.name, message=Message(id=CallId(f"c{n}"), run_id=RunId("r"), body=b"1")
            )
            for n in range(count)
        ]
    )


def ids(broker, queue=OLD.name):
    return [message.id for message in broker.peek(queue)]


def test_arguments_change_and_messages_stay(broker):
    fill(broker)
    with pytest.raises(QueueMismatch):
        broker.declare([NEW])
    replace_queue(broker, NEW, atomic=True)
    assert unfinished_replacements(broker, [OLD.name, "other"]) == {OLD.name}
    assert restore_messages(broker, OLD.name)
    broker.declare([NEW])
    assert ids(broker) == ["c0", "c1", "c2", "c3", "c4"]
    assert aside_queue(OLD.name) not in broker.queues()


def test_a_queue_that_is_worked_on_is_not_replaced(broker):
    fill(broker, 2)
    held = []
    subscription = broker.consume([OLD.name], prefetch=1, on_delivery=held.extend)
    until(lambda: held, "a delivery")
    with pytest.raises(QueueMismatch, match="in use"):
        replace_queue(broker, NEW, atomic=True)
    assert restore_messages(broker, OLD.name)
    subscription.close()
    replace_queue(broker, NEW, atomic=True)
    assert restore_messages(broker, OLD.name)
    assert sorted(ids(broker)) == ["c0", "c1"]


def test_replacement_without_atomic_delete_requires_no_consumers(broker, monkeypatch):
    monkeypatch.setattr("schedulerd.queues.queues.QUIET", 0.0)
    fill(broker, 0)
    subscription = broker.consume([OLD.name], prefetch=1, on_delivery=lambda _: None)
    until(lambda: broker.depth([OLD.name])[OLD.name].consumers, "a consumer")
    with pytest.raises(QueueMismatch, match="in use"):
        replace_queue(broker, NEW, atomic=False)
    subscription.close()
    until(lambda: not broker.depth([OLD.name])[OLD.name].consumers, "no consumer")
    replace_queue(broker, NEW, atomic=False)
    broker.declare([NEW])


def test_messages_set_aside_before_a_crash_are_restored(broker):
    fill(broker, 3)
    broker.declare([QueueSpec(name=aside_queue(OLD.name))])
    broker.move(OLD.name, aside_queue(OLD.name), limit=2)
    assert unfinished_replacements(broker, [OLD.name]) == {OLD.name}
    assert restore_messages(broker, OLD.name)
    assert sorted(ids(broker)) == ["c0", "c1", "c2"]
    assert restore_messages(broker, OLD.name)


def test_messages_that_do_not_fit_stay_in_the_side_queue(broker):
    fill(broker, 3)
    small = QueueSpec(name=OLD.name, max_length=2)
    replace_queue(broker, small, atomic=True)
    assert not restore_messages(broker, OLD.name)
    assert (len(ids(broker)), len(ids(broker, aside_queue(OLD.name)))) == (2, 1)
