"""An idle app with many tasks causes few requests, and changes of its queues are still noticed."""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.model.networks.flow import SocketSpec
from flowctl.planning.placement import plan
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from schedulerd.queues.queues import QueueSync
from tests.support import stores
from tests.unit.schedulerd.test_queues import worker_beat

pytestmark = pytest.mark.slow

TASKS = 60
STEP, HEARTBEAT = 5, 30
"""Seconds between the leader's measurements, and between the reports of a free worker."""


class IdleApp:
    """The leader's jobs for queues, with a free worker that consumes the queues of all tasks."""

    def __init__(self, control: Control, term: int, beat: Callable[[], Any]) -> None:
        self.control, self._beat = control, beat
        self.requests = Counter[str]()
        flows = FlowCache(control)
        snapshots = SnapshotReader(control, flows)
        self._monitor = AlertMonitor(control, snapshots, Adaptors(control, term), term)
        self._queues = QueueSync(control, flows, 30.0, snapshots.quiet)
        self._queues.run()
        self.subscription = control.broker.consume(
            flows.fresh().consumers, prefetch=1, on_delivery=lambda _: None
        )

    def run(self, seconds: int) -> None:
        clock = self.control.clock
        for _ in range(seconds // STEP):
            clock.pass_(STEP)
            self._beat()
            if clock.seconds % HEARTBEAT < STEP:
                report = replace(worker_beat("tasks.deploy1"), processor="tasks")
                self.control.store.fleet.beat_worker(report)
            self._monitor.run(clock.now())
            self._queues.run()

    def count(self, patch: pytest.MonkeyPatch) -> None:
        """Count the reads of the fleet, and the queues in each request to the broker."""
        broker, fleet = self.control.broker, self.control.store.fleet

        def count_queues(name: str) -> None:
            request = getattr(broker, name)

            def counted(queues: Iterable[Any]) -> Any:
                listed = list(queues)
                self.requests[name] += len(listed)
                return request(listed)

            patch.setattr(broker, name, counted)

        count_queues("depth")
        count_queues("declare")
        snapshot = fleet.snapshot
        patch.setattr(fleet, "snapshot", lambda: self.requests.update(["fleet"]) or snapshot())


@pytest.fixture
def app(
    control: Control, term: int, declare: Callable[..., None], beat: Callable[..., Any]
) -> IdleApp:
    sockets = tuple(SocketSpec(name=f"t{number:02}", task="run") for number in range(TASKS))
    declare(tasks={"sockets": sockets})
    beat()
    control.store.fleet.place(plan(control.store.fleet.snapshot()).steps, term=None)
    made = IdleApp(control, term, beat)
    made.run(120)
    return made


def test_each_queue_is_measured_twice_a_minute(
    app: IdleApp, monkeypatch: pytest.MonkeyPatch
) -> None:
    app.count(monkeypatch)
    app.run(60)
    assert TASKS <= app.requests["depth"] <= 2 * TASKS
    assert 0 < app.requests["declare"] <= 20
    assert app.requests["fleet"] == 1


@pytest.mark.parametrize("task", ["t00", "t30", "t59"])
def test_a_dead_letter_that_no_worker_reports_raises_an_alert_within_a_minute(
    app: IdleApp, task: str
) -> None:
    dead = f"shop.tasks.{task}.dead"
    stores.enqueue(app.control, [stores.outgoing("letter", dead)])
    app.run(60)
    assert dead in {alert.object for alert in app.control.store.alerts.list()}
