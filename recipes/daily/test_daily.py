"""Nights, late files and repairs, on the simulated clock."""

from datetime import date, timedelta

import forecast
import lake
import pytest
import sales

MONDAY = date(2025, 10, 20)
WEEK = [MONDAY + timedelta(days=n) for n in range(7)]


@pytest.fixture(autouse=True)
def apps(local_flow, tmp_path, monkeypatch):
    monkeypatch.setenv("LAKE", str(tmp_path))
    local_flow.load(sales.app)
    local_flow.load(forecast.app)


def test_a_week_follows_its_days(local_flow):
    for day in WEEK:
        lake.deliver(day)
    local_flow.backfill(sales.daily, WEEK[0], WEEK[-1])

    tables = local_flow.results(sales.daily)
    assert local_flow.results(sales.weekly) == [sum(table.cents for table in tables)]
    assert len(local_flow.results(forecast.predict)) == 7


def test_a_day_waits_for_its_files(local_flow):
    lake.deliver(MONDAY, ("berlin", "hamburg"))
    sales.daily.send(MONDAY)
    [day] = local_flow.periods(sales.daily, MONDAY, MONDAY)
    assert day.reason == "waits at arrived: no file of munich"

    lake.deliver(MONDAY, ("munich",))
    local_flow.advance("5m")
    [day] = local_flow.periods(sales.daily, MONDAY, MONDAY)
    assert day.state == "good"


def test_a_repaired_day_repairs_its_week(local_flow):
    for day in WEEK:
        lake.deliver(day)
    local_flow.backfill(sales.daily, WEEK[0], WEEK[-1])

    with lake.file_of("in", MONDAY, "munich").open("a") as orders:
        orders.write("forgotten,500\n")
    local_flow.backfill(sales.daily, MONDAY, MONDAY, again=True, from_step=sales.clean)

    before, after = local_flow.results(sales.weekly)
    assert after == before + 500
