"""Plugs between two apps work in a local flow that has loaded both."""

import importlib
import sys

import pytest

from flowctl import LocalFlow
from tests.support.projects import write

SOURCE = """
from flowctl import App

sales = App("sales")
forecast = App("forecast")

@sales.task
def total(amount: int) -> int:
    return 100 // amount

@sales.task
def archive(amount: int) -> int:
    return amount

@forecast.task
def train(amount: int) -> int:
    return amount + 1

@forecast.task
def report(failure: dict) -> str:
    return failure["type"]

forecast.plug("sales/tasks.total", train)
forecast.plug("sales/tasks.total", report, on="error")
forecast.plug(train, "sales/tasks.archive")
"""

pytestmark = pytest.mark.slow


@pytest.fixture
def apps(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(write(tmp_path, {"linked_apps.py": SOURCE}))
    yield importlib.import_module("linked_apps")
    del sys.modules["linked_apps"]


@pytest.mark.parametrize("order", [("sales", "forecast"), ("forecast", "sales")])
def test_results_and_failures_cross_in_both_directions(apps, order) -> None:
    with LocalFlow() as local:
        for name in order:
            local.load(getattr(apps, name))
        apps.total.send(5)
        apps.total.send(0)

        assert local.results(apps.archive) == [21]
        assert local.results(apps.report) == ["ZeroDivisionError"]


def test_an_app_that_has_run_gets_the_plugs_of_a_later_one(apps) -> None:
    with LocalFlow() as local:
        apps.total.send(5)
        local.load(apps.forecast)
        apps.total.send(10)

        assert local.results(apps.archive) == [11]


def test_an_isolated_app_has_no_plugs_of_other_apps(apps) -> None:
    with LocalFlow() as local:
        local.load(apps.sales, isolated=True)
        local.load(apps.forecast)

        assert apps.total.call(5) == 20
        assert local.results(apps.train) == []
