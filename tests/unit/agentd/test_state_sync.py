"""The link against a store of this test's own, that answers or does not."""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from agentd.machine.daemon_actions import (
    DeleteWorker,
    FinishDeployment,
    ReportAgent,
    ReportDeployment,
    ReportWorker,
)
from agentd.machine.inputs import AssignmentsRead, DatabaseUnavailable, Key
from agentd.state_sync import POLL, REST, StateSync, describe_agent
from agentd.supervisor.event_sources import QueueItem
from flowctl.base.config.settings import load
from flowctl.errors import FlowError, NotFound, SchemaMismatch, StateUnavailable
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.cluster.requests import FOR_AGENTS, RequestKind
from flowctl.model.cluster.revisions import CANCELLATION_STEP
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus
from tests.support.agent_transcript import make_assignment
from tests.support.fleets import agent

KEY = Key("shop", "parse.deploy1")
BEAT = WorkerBeat(
    name="h1.shop.parse.worker.1",
    deployment=KEY.deployment,
    agent="h1",
    network="shop",
    processor="parse",
    pid=1,
    executors=2,
    busy=0,
    restarts=0,
    cpu_percent=0.0,
    memory=0,
    commit="",
    reason="",
    status=WorkerStatus.RUNNING,
)


class Clock:
    at = 100.0

    def now(self) -> datetime:
        return datetime(2026, 1, 1, tzinfo=UTC)

    def monotonic(self) -> float:
        return self.at


class Store:
    """Store, fleet and questions in one; notes what was called."""

    def __init__(self) -> None:
        self.fleet = self.requests = self.traffic = self.cancels = self
        self.upgrades = self.timers = self
        self.calls: list[tuple[Any, ...]] = []
        self.broken: FlowError | None = None
        self.refused: FlowError | None = None
        self.number = 1
        self.has_schema = 5
        self.requested = Desired.RUNNING
        self.known = True

    def _answer(self, *call: Any) -> None:
        if self.broken:
            raise self.broken
        self.calls.append(call)

    def listen(self, act: Callable[[], None]) -> Any:
        return SimpleNamespace(is_listening=True, close=lambda: None)

    def check_compatible(self) -> None:
        self._answer("schema")
        if self.has_schema < 5:
            raise SchemaMismatch(self.has_schema, 5)

    def revision(self) -> int:
        self._answer("revision")
        return self.number

    def assignments(self, name: str) -> list[Any]:
        self._answer("assignments", name)
        return [make_assignment()]

    def agent(self, name: str) -> Any:
        self._answer("agent", name)
        if not self.known:
            raise NotFound("agent", name)
        return agent(name, requested_status=self.requested)

    def last_cancellation(self) -> int:
        return 0

    def seconds_left(self) -> None:
        return None

    def open(self, kinds: object, now: datetime) -> list[str]:
        if kinds != FOR_AGENTS:
            return []
        self._answer("live", now)
        return ["a question"]

    def beat(self, beat: Any) -> Any:
        self._answer("beat", beat)
        return agent(beat.name, requested_status=self.requested)

    def beat_workers(self, beats: Any) -> None:
        if any(beat.name == "refused" for beat in beats):
            raise NotFound("deployment", "parse.deploy1")
        self._answer("beat_workers", *beats)

    def report(self, *words: Any) -> None:
        self._answer("report", *words)
        if self.refused:
            raise self.refused

    def finish(self, *words: Any) -> None:
        self._answer("finish", *words)

    def forget_worker(self, name: str) -> None:
        self._answer("forget_worker", name)

    def calls_to(self, name: str) -> list[tuple[Any, ...]]:
        return [call[1:] for call in self.calls if call[0] == name]


class Bench:
    def __init__(self, tmp_path: Path) -> None:
        self.store, self.clock, self.events = Store(), Clock(), SimpleQueue[QueueItem]()
        settings = load({"FLOWCTL_HOME": str(tmp_path)})
        self.control: Any = SimpleNamespace(store=self.store, clock=self.clock, settings=settings)
        self.heeded: list[Sequence[Any]] = []
        self.state_sync = StateSync(
            self._open,
            describe_agent("h1", slots=4, labels={"disk": "ssd"}, port=0, version="1"),
            self.events,
            clock=self.clock,
            folder=tmp_path,
            set_requests=self.heeded.append,
        )

    @contextmanager
    def _open(self) -> Iterator[Any]:
        yield self.control

    def turn(self) -> list[object]:
        self.clock.at += 0.25
        self.state_sync._run_once(self.control)
        return [self.events.get() for _ in range(self.events.qsize())]


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_assignments_are_listed_at_start_on_change_and_periodically(bench: Bench) -> None:
    has_assignments = [AssignmentsRead((make_assignment(),), Desired.RUNNING)]
    assert bench.turn() == has_assignments
    assert bench.turn() == []
    bench.store.number = 2
    assert bench.turn() == has_assignments
    bench.clock.at += 9.4
    assert bench.turn() == []
    bench.clock.at += 0.1
    assert bench.turn() == has_assignments


def test_unchanged_assignments_with_many_sockets_are_listed_once_a_minute(bench: Bench) -> None:
    bench.store.assignments = lambda _name: [replace(make_assignment(), sockets=(None,) * 60)]
    assert sum(len(bench.turn()) for _ in range(4 * 120)) == 2


def test_log_requests_are_forwarded_with_each_listing(bench: Bench) -> None:
    bench.turn()
    bench.turn()
    assert bench.heeded == [["a question"]]
    bench.store.number += 1
    bench.turn()
    assert bench.heeded == [["a question"]] * 2


def test_idle_poll_costs_one_query(bench: Bench) -> None:
    bench.turn()
    bench.store.calls.clear()
    bench.turn()
    assert bench.store.calls == [("revision",)]


def test_change_notification_triggers_an_immediate_poll(bench: Bench) -> None:
    bench.turn()
    bench.store.calls.clear()
    bench.state_sync._run_once(bench.control)
    assert bench.store.calls == []
    bench.state_sync._on_change()
    bench.state_sync._run_once(bench.control)
    assert bench.store.calls == [("revision",)]
    bench.state_sync._run_once(bench.control)
    assert bench.store.calls == [("revision",)]


def test_slow_listings_are_triggered_less_often_by_notifications(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    def slow(_name: str) -> list[Any]:
        bench.clock.at += 0.01
        return []

    monkeypatch.setattr(bench.store, "assignments", slow)
    bench.turn()
    bench.store.number = 2
    bench.state_sync._on_change()
    assert (
        bench.state_sync._seconds_until_read() == 0.0
    )  # what the scheduler makes of the first change
    bench.state_sync._run_once(bench.control)
    bench.store.calls.clear()
    bench.state_sync._on_change()
    bench.state_sync._run_once(bench.control)
    assert bench.store.calls == []
    assert bench.state_sync._seconds_until_read() == pytest.approx(0.03)
    bench.clock.at += 0.031
    bench.state_sync._run_once(bench.control)
    assert bench.store.calls == [("revision",)]


def test_report_does_not_delay_the_next_poll(bench: Bench) -> None:
    bench.turn()
    assert bench.state_sync._seconds_until_read() == pytest.approx(POLL)
    bench.clock.at += POLL / 2
    bench.state_sync.send(ReportAgent(AgentStatus.RUNNING, "all well"))
    bench.state_sync._run_once(bench.control)
    assert bench.state_sync._seconds_until_read() == pytest.approx(POLL / 2)
    bench.clock.at += POLL
    assert bench.state_sync._seconds_until_read() == 0.0


def test_each_report_type_is_stored_correctly(bench: Bench) -> None:
    bench.state_sync.send(ReportAgent(AgentStatus.RUNNING, "all well"))
    bench.state_sync.send(ReportDeployment(KEY, DeploymentStatus.ERROR, "why", 3))
    bench.state_sync.send(ReportWorker(BEAT, (os.getpid(),), measure=True))
    bench.state_sync.send(FinishDeployment(KEY))
    bench.state_sync.send(DeleteWorker(BEAT.name))
    bench.turn()
    ((beat,),) = bench.store.calls_to("beat")
    assert (beat.name, beat.sentence, beat.slots, beat.labels) == (
        "h1",
        "all well",
        4,
        {"disk": "ssd"},
    )
    assert beat.resources.memory_total > 0
    assert bench.store.calls_to("report") == [
        ("parse.deploy1", "shop", DeploymentStatus.ERROR, "why", 3)
    ]
    assert bench.store.calls_to("beat_workers")[0][0].memory > 0
    assert bench.store.calls_to("finish") == [("parse.deploy1", "shop")]
    assert bench.store.calls_to("forget_worker") == [(BEAT.name,)]


def test_worker_update_repeats_the_last_measurements(bench: Bench) -> None:
    bench.state_sync.send(ReportWorker(BEAT, (os.getpid(),), measure=True))
    bench.turn()
    bench.state_sync.send(ReportWorker(BEAT, (os.getpid(),), measure=False))
    bench.turn()
    (first,), (second,) = bench.store.calls_to("beat_workers")
    assert first.memory == second.memory > 0


def test_a_worker_that_has_lost_its_process_uses_no_memory(bench: Bench) -> None:
    bench.state_sync.send(ReportWorker(BEAT, (os.getpid(),), measure=True))
    bench.turn()
    bench.state_sync.send(ReportWorker(BEAT, (), measure=False))
    bench.turn()

    (first,), (second,) = bench.store.calls_to("beat_workers")
    assert first.memory > second.memory == 0


def report_workers(bench: Bench, *names: str) -> None:
    for name in names:
        bench.state_sync.send(ReportWorker(replace(BEAT, name=name), (), measure=False))


def written_workers(bench: Bench) -> list[list[str]]:
    return [[beat.name for beat in beats] for beats in bench.store.calls_to("beat_workers")]


def test_heartbeats_are_written_together_without_passing_other_updates(bench: Bench) -> None:
    report_workers(bench, "a", "b", "c")
    bench.state_sync.send(DeleteWorker("d"))
    report_workers(bench, "d", "e")
    bench.store.broken = StateUnavailable("it does not answer")
    bench.state_sync._outage = ""  # so the write fails, and not the check before it
    bench.turn()
    bench.store.broken = None
    bench.turn()
    assert written_workers(bench) == [["a", "b", "c"], ["d", "e"]]


def test_a_refused_heartbeat_costs_no_other(bench: Bench) -> None:
    report_workers(bench, "a", "refused", "b")
    bench.turn()
    assert written_workers(bench) == [["a"], ["b"]]


def test_newest_report_is_kept_while_the_database_is_down(bench: Bench) -> None:
    bench.turn()
    bench.store.broken = StateUnavailable("it does not answer")
    for number in range(100):
        bench.state_sync.send(ReportAgent(AgentStatus.RUNNING, f"beat {number}"))
        bench.state_sync.send(ReportDeployment(KEY, DeploymentStatus.RUNNING, f"report {number}"))
    assert bench.turn() == [DatabaseUnavailable("it does not answer")]
    assert bench.turn() == []
    bench.store.broken = None
    assert bench.turn() == [AssignmentsRead((make_assignment(),), Desired.RUNNING)]
    assert [beat.sentence for (beat,) in bench.store.calls_to("beat")] == ["beat 99"]
    assert [words[3] for words in bench.store.calls_to("report")] == ["report 99"]


def test_workers_may_rest_only_while_the_database_is_read(bench: Bench) -> None:
    lookout = bench.state_sync.lookout
    seen = [lookout.is_calm]
    bench.turn()
    seen.append(lookout.is_calm)
    bench.store.broken = StateUnavailable("it does not answer")
    bench.turn()
    assert [*seen, lookout.is_calm] == [False, True, False]


def test_an_older_schema_is_reported_and_waited_for(bench: Bench) -> None:
    bench.store.has_schema = 4
    assert bench.turn() == [
        DatabaseUnavailable(
            "the database has schema version 4, this version of flowctl needs 5: upgrade the"
            " cluster first; run `flowctl host upgrade`, or `flowctl db migrate`"
        )
    ]
    bench.store.has_schema = 5
    assert len(bench.turn()) == 1


def test_report_about_a_deleted_object_is_dropped(bench: Bench) -> None:
    bench.store.refused = NotFound("deployment", "parse.deploy1")
    bench.state_sync.send(ReportDeployment(KEY, DeploymentStatus.RUNNING))
    bench.turn()
    bench.store.calls.clear()
    bench.turn()
    assert bench.store.calls_to("report") == []


def test_heartbeat_returns_requests_to_the_agent(bench: Bench) -> None:
    bench.turn()
    bench.store.requested = Desired.STOPPED
    assert bench.turn() == []
    bench.state_sync.send(ReportAgent(AgentStatus.RUNNING, ""))
    assert bench.turn() == [AssignmentsRead((make_assignment(),), Desired.STOPPED)]


def test_unregistered_agent_runs(bench: Bench) -> None:
    bench.store.known = False
    assert bench.turn() == [AssignmentsRead((make_assignment(),), Desired.RUNNING)]


def test_pending_reports_are_flushed_at_shutdown(bench: Bench) -> None:
    bench.state_sync.start()
    bench.state_sync.send(ReportAgent(AgentStatus.STOPPED, "bye"))
    bench.state_sync.stop(20)
    assert not bench.state_sync.is_alive()
    assert bench.store.calls_to("beat")[-1][0].status is AgentStatus.STOPPED


def test_shutdown_wait_is_bounded(bench: Bench) -> None:
    bench.store.broken = StateUnavailable("it does not answer")
    bench.state_sync.start()
    bench.state_sync.send(ReportAgent(AgentStatus.STOPPED, "bye"))
    bench.state_sync.stop(20)
    assert not bench.state_sync.is_alive()


@pytest.mark.parametrize("is_watched", [False, True])
def test_a_worker_is_measured_for_each_report_while_somebody_watches(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, is_watched: bool
) -> None:
    monkeypatch.setattr("agentd.host.resources._SHORTEST_PERIOD", 0.0)
    bench.store.open = lambda kinds, _now: ["watch"] * (is_watched and kinds == [RequestKind.USAGE])
    measured = []
    for measure in (True, False):
        bench.state_sync.send(ReportWorker(BEAT, (os.getpid(),), measure=measure))
        bench.turn()
        measured.append(bench.state_sync._meters[BEAT.name].last)
    assert (measured[0] is not measured[1]) is is_watched


def test_a_cancellation_is_passed_on_without_listing_the_assignments(bench: Bench) -> None:
    bench.turn()
    bench.store.number += CANCELLATION_STEP
    bench.store.last_cancellation = lambda: 7

    assert bench.turn() == [AssignmentsRead((make_assignment(),), Desired.RUNNING, 7)]
    assert len(bench.store.calls_to("assignments")) == 1


@pytest.mark.parametrize(("left", "pause"), [(None, 4.0), (3.0, 2.0)])
def test_timers_are_checked_in_time_whatever_is_read_in_between(
    bench: Bench, left: float | None, pause: float
) -> None:
    checks: list[float] = []
    bench.store.seconds_left = lambda: checks.append(bench.clock.at) or left
    bench.store.scheduling = SimpleNamespace(lease=lambda: None)
    bench.state_sync._read_interval = REST
    for turn in range(17):
        if turn == 5:  # too early for a check
            bench.state_sync._on_change()
        bench.turn()
    assert checks[1] - checks[0] == pause
