from typing import Any

import pytest
from pika.exceptions import ChannelClosedByBroker
from pika.frame import Method
from pika.spec import Queue

from flowctl.broker.base import Depth
from flowctl.broker.rabbit import admin
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.errors import BrokerDenied, NotFound


def counts(ready: int, consumers: int = 0) -> tuple[Any, ...]:
    return (Method(1, Queue.DeclareOk("q", ready, consumers)),)


def test_a_message_without_an_id_has_a_name_while_it_is_held() -> None:
    assert admin.name_of(Delivered(1, "a", 7, False, {}, b"")) == "#7"
    assert admin.name_of(Delivered(1, "a", 7, False, {"message_id": "m"}, b"")) == "m"


def test_a_missing_queue_is_left_out_of_the_depths() -> None:
    script = admin.depths(["gone", "here"])
    next(script)
    script.throw(ChannelClosedByBroker(404, "NOT_FOUND"))
    with pytest.raises(StopIteration) as end:
        script.send(counts(3, 2))
    assert end.value.value == {"here": Depth(ready=3, consumers=2)}


def test_rejected_request_is_reported_with_the_broker_message() -> None:
    script = admin.depths(["q"])
    next(script)
    words = "ACCESS_REFUSED - access to queue 'q' in vhost '/' refused for user 'web'"
    with pytest.raises(BrokerDenied, match="access to queue 'q' in vhost '/' refused"):
        script.throw(ChannelClosedByBroker(403, words))


def test_peeking_a_missing_queue_raises_not_found() -> None:
    script = admin.peek("gone", 5, 0)
    next(script)
    with pytest.raises(NotFound, match="gone"):
        script.throw(ChannelClosedByBroker(404, "NOT_FOUND"))


def test_nothing_is_fetched_from_an_empty_queue() -> None:
    script = admin.peek("q", 5, 0)
    next(script)
    with pytest.raises(StopIteration) as end:
        script.send(counts(0))
    assert end.value.value == []
