"""The timer that reopens a closed channel may end just when a new connection opens its own."""

from collections.abc import Callable
from contextlib import closing
from typing import Any
from urllib.parse import urlsplit

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.model.ids import new_id
from tests.servers.proxy import Proxy
from tests.support.inbox import consume_into_inbox, publish, until

HELD = 1234.5


@pytest.mark.parametrize("role", ["consume", "publish"])
def test_one_channel_is_opened_and_messages_flow(
    rabbit_url: str, monkeypatch: pytest.MonkeyPatch, role: str
) -> None:
    port, queue = urlsplit(rabbit_url).port or 0, f"test.{new_id()[:10]}"
    monkeypatch.setattr(f"flowctl.broker.rabbit.{role}._REOPEN", HELD)
    with (
        closing(Proxy(port)) as proxy,
        closing(RabbitBroker(rabbit_url.replace(f":{port}/", f":{proxy.port}/"))) as broker,
    ):
        later, timers, opened = broker._loop.later, [], []

        def hold(delay: float, act: Callable[[], None]) -> Any:
            return timers.append(act) if delay == HELD else later(delay, act)

        def end_timers(connection: Any) -> None:
            before = len(connection._channels)
            for act in timers:
                act()
            opened.append((len(timers), len(connection._channels) - before))

        monkeypatch.setattr(broker._loop, "later", hold)
        broker.declare([QueueSpec(name=queue)])
        with consume_into_inbox(broker, queue, ack=True) as inbox:
            publish(broker, queue, 1)
            inbox.wait(1)
            getattr(broker, f"_{role}_link").on_up.append(end_timers)
            proxy.cut()
            until(lambda: opened, "it connects again")
            assert opened == [(1, 0)]
            publish(broker, queue, 1, start=7)
            inbox.wait_body("7")
        broker.delete(queue, if_empty=False)
