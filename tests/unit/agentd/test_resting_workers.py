"""Workers leave it to their agent to watch the database, and are woken for all that concerns them."""

import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from agentd import lookout
from agentd.execution.identity import Identity
from agentd.lookout import Lookout
from agentd.machine.inputs import AssignmentsRead, Key
from agentd.supervisor.worker_news import WorkerNews
from agentd.worker.agent_signs import ATTENTIVE_FOR
from agentd.worker.assignment_watcher import REST, AssignmentWatcher
from flowctl import __version__
from flowctl.base.clock import SystemClock
from flowctl.base.daemons.workers import agent_heartbeat, agent_watch_sign
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import SchedulerBeat
from flowctl.model.ids import RunId
from flowctl.model.networks.reservations import Reservation
from flowctl.model.states import DeploymentStatus
from flowctl.services.control import Control
from tests.support import stores
from tests.support.agent_transcript import make_assignment

PARSE, STORE = make_assignment("parse"), make_assignment("store")
BOTH = AssignmentsRead((PARSE, STORE))
WITH_GPU = Reservation(gpu=1)


@pytest.mark.parametrize(
    ("read", "gpus", "concerned"),
    [
        (BOTH, 0, set()),
        (AssignmentsRead((PARSE, make_assignment("store", concurrency=3))), 0, {"store"}),
        (AssignmentsRead((STORE,)), 0, {"parse"}),
        (AssignmentsRead((PARSE, make_assignment("store", resources=WITH_GPU))), 0, None),
        (structs.replace(BOTH, last_cancellation=1), 0, set()),
        (structs.replace(BOTH, backup="r1"), 0, None),
        (BOTH, 1, None),
    ],
)
def test_a_change_wakes_the_workers_that_it_concerns(
    read: AssignmentsRead, gpus: int, concerned: set[str] | None
) -> None:
    news = WorkerNews()
    assert news.concerned(BOTH, 0) is None, "a new agent does not know what its workers have read"
    keys = concerned and {Key("shop", f"{name}.deploy1") for name in concerned}
    assert news.concerned(read, gpus) == keys
    assert news.concerned(read, gpus) == set()
    assert [news.has_cancellations(read) for _ in range(2)] == [bool(read.last_cancellation), False]


class Stopwatch(SystemClock):
    seconds = 1000.0

    def monotonic(self) -> float:
        return self.seconds


class Watched:
    """The watcher of a worker whose agent shows that it watches."""

    def __init__(self, control: Control, folder: Path) -> None:
        stores.apply(control.store, stores.shop())
        stores.beat(control.store, "h1")
        place = {"network": "shop", "agent": "h1", "deployment": "parse.deploy1"}
        control.store.fleet.place([Create(processor="parse", concurrency=1, **place)], term=None)
        identity = Identity(worker="w1", python="", status=str(folder / "w.status"), **place)
        self.clock = Stopwatch()
        self.sign = agent_watch_sign(folder)
        self.sign.touch()
        agent_heartbeat(folder).touch()
        self.assigned: list[Any] = []
        self.dropped: list[str] = []
        self.watcher = AssignmentWatcher(
            replace(control, clock=self.clock), identity, self.assigned.append,
            lambda ids, _position, _is_all: self.dropped.extend(ids), pytest.fail, is_notified=True,
        )  # fmt: skip
        self.runs_for(ATTENTIVE_FOR + 2 * REST)

    def runs_for(self, seconds: float) -> None:
        for _ in range(int(seconds / REST)):
            self.clock.seconds += REST
            self.watcher.tick()


@pytest.fixture
def watched(control: Control, tmp_path: Path) -> Watched:
    return Watched(control, tmp_path / "agentd-h1")


@pytest.mark.parametrize("cause", ["wake-up", "no sign", "old sign", "time"])
def test_a_resting_worker_reads_only_for_a_cause(
    control: Control, watched: Watched, cause: str
) -> None:
    control.store.traffic.cancels.cancel_run(RunId("r1"))
    watched.runs_for(60)
    assert watched.dropped == []
    match cause:
        case "wake-up":
            watched.watcher.announce(has_changed=False)
        case "no sign":
            watched.sign.unlink()
        case "old sign":
            os.utime(watched.sign, (0, 0))
        case _:
            watched.clock.seconds += 300
    watched.runs_for(REST)
    assert watched.dropped == ["r1"]


@pytest.mark.parametrize("has_cancellation", [False, True])
def test_a_woken_worker_sees_changes_that_keep_the_revision(
    control: Control, watched: Watched, has_cancellation: bool
) -> None:
    control.store.fleet.report("parse.deploy1", "shop", DeploymentStatus.UPDATING)
    if has_cancellation:
        control.store.traffic.cancels.cancel_run(RunId("r1"))
    watched.watcher.announce()
    watched.runs_for(REST)
    assert watched.assigned[-1].deployment.status is DeploymentStatus.UPDATING
    assert not watched.watcher.agent.is_resting, "the change may be undone unseen by its agent"


def test_a_resting_worker_keeps_its_confirmation_alive(
    control: Control, watched: Watched, monkeypatch: pytest.MonkeyPatch
) -> None:
    confirmed: list[Any] = []
    monkeypatch.setattr(control.store.worker_reports, "confirm", lambda *all_: confirmed.append(1))
    watched.runs_for(64)
    assert len(confirmed) == 4


def is_calm(control: Control) -> bool:
    watch = Lookout(control.clock)
    watch.check(control)
    return watch.is_calm


def test_workers_poll_while_no_scheduler_fires_timers(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    control.store.timers.add([stores.outgoing("late", delay=3600)])
    assert is_calm(control)
    control.store.timers.add([stores.outgoing("soon", delay=lookout.SOON - 1)])
    assert not is_calm(control)
    beat = SchedulerBeat(holder="s1", name="s1", hostname="h1", pid=1, release=__version__)
    control.store.schedulers.beat(beat, 60)
    control.store.scheduling.acquire("s1", 60)
    assert is_calm(control)
    monkeypatch.setattr(lookout, "OVERDUE", -lookout.SOON)
    assert not is_calm(control), "a leader may be cut off from the broker"


def test_a_check_expires(control: Control) -> None:
    clock = Stopwatch()
    watch = Lookout(clock)
    watch.check(control)
    assert watch.is_calm
    clock.seconds += lookout.VALID_FOR
    assert not watch.is_calm
