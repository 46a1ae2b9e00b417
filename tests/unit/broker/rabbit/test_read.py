from typing import Any

from flowctl.broker.base import Broken, Delivery
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.publish import encode_messages
from flowctl.broker.rabbit.read import parse_delivery, readable_message
from flowctl.model.calls.messages import Message, Outgoing
from tests.support.inbox import message


def parse_delivered(properties: dict[str, Any], body: bytes = b"1") -> Delivery | Broken:
    return parse_delivery((3, 7), "q", Delivered(1, "tag", 7, True, properties, body))


def sent_properties(one: Message) -> dict[str, Any]:
    (item,), _ = encode_messages([Outgoing(queue="q", message=one)])
    assert isinstance(item.properties, dict)
    return item.properties


def test_messages_round_trip() -> None:
    one = message(attempt=2, hops=1, extra={"mine": "x"})
    found = parse_delivered(sent_properties(one))
    assert isinstance(found, Delivery)
    assert found.message == one
    assert (found.tag, found.queue, found.redelivered) == ((3, 7), "q", True)


def test_deliveries_are_counted_as_the_broker_counts_them() -> None:
    found = parse_delivered({"headers": {"x-delivery-count": 4}})
    assert isinstance(found, Delivery)
    assert found.deliveries == 4


def test_foreign_message_stays_raw() -> None:
    found = parse_delivered({"headers": {"x-fc-hops": "many"}}, b"{")
    assert isinstance(found, Broken)
    assert (found.body, found.tag) == (b"{", (3, 7))
    assert "x-fc-hops" in found.reason


def test_the_reason_of_the_broker_replaces_that_of_an_earlier_failure() -> None:
    death = {"x-first-death-queue": "old", "x-first-death-reason": "expired"}
    assert readable_message({"headers": death}, b"").reason == "expired"
    assert readable_message({"headers": death}, b"").origin == "old"
    retried = readable_message({"headers": {**death, "x-fc-reason": "ValueError"}}, b"")
    assert (retried.reason, retried.extra) == ("expired", {})
