"""A full queue stops only the tasks that send to it, and its limit can be changed."""

from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import pytest

from flowctl import Flow
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CODE = """
from flowctl import App, Context, Composition
app = App("narrow", concurrency=2)

@app.task(queue={"max_length": 10})
def price(path: str) -> None:
    with open(path, "a") as ledger: ledger.write("x")

@app.task
def mapping(path: str) -> Composition[list[None]]: return price.map([path] * 5)

@app.task
def sending(path: str) -> None:
    for _ in range(5): price.send(path)

@app.task(batch={"size": 4, "wait": "10ms"}, context=True)
def batched(calls: list[Context], paths: list[str]) -> None:
    for path, call in list(zip(paths, calls)) * 5: price.options(parent=call).send(path)

@app.task(priority="high")
def urgent(path: str) -> None:
    for _ in range(5): price.send(path)

@app.task(limit={"concurrency": 2})
def limited(path: str) -> None:
    for _ in range(100): price.send(path)

@app.task
def mail(n: int) -> int: return n
"""
ORDERS = 120


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    project = tmp_path_factory.mktemp("project")
    (project / "narrow.py").write_text(CODE)
    made = start_cluster(request, request.param)
    with chdir(project):
        made.flowctl("apply", "narrow:app", "-y", "--wait")
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("narrow", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


@pytest.mark.parametrize("sender", ["mapping", "sending", "batched", "urgent"])
def test_other_tasks_continue_and_every_output_arrives_once(
    cluster: Cluster, flow: Flow, tmp_path: Path, sender: str
) -> None:
    ledger = tmp_path / "ledger"
    ledger.touch()
    cluster.flowctl("pause", "tasks.price", "--wait")
    getattr(flow.tasks, sender).send_many([str(ledger)] * ORDERS)
    until(lambda: "is full" in cluster.flowctl("ls", "queues"), "the queue is full")
    assert [flow.tasks.mail(n, timeout=TIMEOUT) for n in range(20)] == list(range(20))
    cluster.flowctl("resume", "tasks.price")
    until(lambda: ledger.stat().st_size >= 5 * ORDERS, "all items are priced")
    for queue in (sender, "price"):
        cluster.flowctl("wait", "queue", f"tasks.{queue}", "--for", "empty", "--timeout", "180s")
    assert ledger.stat().st_size == 5 * ORDERS


def test_a_sender_with_a_limit_stops_until_max_length_is_raised(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    ledger = tmp_path / "ledger"
    ledger.touch()
    senders = 25
    cluster.flowctl("pause", "tasks.price", "--wait")
    for _ in range(senders):
        flow.tasks.limited.send(str(ledger))
    with cluster.control() as control:

        def has_waited() -> bool:
            reports = [worker.call_report for worker in control.store.fleet.workers("narrow")]
            return any(report and report.queue_waits for report in reports)

        def count_ended() -> int:
            ended = CallFilter(socket="tasks.limited", status=(CallStatus.FINISHED,))
            return control.store.traffic.calls.count(ended)

        until(has_waited, "outputs have waited for some seconds")
        assert count_ended() < senders
        (tmp_path / "narrow.py").write_text(CODE.replace('length": 10', 'length": 5000'))
        with chdir(tmp_path):
            cluster.flowctl("apply", "narrow:app", "-y")
        until(lambda: count_ended() == senders, "the queue has room for all")
    cluster.flowctl("resume", "tasks.price")
    cluster.flowctl("wait", "queue", "tasks.price", "--for", "empty", "--timeout", "180s")
    until(lambda: ledger.stat().st_size >= 100 * senders, "all items are priced")
    assert ledger.stat().st_size == 100 * senders
