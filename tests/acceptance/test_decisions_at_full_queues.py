"""A decision takes effect although a task beside or behind its approval has a full queue."""

from contextlib import chdir

import pytest

from flowctl import CallFailed, Flow
from flowctl.errors import PublishFailed
from tests.support.cluster import until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CODE = """
from flowctl import App, Composition, parallel
app = App("orders", concurrency=1)
review = app.approval("review", int)

@app.task(queue={"max_length": 1}, processor="store")
def pack(number: int) -> int: return number

@app.task
def note(number: int) -> int: return number

@app.task
def beside(number: int) -> Composition: return parallel(pack.s(number), review.s(number) | note)

@app.task
def behind(number: int) -> Composition: return review.s(number) | pack
"""


def worker_pids(cluster):
    with cluster.control() as control:
        return {worker.pid for worker in cluster.workers(control)}


@pytest.fixture(scope="module", params=BACKENDS)
def flow(request, tmp_path_factory):
    """The app, with a queue of `pack` that stays full."""
    cluster = start_cluster(request, request.param)
    folder = tmp_path_factory.mktemp("orders")
    (folder / "orders.py").write_text(CODE)
    with chdir(folder):
        cluster.flowctl("apply", "orders:app", "-y", "--wait")
    cluster.flowctl("-n", "orders", "pause", "store", "--wait")
    workers = worker_pids(cluster)
    with Flow("orders", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        with pytest.raises(PublishFailed, match="full"):  # noqa: PT012 - RabbitMQ accepts a few more
            for number in range(10):
                flow.store.pack.send(number)
        yield flow
    assert worker_pids(cluster) >= workers, "a crash also ends the wait"


def test_an_approval_ends_while_another_branch_waits_for_room(flow):
    flow.tasks.beside.send(7)
    (approval,) = until(flow.approvals.review.approvals, "the approval waits")
    approval.approve()
    assert approval.handle.result(30) == 7


def test_a_rejection_does_not_wait_for_the_steps_behind_approved_calls(flow):
    for number in range(30):
        flow.tasks.behind.send(number)
    pending = flow.approvals.review.approvals
    until(lambda: len(pending()) == 30, "the approvals wait")
    *earlier, last = pending()
    for approval in earlier:
        approval.approve()
        assert approval.handle.result(30) == approval.value
    last.reject()
    with pytest.raises(CallFailed, match="rejected"):
        last.handle.result(30)
