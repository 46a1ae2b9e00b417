"""Open screens read no more at a high rate of calls than at a low one, and show the same rates."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from flowctl.features.monitoring.services import (
    flow_graphs,
    overview,
    recent_paces,
    result_values,
    status,
)
from flowctl.features.monitoring.services.task_loads import TaskMeter
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.charts import Traffic, bucket_of
from flowctl.model.cluster.reports import Sample
from flowctl.model.states import CallStatus
from flowctl.services.queues import queues
from flowctl.services.runs import activity
from flowctl.state.calls import recent_failures
from tests.support.database_work import work_of
from tests.support.stores import NOON, apply, finished_commit, shop

PLUG = "parse.rows-store.save"
FAILED = {"status": CallStatus.FAILED, "failure": Failure(type="ValueError", message="broken")}
SCREENS = {
    "overview": overview.read,
    "status": status.read,
    "tasks": lambda control: TaskMeter().measure(control),
    "charts of values": lambda control: result_values.charts(control, "processor", "store"),
    "latest calls": lambda control: activity.latest(control, activity.Subject("shop", ("store",))),
}


@pytest.fixture
def control(control, monkeypatch):
    monkeypatch.setattr(recent_paces, "MOST_READ", 100)
    monkeypatch.setattr(result_values, "_CALLS", 10)
    monkeypatch.setattr(recent_failures, "MOST_READ", 10)
    monkeypatch.setattr(status, "MOST_COUNTED", 15)
    apply(control.store, shop())
    whole = control.store.flows.topology("shop")
    control.broker.declare(queues.specs_of(whole.sockets, whole.plugs))
    return replace(control, clock=SimpleNamespace(now=lambda: NOON, monotonic=lambda: 0.0))


def run(control, rate, name="c", per_commit=1000, **fields):
    """Record calls at a rate for the last 20 seconds."""
    times = [NOON - timedelta(seconds=number / rate) for number in reversed(range(20 * rate))]
    fields |= {"socket": "store.save", "plug": PLUG, "result": None}
    commits = [
        finished_commit(f"{name}{number}", received_at=at, finished_at=at, **fields)
        for number, at in enumerate(times)
    ]
    for first in range(0, len(commits), per_commit):
        control.store.traffic.recorder.commit(commits[first : first + per_commit])


def sample(control, queue, seconds_ago, traffic):
    at = NOON - timedelta(seconds=seconds_ago)
    fields = {"kind": "queue", "object": queue, "metric": "traffic", "value": traffic.taken}
    control.store.scheduling.sample([Sample(at=at, traffic=traffic, **fields)])


def measure(control):
    return flow_graphs.measure(control, control.store.flows.topology("shop")).overlay


@pytest.mark.slow
def test_screens_read_no_more_at_a_higher_rate(control):
    def work():
        return {
            name: work_of(control.store, lambda read=read: read(control))
            for name, read in SCREENS.items()
        }

    run(control, 12, per_commit=1)
    run(control, 1, "failed", **FAILED)
    low = work()
    run(control, 50, "more", per_commit=4)
    run(control, 10, "more failed", **FAILED)
    grown = {name: (low[name], steps) for name, steps in work().items() if steps > 1.1 * low[name]}
    assert grown == {}


def test_a_flood_of_failures_hides_no_other_failing_task(control):
    early = finished_commit("early", finished_at=NOON - timedelta(seconds=50), **FAILED)
    control.store.traffic.recorder.commit([early])
    run(control, 1, **FAILED)
    for kind, name, failed in (
        ("queue", "shop.parse.rows", 1), ("queue", "shop.store.save", 20), ("network", "shop", 21),
    ):  # fmt: skip
        traffic = Traffic(5.0, failed, failed=failed, attempts=failed, failed_attempts=failed)
        fields = {"kind": kind, "object": name, "metric": "traffic", "value": failed}
        control.store.scheduling.sample([Sample(at=NOON, traffic=traffic, **fields)])
    notes = [note.partition(" failed in")[0] for note in status.read(control).notes]
    assert {"1 call of shop/parse.rows", "20 calls of shop/store"} <= set(notes)


def test_status_says_when_it_has_not_counted_all_failures(control, monkeypatch):
    run(control, 1, **FAILED)
    summary = status.read(control)
    assert (summary.failed, summary.has_more_failed) == (15, True)
    monkeypatch.setattr(status, "MOST_COUNTED", 20)
    summary = status.read(control)
    assert (summary.failed, summary.has_more_failed) == (20, False)


def test_without_samples_the_rate_is_estimated_from_the_newest_calls(control):
    run(control, 50)
    overlay = measure(control)
    assert overlay.plugs[PLUG].out_rate == pytest.approx(50, rel=0.02)
    assert overlay.sockets["store.save"].seconds == pytest.approx(0.25, rel=0.01)


def test_samples_give_the_rates_also_of_a_rare_task_beside_a_busy_one(control):
    run(control, 10)
    busy = Traffic(seconds=5, taken=5000, failed=50, durations={bucket_of(0.002): 5000})
    for seconds_ago in (3, 8, 13, 18, 23):
        sample(control, f"shop.{PLUG}", seconds_ago, busy)
    sample(control, "shop.parse.rows", 18, Traffic(5, taken=2, durations={bucket_of(3.0): 2}))
    overlay = measure(control)
    task = overlay.sockets["store.save"]
    assert (overlay.plugs[PLUG].out_rate, task.rate, task.failures) == (1000, 1000, 200)
    assert task.seconds == pytest.approx(0.002, rel=0.02)
    rare = overlay.sockets["parse.rows"]
    assert (rare.rate, rare.seconds) == pytest.approx((0.1, 3.0), rel=0.02)


def test_the_rate_falls_when_no_further_samples_come(control):
    run(control, 10)
    busy = Traffic(seconds=5, taken=5000, durations={bucket_of(0.002): 5000})
    for seconds_ago in (12.5, 17.5, 22.5):
        sample(control, f"shop.{PLUG}", seconds_ago, busy)
    assert measure(control).plugs[PLUG].out_rate == 7500 / 20
