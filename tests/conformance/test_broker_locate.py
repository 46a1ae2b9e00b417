"""A message is found wherever it waits, and stays there as it is."""

from collections.abc import Callable

from flowctl.broker.base import Broker
from flowctl.model.ids import new_id
from tests.support.earlier_delays import delay_in_broker
from tests.support.inbox import outgoing, publish

Name = Callable[[str], str]


def test_queued_message_is_found_with_its_position(broker: Broker, queue: str) -> None:
    publish(broker, queue, 3)
    target = outgoing(queue, "wanted")
    broker.publish([target])
    publish(broker, queue, 1)
    for _ in range(2):
        place = broker.locate(target.message.id, [queue])
        assert place is not None
        assert (place.queue, place.ahead, place.message.body) == (queue, 3, b"wanted")
    assert [one.body for one in broker.peek(queue)] == [b"0", b"1", b"2", b"wanted", b"0"]


def test_delayed_message_is_found_with_its_target_queue(
    broker: Broker, broker_url: str, queue: str
) -> None:
    target = outgoing(queue, "later", delay=600.0)
    delay_in_broker(broker_url, target)
    place = broker.locate(target.message.id, [queue])
    assert place is not None
    assert (place.queue, place.ahead, place.message.body) == (queue, None, b"later")


def test_unknown_message_is_not_found(broker: Broker, queue: str, name: Name) -> None:
    publish(broker, queue, 3)
    assert broker.locate(new_id(), [queue, name("missing")]) is None
