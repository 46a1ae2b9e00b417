"""While a large fleet rests, the leader's jobs skip their work, and still notice each change."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.features.monitoring.jobs import alerts, stats
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.model.states import AgentStatus, DeploymentStatus, WorkerStatus
from flowctl.services.control import Control
from flowctl.services.leader import fleet_cache, quiet_queues
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from schedulerd.fleet import fleet_health
from schedulerd.fleet.planner import Planner
from schedulerd.policy import Policy
from tests.support import stores
from tests.unit.schedulerd.test_queues import worker_beat

NAMES = ("parse", "store")
STEP = 5.0


class Leader:
    """The periodic jobs of a leader, with an agent that reports two free workers."""

    def __init__(self, control: Control, clock: Any, term: int, beat: Callable[[], Any]) -> None:
        self.control = control
        self.clock = clock
        self.beat = beat
        self.worker_fields: dict[str, Any] = {}
        snapshots = SnapshotReader(control, FlowCache(control))
        self.planner = Planner(control, Policy(), term, observe=False)
        self.sampler = stats.Sampler(control, snapshots, term)
        self.monitor = alerts.AlertMonitor(control, snapshots, Adaptors(control, term), term)

    def run(self, seconds: float = STEP) -> None:
        for _ in range(round(seconds / STEP)):
            self.clock.pass_(STEP)
            self.beat()
            for name in NAMES:
                fields = {"name": name, "processor": name, "memory": int(self.clock.seconds)}
                beat = replace(worker_beat(f"{name}.deploy1"), **fields, **self.worker_fields)
                self.control.store.fleet.beat_worker(beat)
            self.planner.look()
            self.sampler.run(self.clock.now())
            self.monitor.run(self.clock.now())

    def running(self) -> int:
        return self.control.store.flows.processors()[0].running_concurrency

    def alerts(self) -> set[tuple[str, str]]:
        return {(alert.kind, alert.object) for alert in self.control.store.alerts.list()}


@pytest.fixture
def leader(
    control: Control,
    clock: Any,
    term: int,
    declare: Callable[..., None],
    beat: Callable[..., Any],
    monkeypatch: pytest.MonkeyPatch,
) -> Leader:
    monkeypatch.setattr(fleet_cache, "LARGE", len(NAMES))
    declare(**{name: {} for name in NAMES})
    control.broker.declare(FlowCache(control).fresh().queues)
    made = Leader(control, clock, term, beat)
    made.run()
    for name in NAMES:
        control.store.fleet.report(f"{name}.deploy1", "shop", DeploymentStatus.RUNNING)
    made.run(fleet_cache.RESTS_AFTER + 3 * STEP)
    assert made.running() == 1
    return made


def test_a_resting_fleet_is_read_and_judged_once_a_minute(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    counts = Counter[str]()

    def count(owner: object, name: str) -> None:
        function = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given: counts.update([name]) or function(*given))

    count(leader.control.store.fleet, "snapshot")
    count(fleet_health, "write_health")
    count(alerts, "processor_readings")
    count(quiet_queues, "_beats_without_calls")
    leader.run(fleet_cache.MAX_AGE)
    assert counts.pop("snapshot") == 2, "by the planner, and for samples and alerts"
    assert counts == {"write_health": 1, "processor_readings": 1, "_beats_without_calls": 1}


@pytest.mark.slow
def test_unchanged_samples_are_still_repeated_in_time(leader: Leader) -> None:
    since = leader.clock.now()
    leader.run(3 * stats.STALE)
    read = leader.control.store.scheduling.samples
    first, second, third = read("processor", "shop/parse", "running", since)
    assert {(second.at - first.at).seconds, (third.at - second.at).seconds} == {stats.STALE}


@pytest.mark.slow
def test_a_failed_worker_is_noticed_at_once_and_its_alert_outlasts_the_next_rest(
    leader: Leader,
) -> None:
    leader.worker_fields = {"executors": 0, "status": WorkerStatus.STARTING}
    leader.run()
    assert leader.running() == 0
    leader.run(45)
    for _ in range(15):
        assert ("processor", "parse") in leader.alerts()
        leader.run()


def test_a_dead_letter_is_noticed_without_a_report_of_a_worker(leader: Leader) -> None:
    stores.enqueue(leader.control, [stores.outgoing("a", "shop.parse.rows.dead")])
    leader.run()
    assert ("queue", "shop.parse.rows.dead") in leader.alerts()


def test_a_silent_agent_is_noticed(leader: Leader) -> None:
    leader.beat = lambda: None
    leader.run(Policy().suspect_after + STEP)
    assert leader.control.store.fleet.agent("h1").status is AgentStatus.SUSPECT


@pytest.mark.slow
@pytest.mark.parametrize(("wait", "plans"), [(5.0, 1), (600.0, 4)])
def test_a_small_fleet_is_planned_each_time_while_a_move_may_wait(
    leader: Leader, term: int, monkeypatch: pytest.MonkeyPatch, wait: float, plans: int
) -> None:
    monkeypatch.setattr(fleet_cache, "LARGE", 100)
    leader.planner = Planner(leader.control, Policy(balance_after=wait), term, observe=False)
    leader.run(fleet_cache.RESTS_AFTER + 2 * STEP)

    planned: list[object] = []
    write_health = fleet_health.write_health
    monkeypatch.setattr(
        fleet_health, "write_health", lambda *given: planned.append(given) or write_health(*given)
    )
    leader.run(fleet_cache.SMALL_PLAN_AGE)
    assert len(planned) == plans
