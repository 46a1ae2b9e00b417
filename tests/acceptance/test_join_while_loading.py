"""A worker joins no values before it has loaded the code, which tells the required arguments."""

from contextlib import chdir

import pytest

from flowctl import Flow
from tests.support.cluster import until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CODE = """
import time
from flowctl import App
app = App("orders", calls_per_executor=10)
time.sleep(1)  # a slow import, during which the worker is already connected

@app.task
def order(number: int) -> dict: return {"number": number}

@app.task
def payment(number: int) -> dict: return {"number": number}

@app.task(join={"by": "number"}, processor="shipping")
def ship(order: dict, payment: dict) -> int: return order["number"] + payment["number"]

app.plug(order, ship, argument="order")
app.plug(payment, ship, argument="payment")
"""


@pytest.mark.parametrize("backend", BACKENDS)
def test_values_that_wait_for_a_starting_worker_are_joined(request, backend, tmp_path):
    cluster = start_cluster(request, backend)
    (tmp_path / "orders.py").write_text(CODE)
    with chdir(tmp_path):
        cluster.flowctl("apply", "orders:app", "-y", "--wait")
    cluster.flowctl("stop", "shipping", "--wait")
    with Flow("orders", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        handles = [flow.tasks.order.send(7), flow.tasks.payment.send(7)]
        for handle in handles:
            handle.result(60)
        cluster.flowctl("start", "shipping", "--wait")

        def outcomes():
            calls = (call for handle in handles for call in handle.trace())
            shipped = {call.status for call in calls if call.socket == "shipping.ship"}
            return shipped & {"finished", "failed"}

        assert until(outcomes, "the task has run") == {"finished"}
