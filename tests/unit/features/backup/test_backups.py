"""Backups with RabbitMQ wait for the messages that it does not show: those that workers have received."""

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import Broker, Depth, QueueSpec
from flowctl.features.backup.services import backups
from flowctl.model.addresses import aside_queue
from flowctl.model.calls.commits import Claim
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.states import CallStatus, WorkerStatus
from flowctl.services.control import Control, LazyBroker, open_control
from flowctl.services.queues import queues
from flowctl.state.requests.message_spool import MessageSpool
from tests.support import stores

QUEUE = "shop.parse.line"


class BusyWorker:
    """A broker without consumers, as all executors are in long calls; one message returns after the first reading."""

    def __init__(self) -> None:
        self.readings = 0

    def queues(self) -> list[str]:
        return [QUEUE]

    def depth(self, queues: list[str]) -> dict[str, Depth]:
        return {name: Depth() for name in queues if name == QUEUE}

    def export(self, queues: list[str], take: Callable[[list[Outgoing]], None]) -> None:
        self.readings += 1
        if self.readings > 1 and QUEUE in queues:
            take([stores.outgoing("returned", QUEUE)])

    def close(self) -> None:
        pass


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        stores.migrate(opened.store)
        lazy_broker = LazyBroker(lambda: cast("Broker", BusyWorker()))
        yield replace(opened, settings=replace(settings, broker="amqp:"), lazy_broker=lazy_broker)


def run_call(control: Control, name: str) -> None:
    """Record a call as running in a live worker."""
    store = control.store
    stores.apply(store, stores.shop())
    stores.beat(store, "host")
    step = Create(network="shop", processor="parse", agent="host", deployment="d1", concurrency=1)
    assert store.fleet.place([step], term=None) == []
    store.fleet.beat_worker(
        WorkerBeat(
            name="w1", deployment="d1", agent="host", network="shop", processor="parse", pid=7, executors=1,
            busy=1, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="", status=WorkerStatus.RUNNING,
        )
    )  # fmt: skip
    running = stores.call(name, worker="w1", status=CallStatus.RUNNING, finished_at=None)
    store.traffic.recorder.begin([running])


def test_messages_of_workers_without_consumers_are_in_the_backup(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backups, "QUIET_PERIOD", 0.0)
    run_call(control, "long")
    steps: list[str] = []

    def report(step: str) -> None:
        steps.append(step)
        if step.startswith("waiting for 1 running call"):
            held = stores.message("long")
            until = control.clock.now()
            control.store.traffic.owners.claim(
                [Claim(call_id=held.id, queue=QUEUE, message=held, worker="w1", expires_at=until)]
            )

    control.store.sent_messages.keep_sent("ana")
    with closing(MessageSpool(control.clock.now())) as messages:
        messages.take([stores.outgoing("long", f"{QUEUE}.dead")])  # it was retried since
        backups._read_queues(control, messages, report)
        assert messages.contains("returned")
    assert any(step.startswith("waiting for 1 running call") for step in steps)


def test_the_queue_of_a_task_named_moving_is_no_temporary_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = "shop.stock.moving"
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    copies: list[Outgoing] = []
    with open_control(settings) as control, closing(MessageSpool(control.clock.now())) as messages:
        stores.migrate(control.store)
        spec = NetworkSpec(name="shop", processors=(stores.processor("stock", "moving"),))
        stores.apply(control.store, spec)
        queues.ensure(control, [queue])
        control.broker.declare([QueueSpec(name=aside_queue(queue))])
        sent = [stores.outgoing("ready", queue), stores.outgoing("aside", aside_queue(queue))]
        control.broker.publish(sent)
        monkeypatch.setattr(messages, "take", copies.extend)
        backups._read_queues(control, messages, lambda _step: None)
        roles = [row.role for row in queues.list_queues(control) if row.name == queue]
    assert ({copy.message.id: copy.queue for copy in copies}, roles) == (
        {"ready": queue, "aside": queue},
        ["socket"],
    )
