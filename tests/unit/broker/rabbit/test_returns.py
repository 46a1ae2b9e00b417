"""What the broker notes on a message that comes back, and what of it goes to another queue."""

from typing import Any

from pika import BasicProperties

from flowctl.broker.base import Delivery
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.read import forward_properties, parse_delivery, readable_message


def make_delivery(headers: dict[str, Any], *, redelivered: bool) -> Delivery:
    found = parse_delivery(
        (3, 7), "q", Delivered(1, "tag", 7, redelivered, {"headers": headers}, b"1")
    )
    assert isinstance(found, Delivery)
    return found


def test_a_count_on_the_first_delivery_is_that_of_another_queue() -> None:
    assert make_delivery({"x-delivery-count": 21}, redelivered=False).deliveries == 0
    assert make_delivery({"x-delivery-count": 2}, redelivered=True).deliveries == 2
    assert make_delivery({"x-delivery-count": "many"}, redelivered=True).deliveries == 0


def test_headers_set_by_the_broker_are_stripped() -> None:
    death: dict[Any, Any] = {
        "x-delivery-count": 21, "x-acquired-count": 22, "x-death": [{"count": 1}],
        "x-first-death-queue": "q", "x-first-death-reason": "delivery_limit",
        "x-last-death-queue": "q", "CC": ["copies"],
    }  # fmt: skip
    ours = {"mine": "x", b"\xff": "y"}
    found = {"headers": {**death, **ours}, "message_id": "c1", "user_id": "somebody", "type": "t"}
    kept = BasicProperties(headers=ours, message_id="c1", type="t")
    assert vars(forward_properties(found)) == vars(kept)


def test_expired_message_keeps_its_original_queue() -> None:
    death = {"x-first-death-queue": "old", "x-first-death-reason": "expired"}
    moved = readable_message(vars(forward_properties({"headers": death})), b"")
    assert (moved.reason, moved.origin) == ("expired", "old")


def test_forged_death_header_is_harmless() -> None:
    made_up = {"x-first-death-queue": 5, "x-first-death-reason": "expired"}
    assert make_delivery(made_up, redelivered=False).message.reason == ""
