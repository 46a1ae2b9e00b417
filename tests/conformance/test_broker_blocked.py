"""A broker says whether it accepts messages, and leaves no trace of the question."""

from collections.abc import Callable

from flowctl.broker.base import Broker
from tests.support.inbox import depth, publish


def test_a_healthy_broker_accepts_messages(
    broker: Broker, queue: str, connect: Callable[[], Broker]
) -> None:
    assert broker.block_reason() == connect().block_reason() == ""
    publish(broker, queue, 1)
    assert broker.block_reason() == ""
    assert depth(broker, queue).ready == 1
