"""Reading a queue of RabbitMQ does not let later calls of an ordered partition overtake earlier ones."""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import Broken, Delivery, QueueSpec
from flowctl.broker.rabbit import ordered_queues
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import new_id
from flowctl.recipe.load.parse import parse
from flowctl.services.control import Control, open_control
from tests.support import stores
from tests.support.cluster import until
from tests.support.inbox import TIMEOUT, publish

RECIPE = """network: %s
processors:
  p:
    source: {code: "def f(value): pass"}
    sockets:
      ordered: {task: f, limit: {concurrency: 1}}
      plain: f
"""
COUNT = 6


class Backlog:
    """A queue whose consumer has received the first message, and gets the next when it acknowledges one."""

    def __init__(self, control: Control, socket: str) -> None:
        self.broker = control.broker
        self.queue = f"{control.settings.network}.p.{socket}"
        self.broker.declare([QueueSpec(name=self.queue)])
        publish(self.broker, self.queue, COUNT)
        self.ids = [message.id for message in self.broker.peek(self.queue)]
        self._received: SimpleQueue[Delivery | Broken] = SimpleQueue()
        self._consumer = self.broker.consume([self.queue], prefetch=1, on_delivery=self._add)
        until(lambda: not self._received.empty(), "the first delivery")

    def _add(self, deliveries: Sequence[Delivery | Broken]) -> None:
        for delivery in deliveries:
            self._received.put(delivery)

    def consume(self) -> list[str]:
        ids = []
        for _ in range(COUNT):
            delivery = self._received.get(timeout=TIMEOUT)
            assert isinstance(delivery, Delivery)
            ids.append(delivery.message.id)
            self._consumer.ack([delivery.tag])
        return ids


@pytest.fixture
def control(rabbit_url: str, tmp_path: Path) -> Iterator[Control]:
    network = f"n{new_id()[-8:]}"
    variables = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": rabbit_url}
    settings = load(variables | {"FLOWCTL_NETWORK": network})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        stores.migrate(control.store)
        stores.apply(control.store, parse(RECIPE % network))
        yield control


def test_readers_leave_the_messages_of_an_ordered_socket_to_its_consumer(control: Control) -> None:
    backlog = Backlog(control, "ordered")
    assert len(backlog.ids) == COUNT
    assert control.broker.peek(backlog.queue) == []
    assert control.broker.locate(backlog.ids[-1], [backlog.queue]) is None
    copies: list[Outgoing] = []
    with ThreadPoolExecutor() as pool:
        export = pool.submit(control.broker.export, [backlog.queue], copies.extend)
        pages = pool.submit(lambda: list(control.broker.browse(backlog.queue)))
        assert backlog.consume() == backlog.ids
        export.result()
    assert not copies
    assert not any(pages.result())


def test_other_sockets_are_read_beside_their_consumers(control: Control) -> None:
    backlog = Backlog(control, "plain")
    assert control.broker.peek(backlog.queue)
    assert control.broker.locate(backlog.ids[-1], [backlog.queue])


def test_an_export_misses_nothing_if_the_consumer_does_not_empty_the_queue(
    control: Control, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(ordered_queues, "EMPTIED_WITHIN", 0.0)
    backlog = Backlog(control, "ordered")
    copies: list[Outgoing] = []
    control.broker.export([backlog.queue], copies.extend)
    assert [copy.message.id for copy in copies] == backlog.ids[1:]
    assert "calls may change their order" in caplog.text
