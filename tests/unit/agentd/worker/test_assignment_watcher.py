"""What a worker that follows its assignment says of state and broker."""

import os
import random
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.identity import Identity
from agentd.worker.assignment_watcher import (
    CLAIM_LEASE,
    ORPHAN_AFTER,
    REST,
    TICK,
    AssignmentWatcher,
)
from agentd.worker.cancellation_watch import RECALL_INTERVAL
from agentd.worker.intake.cancellations import Cancellations
from flowctl.base.clock import SystemClock
from flowctl.errors import StateUnavailable
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.cluster.placement import Create
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Task
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from tests.support import stores


class Away:
    """A store that can be taken away."""

    def __init__(self, store: Any) -> None:
        self.store, self.is_away = store, False

    def __getattr__(self, name: str) -> Any:
        if self.is_away:
            raise StateUnavailable("the database is away")
        return getattr(self.store, name)


def test_error_is_reported_once_and_cleared_on_recovery(control: Control, tmp_path: Path) -> None:
    store: Any = Away(control.store)
    warnings: list[str] = []
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", paths=(), status=str(tmp_path / "w" / "status.json"),
    )  # fmt: skip
    follower = AssignmentWatcher(
        replace(control, store=store), identity, print, print, warnings.append
    )
    follower.tick()
    assert warnings == []
    store.is_away = True
    follower.tick()
    follower.tick()
    assert warnings == ["the database is away"]
    store.is_away = False
    follower.tick()
    assert warnings == ["the database is away", ""]


def test_functions_are_recorded_at_the_next_tick(control: Control, tmp_path: Path) -> None:
    store = control.store
    stores.apply(store, stores.shop())
    stores.beat(store, "h1")
    step = Create(
        network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=1
    )
    assert store.fleet.place([step], term=None) == []
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", paths=(), status=str(tmp_path / "w" / "status.json"),
    )  # fmt: skip
    reported: list[str] = []
    follower = AssignmentWatcher(control, identity, print, print, reported.append)
    follower.tick()
    follower.show_tasks((Task(name="rows", processor="parse", module="m", source="shown"),))
    follower.tick()
    found = [socket.task.source for socket in store.flows.sockets("shop", "parse") if socket.task]
    assert found == ["shown"]
    assert reported == []


def test_ended_runs_are_reported_once_before_the_first_assignment(
    control: Control, tmp_path: Path
) -> None:
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", paths=(), status=str(tmp_path / "w" / "status.json"),
    )  # fmt: skip
    received: list[Any] = []

    def drop(ended: Sequence[str], _position: int, _is_all: bool) -> None:
        received.append(ended)

    follower = AssignmentWatcher(control, identity, received.append, drop, print)
    control.store.traffic.cancels.cancel_run(RunId("r1"))
    follower.tick()
    assert received == [["r1"], None]
    control.store.traffic.cancels.cancel_run(RunId("r2"))
    follower.tick()
    assert received[2:] == [["r2"]]


def test_watcher_polls_slowly_only_if_a_live_agent_sends_wakeups(
    control: Control, tmp_path: Path
) -> None:
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", paths=(), status=str(tmp_path / "agentd-h1" / "w.status"),
    )  # fmt: skip
    store: Any = Away(control.store)
    seen = replace(control, store=store)
    follower, alone = (
        AssignmentWatcher(seen, identity, print, print, print, is_notified=rung)
        for rung in (True, False)
    )
    assert follower.pace == TICK  # the agent never gave a sign of life
    alive = tmp_path / "agentd-h1.alive"
    alive.touch()
    assert (follower.pace, alone.pace) == (REST, TICK)
    long_ago = alive.stat().st_mtime - 60
    os.utime(alive, (long_ago, long_ago))
    assert follower.pace == TICK
    alive.touch()
    store.is_away = True
    follower.tick()
    assert follower.pace == TICK  # whether the agent sees the state is not known either


class Calendar(SystemClock):
    """A clock that can be set, and of which time passes only when it is told to."""

    ahead, seconds = timedelta(), 100.0

    def now(self) -> datetime:
        return super().now() + self.ahead

    def monotonic(self) -> float:
        return self.seconds


@pytest.mark.slow
def test_clock_change_does_not_orphan_a_worker_but_a_dead_agent_does(
    control: Control, tmp_path: Path
) -> None:
    stores.apply(control.store, stores.shop())
    stores.beat(control.store, "h1")
    step = Create(
        network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=1
    )
    assert control.store.fleet.place([step], term=None) == []
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", paths=(), status=str(tmp_path / "agentd-h1" / "w.status"),
    )  # fmt: skip
    (tmp_path / "agentd-h1.alive").touch()
    received: list[Any] = []
    clock = Calendar()
    seen = replace(control, clock=clock)
    follower = AssignmentWatcher(seen, identity, received.append, print, print)
    follower.tick()
    clock.ahead, clock.seconds = timedelta(days=1), clock.seconds + 2.0
    follower.tick()
    assert None not in received
    for _ in range(int(ORPHAN_AFTER)):
        clock.seconds += 2.0
        follower.tick()
    assert received[-1] is None


def test_leases_of_a_dead_worker_of_this_name_end_and_its_own_are_renewed(
    control: Control, tmp_path: Path
) -> None:
    identity = Identity(
        worker="w1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", status=str(tmp_path / "w.status"),
    )  # fmt: skip
    traffic, clock = control.store.traffic, Calendar()
    traffic.owners.lease("w1", [CallId("old")], 60.0)
    follower = AssignmentWatcher(replace(control, clock=clock), identity, print, print, print)
    follower.tick()
    assert traffic.owners.lease("w2", [CallId("old")], 60.0) == {"old"}
    traffic.owners.lease("w1", [CallId("new")], 0.0)
    clock.seconds += CLAIM_LEASE.total_seconds()
    follower.tick()
    assert traffic.owners.lease("w2", [CallId("new")], 60.0) == set()


def test_worker_confirms_cancellations_after_ending_its_held_calls(
    control: Control, tmp_path: Path
) -> None:
    stores.apply(control.store, stores.shop())
    identity = Identity(
        worker="w1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", status=str(tmp_path / "w.status"),
    )  # fmt: skip
    traffic, clock = control.store.traffic, Calendar()
    positions: list[int] = []
    watcher = AssignmentWatcher(
        replace(control, clock=clock), identity, print,
        lambda _ended, position, _is_all: positions.append(position), print,
    )  # fmt: skip
    watcher.tick()
    traffic.cancels.cancel(CallId("c1"))
    first = traffic.cancels.last_cancellation()
    watcher.tick()
    assert positions == [first]
    assert control.store.worker_reports.unconfirmed_workers(first) == ["w1"]
    watcher.confirm(first)
    watcher.tick()
    assert control.store.worker_reports.unconfirmed_workers(first) == []
    assert control.store.worker_reports.unconfirmed_workers(first + 1) == ["w1"]


def test_a_worker_that_starts_does_not_reopen_earlier_cancellations(
    control: Control, tmp_path: Path
) -> None:
    identity = Identity(
        worker="w1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", status=str(tmp_path / "w.status"),
    )  # fmt: skip
    cancels = control.store.traffic.cancels
    cancels.cancel_run("earlier")
    AssignmentWatcher(control, identity, print, print, print).tick()
    cancels.cancel_run("later")
    first_calls = [Cancellable("earlier"), Cancellable("later")]
    assert list(cancels.find_cancelled(first_calls, confirmed=True)) == ["earlier"]


def test_a_worker_forgets_cancellations_that_were_deleted(control: Control, tmp_path: Path) -> None:
    identity = Identity(
        worker="w1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", status=str(tmp_path / "w.status"),
    )  # fmt: skip
    traffic, clock = control.store.traffic, Calendar()
    known = Cancellations()
    given: list[tuple[int, bool]] = []

    def drop(ended: Sequence[str], position: int, is_all: bool) -> None:
        given.append((position, is_all))
        known.start(ended, position, {}, is_all=is_all)

    watcher = AssignmentWatcher(replace(control, clock=clock), identity, print, drop, print)
    for name in ("c1", "c2"):
        traffic.cancels.cancel(CallId(name))
    last = traffic.cancels.last_cancellation()
    watcher.tick()
    traffic.recorder.commit([stores.finished_commit("c2", status=CallStatus.CANCELLED)])
    assert traffic.calls.expire(datetime.max.replace(tzinfo=UTC), 10, with_cancellations=True) == 1
    watcher.tick()
    messages = [stores.outgoing(name, run_id=f"run of {name}").message for name in ("c1", "c2")]
    assert [known.covers(message) for message in messages] == [True, True]
    clock.seconds += RECALL_INTERVAL
    watcher.tick()
    assert [known.covers(message) for message in messages] == [True, False]
    assert given == [(last, False), (last, True)]


def test_workers_rarely_read_all_cancellations_again_and_not_together(
    control: Control, tmp_path: Path
) -> None:
    random.seed(7)
    clock, read = Calendar(), defaultdict[str, list[float]](list)

    def watcher(worker: str) -> AssignmentWatcher:
        identity = Identity(
            worker=worker, deployment=f"{worker}.deploy", network="shop", agent="h1",
            python="", status=str(tmp_path / "w.status"),
        )  # fmt: skip

        def drop(_ended: Sequence[str], _position: int, is_all: bool) -> None:
            if is_all:
                read[worker].append(clock.seconds)

        return AssignmentWatcher(replace(control, clock=clock), identity, print, drop, print)

    watchers = [watcher(f"w{number}") for number in range(4)]
    control.store.traffic.cancels.cancel_run(RunId("r1"))
    for _ in range(12):
        clock.seconds += 3600
        for item in watchers:
            item.tick()
    assert [len(times) for times in read.values()] == [2] * 4
    assert len({first for first, _ in read.values()}) > 1


def test_a_cancellation_is_read_without_the_assignment_unless_that_has_changed_too(
    control: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = control.store
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", paths=(), status=str(tmp_path / "w" / "status.json"),
    )  # fmt: skip
    dropped: list[str] = []
    reads: list[object] = []
    monkeypatch.setattr(type(store.fleet), "assignment", lambda *given: reads.append(given))
    watcher = AssignmentWatcher(
        control, identity, print, lambda ids, *_: dropped.extend(ids), print
    )
    watcher.tick()

    store.traffic.cancels.cancel_run(RunId("r1"))
    watcher.announce(has_changed=False)
    watcher.tick()
    assert (dropped, len(reads)) == (["r1"], 1)

    stores.apply(store, stores.shop())
    store.traffic.cancels.cancel_run(RunId("r2"))
    watcher.tick()
    assert (dropped, len(reads)) == (["r1", "r2"], 2)
