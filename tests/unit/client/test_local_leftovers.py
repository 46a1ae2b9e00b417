"""Retention leaves nothing of runs that have ended, in any table."""

import importlib
import sys
from decimal import Decimal

import pytest

from agentd.local import local_control
from flowctl import LocalFlow
from flowctl.model.ids import CallId
from flowctl.services.calls import cancellations
from flowctl.services.records import retention
from tests.apps.composing_app import SOURCE
from tests.simulation.histories import AdministeredBroker

GUARDED = """
@app.task
def note_end(outcome: object) -> None:
    pass


@app.task
def guarded(items: list[str]) -> Composition[object]:
    return price.map(items).catch(report).always(note_end)
"""
OF_RUNS = {"call", "result", "queued_call", "finished_count", "part_count", "dropped", "canvas"}
OF_RUNS |= {"canvas_node", "run_tag", "task_entry", "held_call"}


@pytest.fixture
def shop(tmp_path, monkeypatch):
    (tmp_path / "expiring_shop.py").write_text(SOURCE + GUARDED)
    monkeypatch.setenv("LEDGER", str(tmp_path / "ledger"))
    monkeypatch.setattr(local_control, "MemoryBroker", AdministeredBroker)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("expiring_shop")
    del sys.modules["expiring_shop"]


def filled_tables(flow):
    return {name for name, rows in flow._control.store.dump().items() if rows}


@pytest.mark.slow
def test_no_table_keeps_rows_of_expired_runs(shop):
    with LocalFlow() as flow:
        control = flow._control
        shop.size.call(b"")
        of_deployment = filled_tables(flow) - OF_RUNS - {"event"}
        orders = [shop.Order(1, ["tea", "cup"]), shop.Order(2, [])]
        shop.split.send(orders)
        shop.checkout.options(key="one").send(orders[0])
        shop.count_down.send(5)
        shop.guarded.send(["tea", "unknown", "cup"])
        waiting = [shop.review.s(Decimal(1)).then(shop.charge, 1).send() for _ in range(2)]
        flow.advance("1m")
        queued = shop.price.map(["tea", "cup"]).send()
        used = filled_tables(flow)
        cancellations.request(control, CallId(waiting[0].id))
        cancellations.request_run(control, waiting[1].id)
        cancellations.request_run(control, queued.id)
        flow.advance("91d")
        flow.failures()
        assert used | filled_tables(flow) >= OF_RUNS
        retention.collect(control, retention.ages(control), with_cancellations=True)
        assert filled_tables(flow) - of_deployment == set()
