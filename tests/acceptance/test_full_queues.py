"""A full queue stops only the tasks that send to it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import pytest

from flowctl import Flow
from tests.cluster import Cluster, until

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

@app.task
def mail(n: int) -> int: return n
"""
ORDERS = 120


@pytest.fixture(scope="module", params=["embedded", "servers"])
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    state = broker = ""
    if request.param == "servers":
        state = request.getfixturevalue("postgres_module_url")
        broker = request.getfixturevalue("shared_rabbit").url
    project = tmp_path_factory.mktemp("project")
    (project / "narrow.py").write_text(CODE)
    made = Cluster(tmp_path_factory.mktemp("narrow"), state=state, broker=broker)
    try:
        with chdir(project):
            made.start().flowctl("apply", "narrow:app", "-y", "--wait")
        yield made
    finally:
        made.stop()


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
    until(lambda: "is full" in cluster.flowctl("ls", "queues"), "the queue is full", timeout=60)
    assert [flow.tasks.mail(n, timeout=20) for n in range(20)] == list(range(20))
    cluster.flowctl("resume", "tasks.price")
    until(lambda: ledger.stat().st_size >= 5 * ORDERS, "all items are priced")
    for queue in (sender, "price"):
        cluster.flowctl("wait", "queue", f"tasks.{queue}", "--for", "empty", "--timeout", "60s")
    assert ledger.stat().st_size == 5 * ORDERS
