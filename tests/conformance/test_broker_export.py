"""Queues are copied completely and in order, and stay as they are."""

from collections.abc import Callable

import pytest

from flowctl.broker.base import Broker, QueueSpec
from flowctl.model.calls.messages import Outgoing
from tests.support.earlier_delays import delay_in_broker
from tests.support.inbox import consume_into_inbox, outgoing, publish, until_ready


def export_all(broker: Broker, *queues: str) -> list[Outgoing]:
    found: list[Outgoing] = []
    broker.export(queues, found.extend)
    return found


def test_all_messages_are_copied_in_order_and_stay(
    broker: Broker, connect: Callable[[], Broker], name: Callable[[str], str]
) -> None:
    one, other, missing = name("one"), name("other"), name("missing")
    broker.declare([QueueSpec(name=one), QueueSpec(name=other)])
    bodies = publish(broker, one, 700)
    publish(broker, other, 1)
    for _ in range(2):
        found = export_all(broker, one, missing)
        assert [copy.message.body.decode() for copy in found] == bodies
        assert {copy.queue for copy in found} == {one}
    until_ready(broker, one, 700)
    assert [message.body.decode() for message in broker.peek(one, limit=700)] == bodies
    with consume_into_inbox(connect(), one, prefetch=700) as inbox:
        inbox.wait(700)
        assert inbox.bodies() == bodies


def test_delayed_messages_keep_their_delay(broker: Broker, broker_url: str, queue: str) -> None:
    delay_in_broker(broker_url, outgoing(queue, "later", delay=600.0))
    broker.publish([outgoing(queue, "now")])
    found = {copy.message.body: copy for copy in export_all(broker, queue)}
    assert found[b"now"].delay == 0
    assert 590 <= found[b"later"].delay <= 750
    assert found[b"later"].queue == queue
    assert len(export_all(broker, queue)) == 2


def test_only_the_embedded_broker_shows_received_messages(
    broker: Broker, broker_url: str, connect: Callable[[], Broker], queue: str
) -> None:
    bodies = publish(broker, queue, 5)
    with consume_into_inbox(connect(), queue, prefetch=3) as inbox:
        inbox.wait(3)
        shown = bodies[3:] if broker_url.startswith("amqp") else bodies
        assert [copy.message.body.decode() for copy in export_all(broker, queue)] == shown


@pytest.mark.slow
def test_a_delayed_message_that_becomes_ready_meanwhile_is_copied(
    broker: Broker, broker_url: str, connect: Callable[[], Broker], name: Callable[[str], str]
) -> None:
    empty, filled, other = name("empty"), name("filled"), connect()
    broker.declare([QueueSpec(name=empty), QueueSpec(name=filled)])
    publish(broker, filled, 1)
    delay_in_broker(broker_url, outgoing(empty, "later", delay=1.0))
    found: set[str] = set()

    def take(copies: list[Outgoing]) -> None:
        found.update(copy.queue for copy in copies)
        if filled in found:
            until_ready(other, empty, 1)

    broker.export([empty, filled], take)
    assert found == {empty, filled}
