"""Messages that earlier releases delayed arrive; what is too old goes to the dead letters."""

import time
from collections.abc import Callable

import pytest

from flowctl.broker.base import Broker, QueueSpec
from tests.support.earlier_delays import delay_in_broker
from tests.support.inbox import consume_into_inbox, depth, outgoing, publish, until, until_ready

Name = Callable[[str], str]


@pytest.mark.slow
def test_messages_that_an_earlier_release_delayed_arrive_once(
    broker: Broker, broker_url: str, queue: str
) -> None:
    sent = time.monotonic()
    late = [outgoing(queue, str(number), delay=1.0) for number in range(20)]
    delay_in_broker(broker_url, *late)
    with consume_into_inbox(broker, queue, ack=True) as inbox:
        inbox.wait(20)
        assert time.monotonic() - sent >= 1.0
    assert [delivery.message for delivery in inbox.all] == [one.message for one in late]


def test_message_delayed_by_an_earlier_release_expires_with_its_reason(
    broker: Broker, broker_url: str, name: Name
) -> None:
    spec = QueueSpec(name=name("q"), ttl=0.1, dead_letter=name("q.dead"))
    broker.declare([QueueSpec(name=spec.dead_letter), spec])
    delay_in_broker(broker_url, outgoing(spec.name, delay=0.1))
    until_ready(broker, spec.dead_letter, 1)
    (letter,) = broker.peek(spec.dead_letter)
    assert (letter.reason, letter.origin) == ("expired", spec.name)


@pytest.mark.slow
def test_an_expired_message_goes_to_the_dead_letters(broker: Broker, name: Name) -> None:
    spec = QueueSpec(name=name("q"), ttl=0.3, dead_letter=name("q.dead"))
    broker.declare([QueueSpec(name=spec.dead_letter), spec])
    broker.publish([outgoing(spec.name, "x")])
    until_ready(broker, spec.dead_letter, 1)
    broker.publish([outgoing(spec.name, "y"), outgoing(spec.name, "z")])
    until_ready(broker, spec.dead_letter, 3)
    until_ready(broker, spec.name, 0)
    dead = broker.peek(spec.dead_letter)
    assert [one.body for one in dead] == [b"x", b"y", b"z"]
    assert {(one.reason, one.origin) for one in dead} == {("expired", spec.name)}


@pytest.mark.slow
def test_message_consumed_in_time_does_not_expire(broker: Broker, name: Name) -> None:
    spec = QueueSpec(name=name("q"), ttl=2.0, dead_letter=name("q.dead"))
    watch = QueueSpec(name=name("watch"), ttl=2.0, dead_letter=name("watch.dead"))
    broker.declare([QueueSpec(name=one.dead_letter) for one in (spec, watch)] + [spec, watch])
    with consume_into_inbox(broker, spec.name) as inbox:
        publish(broker, spec.name, 1)
        inbox.wait(1)
        # A younger one elsewhere shows when the time of the first is over.
        publish(broker, watch.name, 1)
        until_ready(broker, watch.dead_letter, 1)
        inbox.ack_all()
        until(lambda: depth(broker, spec.name).unacked == 0)
    until_ready(broker, spec.name, 0)
    assert broker.peek(spec.dead_letter) == []


@pytest.mark.slow
def test_a_consumer_of_the_dead_letters_is_woken(connect: Callable[[], Broker], name: Name) -> None:
    broker, other = connect(), connect()
    spec = QueueSpec(name=name("q"), ttl=0.3, dead_letter=name("q.dead"))
    broker.declare([QueueSpec(name=spec.dead_letter), spec])
    with consume_into_inbox(other, spec.dead_letter, ack=True) as inbox:
        publish(broker, spec.name, 2)
        inbox.wait(2)
    assert inbox.all[0].message.reason == "expired"
