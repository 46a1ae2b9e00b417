"""Tasks that share a processor have their own figures and verdicts."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from flowctl.graph import cards
from flowctl.graph.live import STALLED, ProcessorLive, with_state
from flowctl.model.cluster.fleet import CallReport, LongCall
from flowctl.services.monitoring import flow_graphs
from tests import sample_applications, screen
from tests.sample_applications import HEAVY, UNUSED


@pytest.fixture
def control(tmp_path):
    """A control whose clock stands still."""
    with screen.home(tmp_path) as home:
        yield home.control


def meter_of(control, network):
    return flow_graphs.read_meter(control, control.store.flows.topology(network), {})


def test_bottleneck_names_the_task_and_spares_the_others(control) -> None:
    sample_applications.saas(control)
    reading = meter_of(control, "saas").read()
    tasks = reading.overlay.sockets
    assert [name for name, task in tasks.items() if task.limiting] == [HEAVY]
    assert reading.limit.reason.endswith(f"; {HEAVY} takes the most time")
    assert tasks[HEAVY].utilisation > 0.9
    assert tasks[UNUSED].utilisation == 0
    assert cards.state(tasks[UNUSED]).wordings == ("idle",)


def test_no_task_is_blamed_if_all_take_the_same_time(control) -> None:
    sample_applications.orders(control)
    for name in ("bill", "charge", "price", "receive", "report"):
        sample_applications.work(control, "orders", f"tasks.{name}", 200, 0.06)
    reading = meter_of(control, "orders").read()
    assert (reading.limit.processor, reading.limit.socket) == ("tasks", "")
    assert not any(task.limiting for task in reading.overlay.sockets.values())


def test_long_calls_count_before_they_end(control) -> None:
    sample_applications.orders(control)
    call = LongCall(id="c", socket="tasks.report", since=control.clock.now() - timedelta(hours=1))
    worker = SimpleNamespace(
        processor="tasks", executors=2, busy=2, call_report=CallReport(long_calls=(call,))
    )
    reading = replace(meter_of(control, "orders"), paces=(), workers=[worker]).read()
    report, price = (reading.overlay.sockets[name] for name in ("tasks.report", "tasks.price"))
    assert (cards.state(report).wordings[0], report.utilisation) == ("running", 1.0)
    assert (cards.state(price).wordings[0], price.utilisation) == ("idle", 0.0)
    assert reading.limit.socket == "tasks.report"


def test_stall_concerns_only_the_tasks_with_work() -> None:
    stalled = ProcessorLive(status=STALLED, running=2)
    assert with_state(ProcessorLive(status="running"), stalled).status == "running"
    assert with_state(ProcessorLive(status="running", waiting=3), stalled).status == STALLED
