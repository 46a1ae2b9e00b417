"""The order flow of docs/guides/orders.md."""

import importlib
import re
import sys

import pytest

from flowctl import LocalFlow
from tests.support.pages import order_flow


@pytest.fixture
def orders(tmp_path, monkeypatch):
    (tmp_path / "orders.py").write_text(order_flow())
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("orders")
    del sys.modules["orders"]


def test_an_order_with_an_unknown_item_is_not_charged(orders):
    items = [orders.Item("tea", 2), orders.Item("pot", 1)]
    with LocalFlow() as local:
        orders.receive.send(orders.Order(1, "ann", items))
        local.advance("1m")
        assert [call.socket for call in local.failures()] == ["tasks.price"]
        assert local.results(orders.charge) == []


def test_a_webhook_with_a_new_field_and_no_items_is_charged(orders):
    with LocalFlow() as local:
        local.deliver(orders.receive, {"id": 1, "customer": "ann", "items": [], "note": "hi"})
        assert local.results(orders.charge) == ["ann: 0"]


def test_the_report_runs_each_night(orders):
    with LocalFlow() as local:
        local.load(orders.app)
        local.advance("1d")
        (report,) = local.results(orders.report)
        assert re.fullmatch(r"report of \d{4}-\d\d-\d\d", report)
