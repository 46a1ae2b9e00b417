"""What a worker leaves out, or has done before, when a message waits for it."""

import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil
import pytest
from msgspec import structs

from agentd.execution.fork_requests import SpareKind, allows_spare
from agentd.execution.identity import Identity
from agentd.worker.assignment_watcher import DECLARE_AFTER, AssignmentWatcher
from agentd.worker.executors import spare_executor
from agentd.worker.executors.executor_setup import scratch_of, start_process
from agentd.worker.executors.process import ProcessOptions
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.reservations import Reservation
from flowctl.services.control import Control
from tests.support import stores
from tests.support.agent_transcript import make_assignment
from tests.support.cluster import has_ended, until
from tests.support.scheduler_fixtures import HandClock


@pytest.fixture
def identity(tmp_path: Path) -> Identity:
    return Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python=sys.executable, status=str(tmp_path / "w.status"), token="0123",
        secret_keys=str(tmp_path / "keys"),
    )  # fmt: skip


@pytest.fixture
def spare(identity: Identity) -> Iterator[psutil.Process]:
    before = set(psutil.Process().children())
    spare_executor.start(SpareKind(sys.executable), identity.token)
    (started,) = set(psutil.Process().children()) - before
    yield started
    assert spare_executor.take(ProcessOptions(sys.executable)) == (None, {})


def test_the_spare_executor_serves_once_and_in_the_folder_of_its_worker(
    identity: Identity, spare: psutil.Process
) -> None:
    first, second = (start_process(make_assignment(), identity, number, 5.0) for number in (1, 2))
    assert first is not None
    assert second is not None
    try:
        assert (first.pid, first.number, first.since) == (spare.pid, 1, 5.0)
        assert second.pid != spare.pid
        first.flush()
        until(lambda: spare.cwd() == str(scratch_of(identity)), "it enters the folder", timeout=20)
    finally:
        first.close()
        second.close()


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["variables", "memory", "interpreter", "ended"])
def test_another_executor_starts_if_the_spare_does_not_suit(
    identity: Identity, spare: psutil.Process, reason: str
) -> None:
    changes: dict[str, Any] = {"variables": {"env": {"A": "b"}}, "memory": {"memory": 1 << 30}}
    desired = make_assignment(**changes.get(reason, {}))
    if reason == "interpreter":
        identity = structs.replace(identity, python=str(Path(sys.executable).with_name("python3")))
    if reason == "ended":
        spare.kill()
        until(lambda: has_ended(spare), "it ends")
    executor = start_process(desired, identity, 1, 0.0)
    assert executor is not None
    try:
        assert executor.pid != spare.pid
        assert has_ended(spare)
    finally:
        executor.close()


def test_no_spare_executor_serves_a_processor_that_restricts_its_process() -> None:
    spec = make_assignment().processor.spec
    assert allows_spare(spec)
    changes: dict[str, Any] = {
        "env": {"A": "b"}, "memory": 1 << 30, "resources": Reservation(gpu=1),
        "container": structs.replace(spec.container, image="python"),
    }  # fmt: skip
    for name, value in changes.items():
        assert not allows_spare(structs.replace(spec, **{name: value})), name


def test_existing_queues_are_declared_later_and_missing_ones_at_once(
    control: Control, identity: Identity, monkeypatch: pytest.MonkeyPatch
) -> None:
    parse = stores.processor("parse", "rows", idle_after=60.0)
    stores.apply(control.store, stores.shop(processors=(parse,), plugs=()))
    stores.beat(control.store, "h1")
    step = Create(
        network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=1
    )
    assert control.store.fleet.place([step], term=None) == []
    clock, did = HandClock(), list[str]()
    adopt, read = control.broker.adopt, control.store.fleet.assignment
    monkeypatch.setattr(
        control.broker, "adopt", lambda q, waits: did.append("declare") or adopt(q, waits=waits)
    )
    monkeypatch.setattr(
        control.store.fleet, "assignment", lambda *a: did.append("read") or read(*a)
    )

    def start() -> AssignmentWatcher:
        did.clear()
        watcher = AssignmentWatcher(
            replace(control, clock=clock), identity, lambda _: did.append("assign"), print, print,
            prepare=lambda _: None,
        )  # fmt: skip
        watcher.tick()
        watcher.tick()
        return watcher

    start()
    assert did == ["read", "declare", "assign"]
    watcher = start()
    assert did == ["read", "assign"]
    clock.pass_(DECLARE_AFTER)
    watcher.tick()
    assert did[2:] == ["read", "declare"]
