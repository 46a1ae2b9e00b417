"""Queues are what they were declared to be, and can be looked into, mended and emptied."""

import threading
from collections.abc import Callable

import pytest

from flowctl.broker.base import Broker, QueueSpec
from flowctl.errors import NotFound, PublishFailed, QueueMismatch, StateUnavailable
from flowctl.model.calls.messages import Message, Outgoing
from tests.support.inbox import (
    Inbox,
    consume_into_inbox,
    depth,
    message,
    outgoing,
    publish,
    until,
    until_ready,
)

Name = Callable[[str], str]


def bodies(broker: Broker, queue: str) -> list[str]:
    return [one.body.decode() for one in broker.peek(queue, limit=1000)]


def test_declaring_again_changes_nothing(connect: Callable[[], Broker], name: Name) -> None:
    spec = QueueSpec(name=name("q"), ttl=60, max_length=10, dead_letter=name("dead"))
    first, second = connect(), connect()
    first.declare([QueueSpec(name=name("dead")), spec])
    publish(first, spec.name, 3)
    second.declare([spec, spec])
    assert bodies(second, spec.name) == ["0", "1", "2"]


@pytest.mark.parametrize(
    "change", [{"ttl": 61.0}, {"max_length": 11}, {"dead_letter": "elsewhere"}], ids=str
)
def test_mismatched_arguments_give_an_error_with_a_remedy(
    connect: Callable[[], Broker], name: Name, change: dict[str, object]
) -> None:
    first, second = connect(), connect()
    fields = {"ttl": 60.0, "max_length": 10, "dead_letter": name("dead")}
    first.declare([QueueSpec(name=name("q"), **fields)])  # type: ignore[arg-type]
    publish(first, name("q"), 1)
    with pytest.raises(QueueMismatch) as failure:
        second.declare([QueueSpec(name=name("q"), **(fields | change))])  # type: ignore[arg-type]
    assert name("q") in failure.value.message
    assert "move" in failure.value.remedy
    assert "delete" in failure.value.remedy
    # Neither the queue nor the connection came to harm.
    assert bodies(second, name("q")) == ["0"]


def test_one_mismatched_queue_does_not_block_declaring_others(
    connect: Callable[[], Broker], name: Name
) -> None:
    first, second = connect(), connect()
    first.declare([QueueSpec(name=name("q"), max_length=10)])
    with pytest.raises(QueueMismatch):
        second.declare([QueueSpec(name=name("q")), QueueSpec(name=name("next"))])
    assert set(second.depth([name("q"), name("next")])) == {name("q"), name("next")}


def test_depth_omits_missing_queues(broker: Broker, queue: str, name: Name) -> None:
    publish(broker, queue, 2)
    until_ready(broker, queue, 2)
    found = broker.depth([queue, name("nowhere")])
    assert list(found) == [queue]
    assert broker.depth([]) == {}


def test_queues_lists_declared_queues(broker: Broker, name: Name) -> None:
    names = [name("b"), name("a")]
    broker.declare([QueueSpec(name=one) for one in names])
    listed = broker.queues()
    assert set(names) <= set(listed)
    assert listed == sorted(listed)


def test_peek_changes_nothing(broker: Broker, queue: str) -> None:
    sent = publish(broker, queue, 5)
    for _ in range(3):
        assert bodies(broker, queue) == sent
    until_ready(broker, queue, 5)
    with consume_into_inbox(broker, queue) as inbox:
        inbox.wait(5)
    assert inbox.bodies() == sent


def test_peek_keeps_the_order_of_many(broker: Broker, queue: str) -> None:
    publish(broker, queue, 1000)
    expected = [str(number) for number in range(1000)]
    assert [bodies(broker, queue) for _ in range(3)] == [expected] * 3


def test_peek_returns_a_subset(broker: Broker, queue: str) -> None:
    publish(broker, queue, 10)
    assert [one.body for one in broker.peek(queue, limit=3, offset=4)] == [b"4", b"5", b"6"]
    assert broker.peek(queue, limit=3, offset=10) == []
    assert len(broker.peek(queue, limit=100)) == 10


def test_peek_shows_only_ready_messages(broker: Broker, queue: str) -> None:
    publish(broker, queue, 3)
    with consume_into_inbox(broker, queue, prefetch=2) as inbox:
        inbox.wait(2)
        until_ready(broker, queue, 1)
        assert bodies(broker, queue) == ["2"]


def test_purge_removes_only_ready_messages(broker: Broker, queue: str) -> None:
    publish(broker, queue, 5)
    with consume_into_inbox(broker, queue, prefetch=2) as inbox:
        inbox.wait(2)
        until_ready(broker, queue, 3)
        assert broker.purge(queue) == 3
        assert broker.purge(queue) == 0
    until_ready(broker, queue, 2)


def test_remove_takes_one_and_keeps_the_order(broker: Broker, queue: str) -> None:
    sent = [outgoing(queue, str(number)) for number in range(5)]
    broker.publish(sent)
    assert broker.remove(queue, sent[2].message.id) is True
    assert broker.remove(queue, sent[2].message.id) is False
    assert broker.remove(queue, sent[0].message.id) is True
    assert bodies(broker, queue) == ["1", "3", "4"]


def test_remove_takes_one_of_two_with_the_same_id(broker: Broker, queue: str) -> None:
    one = Outgoing(queue=queue, message=message())
    broker.publish([one, one])
    assert broker.remove(queue, one.message.id)
    until_ready(broker, queue, 1)


def test_move_appends_all_messages_to_the_target_queue(broker: Broker, name: Name) -> None:
    source, target = name("source"), name("target")
    broker.declare([QueueSpec(name=source), QueueSpec(name=target)])
    publish(broker, target, 1, start=100)
    sent = publish(broker, source, 250)
    assert broker.move(source, target) == 250
    until_ready(broker, target, 251)
    assert bodies(broker, target) == ["100", *sent]
    until_ready(broker, source, 0)
    assert broker.move(source, target) == 0


def test_move_takes_the_first_or_those_named(broker: Broker, name: Name) -> None:
    source, target = name("source"), name("target")
    broker.declare([QueueSpec(name=source), QueueSpec(name=target)])
    sent = [outgoing(source, str(number)) for number in range(8)]
    broker.publish(sent)
    assert broker.move(source, target, limit=2) == 2
    named = [sent[number].message.id for number in (6, 3, 0)]
    assert broker.move(source, target, ids=[*named, "unknown"]) == 2
    assert bodies(broker, target) == ["0", "1", "3", "6"]
    assert bodies(broker, source) == ["2", "4", "5", "7"]
    assert broker.move(source, target, ids=[]) == 0


def test_move_takes_all_named_messages_behind_one_that_is_there_twice(
    broker: Broker, name: Name
) -> None:
    source, target = name("source"), name("target")
    broker.declare([QueueSpec(name=source), QueueSpec(name=target)])
    first, second = outgoing(source, "1"), outgoing(source, "2")
    for sent in (first, first.as_repeat(), second):
        broker.publish([sent])
    broker.move(source, target, ids=[first.message.id, second.message.id])
    assert set(bodies(broker, target)) == {"1", "2"}


def test_moved_messages_are_unchanged(broker: Broker, name: Name) -> None:
    source, target = name("source"), name("target")
    broker.declare([QueueSpec(name=source), QueueSpec(name=target)])
    sent = message("x", plug="a-b", attempt=2, reason="timeout", origin="o", extra={"k": "v"})
    broker.publish([Outgoing(queue=source, message=sent)])
    broker.move(source, target)
    (found,) = broker.peek(target)
    assert (found.id, found.body, found.plug, found.attempt) == (sent.id, b"x", "a-b", 2)
    assert (found.reason, found.origin, found.extra) == ("timeout", "o", {"k": "v"})


def test_move_to_a_full_queue_leaves_the_rest_where_it_is(broker: Broker, name: Name) -> None:
    source, target = name("source"), name("target")
    broker.declare([QueueSpec(name=source), QueueSpec(name=target, max_length=3)])
    publish(broker, source, 250)
    left, there = (lambda: depth(broker, source).ready), (lambda: depth(broker, target).ready)
    with pytest.raises(PublishFailed) as failure:
        broker.move(source, target)
    assert set(failure.value.reasons.values()) == {"full"}
    until(lambda: left() + there() == 250, f"{left()} left and {there()} there of 250")
    assert sorted(bodies(broker, source) + bodies(broker, target)) == sorted(map(str, range(250)))


def test_consumer_receives_messages_moved_into_its_queue(
    connect: Callable[[], Broker], name: Name
) -> None:
    source, target = name("source"), name("target")
    broker, other = connect(), connect()
    broker.declare([QueueSpec(name=source), QueueSpec(name=target)])
    publish(broker, source, 5)
    with consume_into_inbox(other, target, ack=True) as inbox:
        assert broker.move(source, target) == 5
        inbox.wait(5)


def test_unknown_queues_are_reported(broker: Broker, queue: str, name: Name) -> None:
    nowhere = name("nowhere")
    acts: list[Callable[[], object]] = [
        lambda: broker.peek(nowhere),
        lambda: broker.purge(nowhere),
        lambda: broker.remove(nowhere, "id"),
        lambda: broker.move(nowhere, queue),
    ]
    for act in acts:
        with pytest.raises(NotFound):
            act()
    assert broker.delete(nowhere) is False


def test_a_queue_is_deleted_when_it_is_empty(broker: Broker, queue: str) -> None:
    publish(broker, queue, 1)
    until_ready(broker, queue, 1)
    assert broker.delete(queue) is False
    assert bodies(broker, queue) == ["0"]
    broker.purge(queue)
    until_ready(broker, queue, 0)
    assert broker.delete(queue) is True
    assert broker.depth([queue]) == {}
    assert queue not in broker.queues()


def test_a_queue_is_not_empty_while_a_delivery_is_out(broker: Broker, queue: str) -> None:
    publish(broker, queue, 1)
    with consume_into_inbox(broker, queue) as inbox:
        inbox.wait(1)
        until_ready(broker, queue, 0)
        assert broker.delete(queue) is False


def test_queue_can_be_deleted_with_its_messages(broker: Broker, queue: str) -> None:
    publish(broker, queue, 3)
    assert broker.delete(queue, if_empty=False) is True
    broker.declare([QueueSpec(name=queue)])
    assert bodies(broker, queue) == []


def test_a_queue_with_other_arguments_can_be_replaced(broker: Broker, name: Name) -> None:
    old, spare = name("q"), name("spare")
    broker.declare([QueueSpec(name=old), QueueSpec(name=spare)])
    publish(broker, old, 3)
    broker.move(old, spare)
    until_ready(broker, old, 0)
    until(lambda: broker.delete(old))
    broker.declare([QueueSpec(name=old, max_length=5)])
    broker.move(spare, old)
    assert bodies(broker, old) == ["0", "1", "2"]


@pytest.mark.slow
def test_a_queue_deleted_under_its_consumer_comes_back_and_is_reported(
    connect: Callable[[], Broker], name: Name
) -> None:
    broker, other = connect(), connect()
    spec = QueueSpec(name=name("q"), max_length=50)
    broker.declare([spec])
    publish(broker, spec.name, 1)
    inbox = Inbox(ack=True)
    subscription = broker.consume(
        [spec.name], prefetch=5, on_delivery=inbox.on_delivery, on_state=inbox.on_state
    )
    inbox.attach(subscription)
    inbox.wait(1)
    other.delete(spec.name, if_empty=False)
    until(lambda: any(spec.name in why for _, why in inbox.states), "nobody reported it")
    until(lambda: other.depth([spec.name]))
    other.declare([spec])
    publish(other, spec.name, 1, start=5)
    inbox.wait_body("5")
    subscription.close()


def test_broker_describes_itself(broker: Broker) -> None:
    report = broker.check()
    assert report
    assert "\n" not in report


def test_a_broker_may_be_closed_twice_and_unused(connect: Callable[[], Broker]) -> None:
    before = set(threading.enumerate())
    broker = connect()
    broker.close()
    broker.close()
    assert set(threading.enumerate()) <= before


def test_depth_tracks_a_message_through_its_lifecycle(broker: Broker, queue: str) -> None:
    publish(broker, queue, 2)
    until_ready(broker, queue, 2)
    with consume_into_inbox(broker, queue) as inbox:
        inbox.wait(2)
        until(lambda: depth(broker, queue).unacked == 2)
        inbox.ack_all()
        until(lambda: depth(broker, queue).unacked == 0)
        assert depth(broker, queue).ready == 0


def test_drained_messages_are_deleted_only_after_they_were_kept(broker: Broker, queue: str) -> None:
    sent = publish(broker, queue, 600)
    ids = [one.id for one in broker.peek(queue, limit=600)]
    kept: list[Message] = []

    def refuse(_messages: list[Message]) -> None:
        raise StateUnavailable("the database does not answer")

    with pytest.raises(StateUnavailable):
        broker.drain(queue, refuse)
    until_ready(broker, queue, 600)

    assert broker.drain(queue, kept.extend, ids=[ids[300]]) == 1
    assert broker.drain(queue, kept.extend, limit=2) == 2
    assert broker.drain(queue, kept.extend) == 597
    assert [one.body.decode() for one in kept] == [sent[300], *sent[:300], *sent[301:]]
    assert bodies(broker, queue) == []
    with pytest.raises(NotFound):
        broker.drain(f"{queue}-missing", kept.extend)
