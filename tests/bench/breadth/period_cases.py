"""The features of tasks with a `period`."""

import logging
from collections.abc import Iterator
from datetime import date, timedelta
from functools import partial
from importlib import import_module
from typing import Any

from flowctl import LocalFlow
from tests.bench.breadth.sites import Row, Site, own_cost
from tests.support.cluster import until

DAYS = [date(2025, 1, 1) + timedelta(days=n) for n in range(200)]


def periods(site: Site) -> Iterator[Row]:
    """Calls and backfills of past periods, and the commands that show them."""
    yardstick = site.call
    nightly = import_module("nightly")
    site.apply("nightly:app")
    site.stack.callback(nightly.app.close)
    nightly.alone.call(date(2020, 1, 1))
    site.measure_idle()
    logging.getLogger("flowctl").setLevel(logging.ERROR)  # `_has_run` reads a cut list on purpose

    def backfill(task: str, first: object, last: object, awaited: date, *options: str) -> None:
        span = ("--from", str(first), "--to", str(last))
        site.flowctl("schedule", "backfill", f"nightly/{task}", *span, *options, "-y")
        until(partial(_has_run, nightly.app, awaited), "the backfill", timeout=300, pause=0.5)

    sent, filled = DAYS[:100], DAYS[100:]
    yield Row("call of a period", site.each(nightly.alone.call, sent), *yardstick)
    yield Row("call of a period that has run", site.each(nightly.alone.call, sent), *yardstick)

    days = partial(backfill, "alone", filled[0], filled[-1], filled[-1])
    yield Row("period of a backfill", site.cost(days, len(filled)), *yardstick)

    last = date(2024, 1, 10)
    hours = partial(backfill, "hourly", "2024-01-01T00:00", f"{last}T23:00", last, "--at-once=50")
    yield Row("period of a backfill with after, 50 at once", site.cost(hours, 250), *yardstick)

    for feature, line in {
        "periods, 240 hours": f"periods nightly/hourly --from 2024-01-01 --to {last}T23:00",
        "why of a period": f"why nightly/daily {last}",
        "preview of a backfill of 8,760 hours": "schedule backfill nightly/hourly --dry-run "
        "--from 2023-01-01T00:00 --to 2023-12-31T23:00",
    }.items():
        yield Row(feature, site.cost(partial(site.flowctl, *line.split())), *site.command)

    site.flowctl("delete", "app", "nightly", "-y")
    site.measure_idle()


def _has_run(app: Any, day: date) -> bool:
    return any(run.due == str(day) for run in app.list_runs(status="done", limit=5))


def local_periods(site: Site) -> Iterator[Row]:
    """A backfill in a test."""
    alone = import_module("nightly").alone
    bare = site.shop.bare

    with LocalFlow() as local:
        bare.call(0)
        alone.call(DAYS[0])
        theirs = own_cost(lambda: list(map(bare.call, range(100))))
        ours = own_cost(partial(local.backfill, alone, DAYS[1], DAYS[100]))
    yield Row("period of a local backfill", ours / 100, "a local call", theirs / 100)


CASES = (periods, local_periods)
