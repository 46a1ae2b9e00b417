"""The parts of a queue for priorities appear as one queue, on both brokers."""

from pathlib import Path

import pytest

from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import load
from flowctl.broker.base import Broker, QueueSpec
from flowctl.errors import NotFound
from flowctl.model.calls.messages import Message, Outgoing, SendOptions
from flowctl.model.calls.values import NULL
from flowctl.model.ids import CallId, new_id
from flowctl.recipe.load.parse import parse
from flowctl.services.control import Control, LazyBroker
from flowctl.services.priority_broker import PriorityBroker
from flowctl.services.queues import queues
from flowctl.state.store import open_store
from tests.support import stores

RECIPE = """network: %s
processors:
  p:
    source: {code: "def f(value): pass"}
    sockets: {f: f}
"""
SENT = {"n1": "", "l1": "low", "h1": "high", "n2": "normal", "h2": "high"}
IN_ORDER = ["h1", "h2", "n1", "n2", "l1"]


def test_the_parts_of_a_queue_are_read_moved_and_deleted_as_one(
    broker: Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, network = open_store(f"sqlite:///{tmp_path}/state.db"), f"n{new_id()[-8:]}"
    stores.migrate(store)
    whole = PriorityBroker(broker, store, SystemClock())
    control = Control(load({"FLOWCTL_HOME": str(tmp_path)}), store, LazyBroker(lambda: whole))  # type: ignore[arg-type,return-value]
    stores.apply(store, parse(RECIPE % network))
    queue, dead = f"{network}.p.f", f"{network}.p.f.dead"
    whole.declare([QueueSpec(name=queue), QueueSpec(name=dead)])

    def ids(name: str = queue, **page: int) -> list[str]:
        return [message.id for message in whole.peek(name, **page)]

    whole.publish([Outgoing(queue=queue, message=message("n0", "normal"))])
    assert (whole.purge(queue), store.queue_traits.priorities()) == (1, {})

    whole.publish([Outgoing(queue=queue, message=message(*item)) for item in SENT.items()])
    assert (ids(), ids(limit=2, offset=1), ids(offset=4)) == (IN_ORDER, ["h2", "n1"], ["l1"])
    assert [message.id for page in whole.browse(queue) for message in page] == IN_ORDER
    assert [(row.name, row.ready) for row in queues.list_queues(control)] == [(queue, 5), (dead, 0)]
    assert (found := whole.locate("l1", [queue]))
    assert (found.queue, found.ahead) == (queue, 4)
    with pytest.raises(NotFound):
        whole.purge(f"{queue}:high")
    copies: list[Outgoing] = []
    whole.export([queue], copies.extend)
    assert [copy.queue for copy in copies] == [queue] * 5

    assert (whole.move(queue, dead, limit=3), whole.move(queue, dead)) == (3, 2)
    assert (whole.move(dead, queue, ids=["l1", "n1"]), whole.move(dead, queue)) == (2, 3)
    assert (ids(), whole.remove(queue, "h2"), whole.delete(queue)) == (IN_ORDER, True, False)

    assert whole.delete_all([queue, dead]) == 2
    assert (broker.depth([f"{queue}:high", f"{queue}:low"]), store.queue_traits.priorities()) == (
        {},
        {},
    )
    store.close()


def message(name: str, priority: str) -> Message:
    return Message.first(CallId(name), NULL, SendOptions(priority=priority))
