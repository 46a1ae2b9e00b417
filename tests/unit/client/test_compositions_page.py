"""The order flow of docs/guides/compositions.md, and the examples of that page."""

import doctest
import importlib
import re
import sys
from pathlib import Path

import pytest

from flowctl import LocalFlow

PAGE = Path(__file__).parents[3] / "docs" / "guides" / "compositions.md"
BLOCK = re.compile(r"^```(python|pycon)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


@pytest.fixture
def orders(tmp_path, monkeypatch):
    (source,) = (text for kind, text in BLOCK.findall(PAGE.read_text()) if kind == "python")
    (tmp_path / "orders.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("orders")
    del sys.modules["orders"]


def test_the_examples_run(orders):
    text = "\n".join(text for kind, text in BLOCK.findall(PAGE.read_text()) if kind == "pycon")
    test = doctest.DocTestParser().get_doctest(text, {}, PAGE.name, str(PAGE), 0)
    failed, attempted = doctest.DocTestRunner(verbose=False).run(test)
    assert (failed, attempted > 5) == (0, True)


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
