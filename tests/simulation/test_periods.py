"""Drawn histories of backfills, sends, failures and retention on a pipeline with `after`."""

import importlib
import random
import sys
from collections import Counter
from contextlib import suppress
from datetime import timedelta

import pytest
from freezegun import freeze_time

from flowctl import LocalFlow
from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.cluster.retention import Age
from flowctl.services.calls import backfills, rebuilds
from flowctl.services.records import retention
from tests.support.nightly import Pipeline, day

DAYS = 14
"""The past days at the start; further ones become due during a history."""
DAILY = "sales/daily"


class History:
    """A user who acts at random; `repeats` counts how often each day may run again."""

    def __init__(self, local: LocalFlow, files: Pipeline, sales, seed: int) -> None:
        self.local, self.files, self.sales = local, files, sales
        self.control = local._control
        self.random = random.Random(seed)
        self.repeats = Counter[str]()

    def step(self) -> None:
        actions = [self.backfill] * 3 + [self.toggle_file] * 3 + [self.change] * 2
        action = self.random.choice([*actions, self.send, self.wait, self.expire])
        with suppress(InvalidInput, NotFound, Refused):
            action()
        self.local.advance("1s")

    def backfill(self) -> None:
        first = self.random.randrange(DAYS)
        last = self.random.randrange(first, DAYS)
        plan = backfills.plan(
            self.control,
            DAILY,
            str(day(first)),
            str(day(last)),
            at_once=self.random.randint(1, 3),
            again=self.random.random() < 0.5,
            from_step=self.random.choice(["", "", "", "clean", "publish"]),
        )
        rebuilds.submit(self.control, rebuilds.prepare(self.control, plan))
        self.repeats.update(plan.labels if plan.again else ())

    def toggle_file(self) -> None:
        number = self.random.randrange(DAYS)
        name = self.random.choice(["fixed", f"late-{day(number)}", f"broken-{day(number)}"])
        file = self.files.folder / name
        file.unlink() if file.exists() else file.touch()

    def change(self) -> None:
        backfills.change(self.control, DAILY, self.random.choice(["pause", "resume", "cancel"]))

    def send(self) -> None:
        self.sales.daily.send(day(self.random.randrange(DAYS)))

    def wait(self) -> None:
        self.local.advance(timedelta(hours=self.random.choice([1, 7])))

    def expire(self) -> None:
        retention.collect(self.control, [Age(kind="calls", seconds=0.5)])

    def repair(self) -> None:
        """Remove all obstacles, and backfill the whole range until nothing is open."""
        for file in [*self.files.folder.glob("late-*"), *self.files.folder.glob("broken-*")]:
            file.unlink()
        with suppress(NotFound):
            backfills.change(self.control, DAILY, "resume")
        self.local.advance("1h")
        self.local.failures()
        self.local.backfill(DAILY, day(0), day(DAYS - 1))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_one_backfill_completes_any_history_and_no_day_runs_unasked(seed, tmp_path, monkeypatch):
    files = Pipeline(tmp_path)
    monkeypatch.syspath_prepend(files.project)
    for name in ("night_sales", "night_forecast"):
        monkeypatch.setitem(sys.modules, name, None)  # removes the module after the test
        del sys.modules[name]
    sales, forecast = map(importlib.import_module, ("night_sales", "night_forecast"))

    with freeze_time(f"{day(DAYS)} 12:00", ignore=["_pytest"]), LocalFlow() as local:
        local.load(forecast.app)
        local.load(sales.app)
        history = History(local, files, sales, seed)
        for _ in range(25):
            history.step()
        history.repair()

        for task in (sales.daily, sales.weekly, forecast.train):
            states = local.periods(task, day(0), day(DAYS - 1))
            assert {state.state for state in states} == {"good"}, task
        assert local._control.store.backfills.find() == []

        totals = [sales.daily.call(day(number)) for number in range(DAYS)]
        assert [files.report(day(0)), files.report(day(7))] == [sum(totals[:7]), sum(totals[7:])]
        published = files.ran("publish")
        assert all(count <= 1 + history.repeats[label] for label, count in published.items())
        assert files.ran("train") <= published
