"""Tasks that share a processor have their own figures and verdicts."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from msgspec import structs

from flowctl.broker.base import Depth
from flowctl.features.graph.drawing import cards
from flowctl.features.monitoring.pages.task_loads import TaskTable
from flowctl.features.monitoring.rules.live import STALLED, ProcessorLive, with_state
from flowctl.features.monitoring.services import checks, flow_graphs, overview
from flowctl.features.monitoring.services.task_loads import TaskMeter, by_urgency
from flowctl.features.monitoring.views.alert_notifier import AlertNotifier
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.charts import Traffic
from flowctl.model.cluster.fleet import CallReport, LongCall
from flowctl.model.cluster.queue_ages import oldest_arrival
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.limits import Rate
from flowctl.model.states import CallStatus, Desired
from flowctl.services.cluster import socket_pauses
from tests.support import sample_applications, screen, stores
from tests.support.sample_applications import FAILING, HEAVY, UNUSED
from tests.support.stores import NOON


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
    assert reading.limit.reason.endswith("; sync_report takes the most time")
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


@pytest.mark.slow
@pytest.mark.parametrize("count", [40, 400])
def test_table_begins_with_the_tasks_that_cause_trouble(control, count: int) -> None:
    sample_applications.saas(control, count)
    table = TaskTable().read(control)
    assert len(table.rows) == count
    assert [row[:12] for row in table.rows[:2]] == [
        (HEAVY, "1.9/s", "0", "1s", "1s", "240", "45s", "95%", "?", "?", "0", "bottleneck"),
        (FAILING, "0.25/s", "5", "2ms", "2ms", "0", "-", "0%", "?", "?", "5", "failing"),
    ]
    assert table.items[table.names.index(UNUSED)]["verdict"] == "idle"


def test_a_task_whose_failures_were_retried_is_not_failing(control) -> None:
    sample_applications.orders(control)
    sample_applications.work(control, "orders", "tasks.report", 2, 0.01, fails=True)

    def report():
        (task,) = [task for task in TaskMeter().measure(control) if task.name == "tasks.report"]
        return task.verdict, task.failures

    assert report() == ("failing", 2)
    failed, _ = control.store.traffic.calls.page(CallFilter(socket="tasks.report"))
    control.store.traffic.retries.reopen([call.id for call in failed])
    assert report() == ("idle", 2)


def test_many_tasks_with_one_trouble_hide_none_with_another(control) -> None:
    sample_applications.saas(control)
    quiet = TaskMeter().measure(control)[-1]
    dead = [structs.replace(quiet, name=f"dead{number}", dead=9) for number in range(100)]
    held = structs.replace(quiet, name="held", waiting=3)
    assert by_urgency([quiet, *dead, held])[:2] == [dead[0], held]


@pytest.mark.parametrize(("seconds", "shown"), [(1200, "20m"), (7200, ">1h")])
def test_age_of_an_old_backlog(control, seconds: int, shown: str) -> None:
    sample_applications.orders(control)
    sample_applications.enqueue(control, "orders.tasks.report", 3, seconds_ago=seconds)
    first = TaskTable().read(control).rows[0]
    assert (first[0], first[5], first[6]) == ("tasks.report", "3", shown)


def test_oldest_message_of_a_queue_that_never_empties_is_among_the_last_arrivals() -> None:
    def sample(second: int, metric: str, value: int, traffic: Traffic | None = None) -> Sample:
        at = NOON + timedelta(seconds=second)
        return Sample(at=at, kind="queue", object="q", metric=metric, value=value, traffic=traffic)

    steady = [sample(second, "traffic", 10, Traffic(5.0, taken=10)) for second in range(5, 65, 5)]
    assert oldest_arrival([sample(0, "ready", 30), *steady]).at == NOON + timedelta(seconds=50)
    assert oldest_arrival([sample(0, "ready", 0), *steady]) is None


def test_finding_of_the_alert_about_failures_names_the_tasks(control) -> None:
    sample_applications.saas(control)
    ((finding, _),) = checks.recent_failures(control)
    assert finding.text.startswith(f"5 calls of saas/{FAILING} failed in the last minute")
    sample_applications.work(control, "saas", UNUSED, 2, 0.1, fails=True)
    ((finding, count),) = checks.recent_failures(control)
    assert (
        "saas/tasks failed in the last minute (send_payment: 5, cleanup_customer: 2)"
        in finding.text
    )
    assert (finding.processor, count) == ("tasks", 7)


def test_the_header_of_other_views_counts_a_failing_task_once(control) -> None:
    sample_applications.saas(control)
    view = SimpleNamespace(reading=SimpleNamespace(value=None))
    notifier = AlertNotifier(SimpleNamespace(view=view, call_later=lambda *_: None, repaint_bars=0))
    notifier._look("", control)
    findings = checks.run(checks.observe(control))
    assert sum(finding.failing_task == FAILING for finding in findings) == 2
    expected = sum(finding.is_failure for finding in findings) - 1
    assert notifier.problems() == overview.read(control).failures == expected


def test_the_table_shows_which_task_is_paused(control):
    sample_applications.orders(control)
    socket_pauses.write(control, "orders", "tasks.charge", Desired.PAUSED)
    paused = [task for task in TaskMeter().measure(control) if task.paused]
    assert [(task.name, task.verdict) for task in paused] == [("tasks.charge", "paused")]


def test_a_failure_is_recent_although_its_call_began_long_ago(control) -> None:
    stores.apply(control.store, stores.shop())
    now = control.clock.now()
    began = dict.fromkeys(("sent_at", "received_at", "started_at"), now - timedelta(hours=1))
    failure = Failure(type="ValueError", message="the bank is down")
    late = stores.finished_commit(
        "late", status=CallStatus.FAILED, failure=failure, finished_at=now, **began
    )
    control.store.traffic.recorder.commit([late])
    assert [count for _, count in checks.recent_failures(control)] == [1]


def test_the_rate_of_a_task_explains_its_backlog(control) -> None:
    sample_applications.orders(control)
    meter = meter_of(control, "orders")
    sockets = [
        structs.replace(socket, spec=structs.replace(socket.spec, rate=Rate(calls=2)))
        if socket.name == "tasks.report"
        else socket
        for socket in meter.topology.sockets
    ]
    topology = structs.replace(meter.topology, sockets=tuple(sockets))
    depths = {"orders.tasks.report": Depth(ready=500)}

    reading = replace(meter, topology=topology, depths=depths, paces=()).read()
    tasks = reading.overlay.sockets
    assert [name for name, task in tasks.items() if task.is_rate_limited] == ["tasks.report"]
    assert reading.limit.reason.startswith("its rate allows 2/s")
