"""The connection for administration is closed while it is unused, and opened again unnoticed."""

from contextlib import closing

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit import admin_link
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.model.ids import new_id
from tests.support.inbox import consume_into_inbox, publish, until


def test_only_an_unused_connection_is_closed(
    rabbit_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admin_link, "CHECK_INTERVAL", 0.02)
    queue = f"test.{new_id()[:10]}"
    with closing(RabbitBroker(rabbit_url)) as broker:
        first = broker._admin_link.present
        broker.declare([QueueSpec(name=queue)])  # it lasts for many intervals
        with consume_into_inbox(broker, queue, ack=True) as inbox:
            until(lambda: first.connection is None)
            assert broker._admin_link.present.connection is None
            publish(broker, queue, 1)
            inbox.wait(1)
            assert broker.depth([queue])[queue].consumers == 1
            until(lambda: broker._admin_link.present.connection is None)
        assert broker.delete(queue, if_empty=False)
