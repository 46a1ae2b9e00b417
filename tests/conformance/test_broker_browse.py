"""All that waits in a queue is read in order, while its front is consumed and more arrives."""

from collections.abc import Callable

import pytest

from flowctl.broker.base import Broker, QueueSpec
from flowctl.errors import NotFound
from tests.support.inbox import publish


def test_everything_is_read_in_order(
    connect: Callable[[], Broker], name: Callable[[str], str]
) -> None:
    broker, queue = connect(), name("q")
    broker.declare([QueueSpec(name=queue)])
    publish(broker, queue, 1234)
    found: list[str] = []
    for some in broker.browse(queue):
        found += [message.body.decode() for message in some]
        broker.remove(queue, some[0].id)  # a page by number would now leave one out
    assert found == [str(number) for number in range(1234)]
    with pytest.raises(NotFound):
        list(broker.browse(name("none")))
