"""A message that a live worker may hold, or that waits somewhere, does not count as stranded."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.features.monitoring.jobs.stranded import EVERY, StrandedMeter
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.cluster.fleet import CallReport
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.limits import Batch, Rate
from flowctl.model.states import AgentStatus, CallStatus, WorkerStatus
from flowctl.services.control import Control, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from tests.support import stores
from tests.support.cluster import until
from tests.support.scheduler_fixtures import HandClock, clock, declare

__all__ = ["clock", "declare"]

HELD, FILLED = "shop.parse.rows", "shop.parse.filled"
"""A queue with one unacknowledged message, and a queue with one ready message."""
MESSAGES, CALLS = {"stranded_messages": 1}, {"stranded_calls": 1}


@pytest.fixture(scope="module", autouse=True)
def _messages(rabbit_url: str, management_url: str) -> Iterator[None]:
    with closing(open_broker(rabbit_url, name="test")) as broker:
        broker.declare([QueueSpec(name=HELD), QueueSpec(name=FILLED)])
        broker.publish([stores.outgoing("one", HELD), stores.outgoing("two", FILLED)])
        broker.consume([HELD], prefetch=1, on_delivery=lambda _: None)
        api = RabbitAccounts(rabbit_url, management_url)
        until(lambda: api.unacknowledged() == {HELD: 1}, "the API reports the delivery")
        yield


@pytest.fixture
def control(
    tmp_path: Path,
    clock: HandClock,
    rabbit_url: str,
    management_url: str,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Control]:
    monkeypatch.setenv("FLOWCTL_MANAGEMENT", management_url)
    monkeypatch.setattr("flowctl.features.monitoring.jobs.stranded.THOROUGH", 60.0)
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": rabbit_url})
    settings.paths.make()
    with open_control(settings, name="test", clock=clock) as opened:
        stores.migrate(opened.store)
        yield opened


class Site:
    """A processor with one worker, whose reports and records the test writes."""

    def __init__(self, control: Control, declare: Callable[..., None]) -> None:
        self.control, self._declare = control, declare
        self._meter = StrandedMeter(control)
        self.declare()
        stores.beat(control.store, "host")
        step = Create(
            network="shop", processor="parse", agent="host", deployment="d1", concurrency=1
        )
        assert control.store.fleet.place([step], term=None) == []
        self.report()

    def declare(self, **socket: Any) -> None:
        rows = SocketSpec(name="rows", task="rows", **socket)
        self._declare(parse={"sockets": (SocketSpec(name="filled", task="filled"), rows)})

    def report(self, **changes: Any) -> None:
        values = {"busy": 0, "reason": "", "status": WorkerStatus.RUNNING} | changes
        self.control.store.fleet.beat_worker(
            WorkerBeat(
                name="w1", network="shop", processor="parse", deployment="d1", agent="host", pid=7,
                executors=1, restarts=0, cpu_percent=0.0, memory=0, commit="", **values,
            )
        )  # fmt: skip

    def interrupt(self, socket: str = "parse.rows") -> None:
        call = stores.call("one", socket=socket, status=CallStatus.RECEIVED, finished_at=None)
        self.control.store.traffic.recorder.begin([call])

    def after(self, searches: int = 3) -> dict[str, float]:
        """Return what has a reading after so many searches, by metric."""
        for _ in range(searches):
            self.control.clock.pass_(EVERY)
            snapshot = SnapshotReader(self.control, FlowCache(self.control)).current()
            readings = self._meter.read(snapshot, has_management=True)
        return {subject[3]: count for subject, (count, _) in readings.items() if count}


@pytest.fixture
def site(control: Control, declare: Callable[..., None]) -> Site:
    return Site(control, declare)


@pytest.mark.parametrize("status", [WorkerStatus.RUNNING, WorkerStatus.PAUSED])
def test_a_message_counts_after_its_workers_have_rested_for_a_minute(
    site: Site, status: WorkerStatus
) -> None:
    site.report(status=status)
    assert site.after(2) == {}
    assert site.after(1) == MESSAGES


def test_the_message_of_a_finished_call_is_not_reported_as_a_call(site: Site) -> None:
    site.control.store.traffic.recorder.commit([stores.finished_commit("one")])
    assert site.after() == MESSAGES


@pytest.mark.parametrize(
    "report",
    [{"busy": 1}, {"reason": "a queue is full"}, {"status": WorkerStatus.UNREACHABLE}],
)
def test_a_worker_that_is_not_free_may_hold_a_message(site: Site, report: dict[str, Any]) -> None:
    site.report(**report)
    assert site.after(10) == {}


def test_a_worker_that_ends_calls_between_the_searches_may_hold_a_message(site: Site) -> None:
    for ended in range(10):
        site.report(call_report=CallReport(ended=ended))
        assert site.after(1) == {}


@pytest.mark.parametrize(
    "socket", [{"batch": Batch(size=10, wait=300.0)}, {"rate": Rate(calls=1, per=300.0)}]
)
def test_a_message_may_wait_for_its_batch_or_rate(site: Site, socket: dict[str, Any]) -> None:
    site.declare(**socket)
    assert site.after(12) == {}
    assert site.after(1) == MESSAGES


def test_an_interrupted_call_counts_after_a_minute_beside_running_calls(site: Site) -> None:
    site.report(busy=1)
    site.interrupt()
    assert site.after(2) == {}
    assert site.after(1) == CALLS

    site.control.store.traffic.owners.lease("w1", ["one"], 3600.0)
    assert site.after(1) == {}


def test_an_interrupted_call_replaces_the_report_of_its_message(site: Site) -> None:
    site.interrupt()
    assert site.after() == CALLS


@pytest.mark.parametrize("place", ["queue", "timer", "held", "silent host"])
def test_an_interrupted_call_may_wait_elsewhere(site: Site, place: str) -> None:
    store = site.control.store
    site.report(busy=1)
    site.interrupt("parse.filled" if place == "queue" else "parse.rows")
    if place == "timer":
        store.timers.add([stores.outgoing("one", HELD, delay=3600.0)])
    elif place == "held":
        held = HeldCall(
            message=stores.message("one"), socket=HELD, queue=HELD, reason=HoldReason.LIMIT,
            since=site.control.clock.now(),
        )  # fmt: skip
        stores.hold(store, [held])
    elif place == "silent host":
        store.fleet.mark_agents(["host"], AgentStatus.LOST, term=None)

    assert site.after(10) == {}
