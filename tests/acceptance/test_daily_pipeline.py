"""A pipeline of 90 days on real daemons: a backfill that is paused and killed, then a repair."""

import subprocess
import sys
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.nightly import ZONE, Pipeline, day, once
from tests.support.pages import ROOT
from tests.support.projects import write

RANGE = ("--from", str(day(0)), "--to", str(day(89)))
SPOILED = ("--from", str(day(16)), "--to", str(day(25)))
"""Ten days in two weeks, around a change of the clock."""


def test_ninety_days_run_once_and_ten_are_repaired_after_the_retention(
    request, tmp_path, monkeypatch
) -> None:
    cluster = start_cluster(request)
    request.addfinalizer((stack := ExitStack()).close)
    control = stack.enter_context(cluster.control())
    files = Pipeline(tmp_path)
    monkeypatch.chdir(files.project)
    cluster.flowctl("apply", "night_sales:app", "--wait")
    cluster.flowctl("apply", "night_forecast:app", "--wait")

    def backfill(*options: str) -> dict:
        return cluster.json("schedule", "backfill", "sales/daily", *options)

    def have_ended() -> bool:  # a command for each look would take the time of the daemons
        return not control.store.backfills.find()

    def days() -> int:
        return files.ran("daily").total()

    backfill(*RANGE, "--at-once", "1")
    until(lambda: days() >= 5, "five days")
    backfill("--pause")
    until(lambda: not any(one["open"] for one in backfill()["backfills"]), "the end of open runs")
    paused_at = days()

    # Tonight comes while the resumed backfill is under way.
    due = (datetime.now(ZoneInfo(ZONE)) + timedelta(seconds=3)).replace(microsecond=0)
    yesterday = str(due.date() - timedelta(days=1))
    cluster.flowctl("schedule", "set", "sales/daily", f"{due.second} {due.minute} {due.hour} * * *")
    until(lambda: datetime.now(UTC) > due - timedelta(seconds=1), "a second before the due time")
    assert days() == paused_at
    backfill("--resume")
    until(lambda: yesterday in files.ran("daily"), "tonight's run")
    assert datetime.now(UTC) - due < timedelta(seconds=3)
    assert days() < 90

    cluster.daemons["s1"].kill()
    backfill("--resume", "--at-once", "16")
    until(have_ended, "the end of the backfill")
    for task in ("daily", "clean-a", "clean-b", "publish", "train"):
        assert files.ran(task) == {**once(*range(90)), yesterday: 1}, task
    assert files.ran("weekly") == once(*range(0, 84, 7))

    files.clear()
    backfill("--from", str(day(3)), "--to", str(day(3)), "--again", "--from-step", "publish", "-y")
    until(have_ended, "the end of the repeated step")
    assert [files.ran(task) for task in ("clean-a", "publish", "weekly")] == [{}, once(3), once(0)]

    cluster.flowctl("gc", "--keep", "calls=1s", "-y")
    until(lambda: cluster.flowctl("gc", "-y") is not None and not _calls(cluster), "the retention")
    cluster.flowctl("gc", "--keep", "calls=", "-y")
    files.clear()
    (files.folder / "fixed").touch()

    refused = cluster.invoke("schedule", "backfill", "sales/daily", *SPOILED, "--again")
    assert "then weekly, 2 weeks (2025-02-17, 2025-02-24), with sales@" in refused.stderr
    assert backfill()["backfills"] == []

    # A cancellation includes the backfills of the dependent tasks.
    with cluster.daemons["s1"].down():
        backfill(*RANGE, "--again", "-y")
        assert len(backfill()["backfills"]) == 4
        backfill("--cancel")
        assert cluster.json("schedule", "backfill", "sales/weekly")["backfills"] == []
        backfill(*SPOILED, "--again", "-y")
    until(have_ended, "the end of the repair")

    assert files.ran("publish") == files.ran("train") == once(*range(16, 26))
    assert files.ran("weekly") == once(14, 21)
    assert [files.report(day(number)) for number in (7, 14, 21, 28)] == [14, 104, 104, 14]

    assert backfill()["backfills"] == []
    grid = cluster.json("periods", "sales/daily", *RANGE)
    assert [item["state"] for item in grid["items"]] == ["good"] * 90
    for width in (80, 200):
        drawn = cluster.invoke(
            "periods", "sales/daily", *RANGE, env=cluster.env | {"COLUMNS": str(width)}
        ).stdout
        assert max(map(len, drawn.splitlines())) <= width
        assert sum(row.count("✓") for row in drawn.splitlines() if row.startswith("daily")) == 90


def _calls(cluster) -> list:
    return cluster.json("ls", "calls")["items"]


@pytest.mark.slow("long")
def test_the_tests_of_the_example_pass() -> None:
    plugins = ("-p", "flowctl.pytest_plugin", "-p", "no:cacheprovider")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "--disable-plugin-autoload", *plugins],
        cwd=ROOT / "recipes" / "daily", text=True, capture_output=True, timeout=2 * TIMEOUT, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "3 passed" in done.stdout


WAITING = """
import sys
from datetime import date
from pathlib import Path

from flowctl import App, Composition, Retry

app = App("waiting", python=sys.executable, source=dict(dependencies="none"), concurrency=2)

@app.task(period="day", ready_by="1s", limit={{"concurrency": 2}})
def daily(day: date) -> Composition[str]:
    return load.s(day).options(deadline="1h")

@app.task
def load(day: date) -> str:
    if not Path({folder!r}, "arrived").exists():
        raise Retry("no file of munich", after=0.5)
    with Path({folder!r}, "ledger").open("a") as ledger:
        ledger.write(f"{{day}}\\n")
    return "x" * 2_000_000

@app.task
def ask(day: date) -> Composition[int]:
    return daily.s(day) | count

@app.task
def count(table: str) -> int:
    return len(table)

@app.task(period="day", after=daily)
def report(day: date, table: str) -> int:
    return len(table)
"""


def test_a_late_day_has_an_alert_until_it_is_good_and_a_step_waits_for_it(
    request, tmp_path, monkeypatch
) -> None:
    cluster = start_cluster(request, "servers", env={"FLOWCTL_TIME_SCALE": "0.1"})
    monkeypatch.chdir(write(tmp_path, {"waiting.py": WAITING.format(folder=str(tmp_path))}))
    cluster.flowctl("apply", "waiting:app", "--wait")
    late = datetime.now(UTC).date() - timedelta(days=2)

    def alerts() -> str:
        return str([one for one in cluster.json("alerts", "ls")["items"] if str(late) in str(one)])

    cluster.flowctl("send", "daily", f'"{late}"')
    until(lambda: "waits at load: no file of munich" in alerts(), "the alert with its reason")
    asking = cluster.flowctl("send", "ask", f'"{late}"').strip()
    until(lambda: f"is running for {late}" in cluster.flowctl("trace", asking), "the waiting step")

    (tmp_path / "arrived").touch()
    until(lambda: alerts() == "[]", "the end of the alert")
    cluster.flowctl("wait", "run", asking)
    assert cluster.json("result", asking) == 2_000_000
    assert cluster.json("call", "report", f'"{late}"') == 2_000_000
    assert (tmp_path / "ledger").read_text().split().count(str(late)) == 1
