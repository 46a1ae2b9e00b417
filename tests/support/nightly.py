"""A pipeline of days, weeks, months and a second app, whose functions write a ledger.

Morocco changes its clocks twice within six weeks, at 02:00 and 03:00: on 2025-02-23 and 2025-04-06.
"""

from collections import Counter
from datetime import date, timedelta
from pathlib import Path

from tests.support.projects import write

ZONE = "Africa/Casablanca"
FIRST = date(2025, 2, 3)
"""A Monday."""

_COMMON = """
import sys, time
from datetime import date
from pathlib import Path

from flowctl import App, Composition, Fail, Retry, parallel

FOLDER, ZONE = Path({folder!r}), {zone!r}
SETTINGS = dict(python=sys.executable, source=dict(dependencies="none"), concurrency=2)

def note(task, period):
    with open(FOLDER / "ledger", "a") as ledger:
        ledger.write(f"{{task}} {{period}}\\n")
"""
_SALES = """
app = App("sales", **SETTINGS)

@app.task(period="day", cron="30 2 * * *", timezone=ZONE, ready_by="07:00")
def daily(day: date) -> Composition[int]:
    note("daily", day)
    if (FOLDER / "shortened").exists():
        return clean.s(day, "a")
    files = arrived.s(day).options(deadline="6h")
    return files | parallel([clean.s(day, shop) for shop in "ab"]).then(publish, day=day)

@app.task
def arrived(day: date) -> None:
    if (FOLDER / f"late-{day}").exists():
        raise Retry("no file of munich", after="30m")
    note("arrived", day)

@app.task
def clean(day: date, shop: str) -> int:
    if (FOLDER / f"broken-{day}").exists():
        raise Fail("a row has no amount")
    note(f"clean-{shop}", day)
    return 10 if (FOLDER / "fixed").exists() else 1

@app.task
def publish(rows: list[int], day: date) -> int:
    note("publish", day)
    return sum(rows)

@app.task(period="week", timezone=ZONE, after=daily)
def weekly(monday: date, totals: list[int]) -> int:
    note("weekly", monday)
    (FOLDER / f"report-{monday}").write_text(str(sum(totals)))
    return sum(totals)
"""
_FORECAST = """
app = App("forecast", **SETTINGS)

@app.task(period="day", timezone=ZONE, after="sales/daily")
def train(day: date, total: int) -> int:
    note("train", day)
    return total

@app.task(period="month", timezone=ZONE, after="sales/weekly")
def review(month: date, totals: list[int]) -> list[int]:
    note("review", month)
    return totals
"""


class Pipeline:
    """The files of both apps in `project`; files in `folder` make days late or broken."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        common = _COMMON.format(folder=str(folder), zone=ZONE)
        files = {"night_sales.py": common + _SALES, "night_forecast.py": common + _FORECAST}
        self.project = write(folder / "project", files)
        self.clear()

    def clear(self) -> None:
        """Empty the ledger."""
        (self.folder / "ledger").write_text("")

    def ran(self, task: str) -> Counter[str]:
        """Return how often a task has run for each period."""
        entries = (line.split() for line in (self.folder / "ledger").read_text().splitlines())
        return Counter(period for name, period in entries if name == task)

    def report(self, monday: date) -> int:
        """Return the total that the last run of a week has written."""
        return int((self.folder / f"report-{monday}").read_text())


def day(number: int) -> date:
    """Return a day, counted from `FIRST`."""
    return FIRST + timedelta(days=number)


def once(*numbers: int) -> Counter[str]:
    """Return the ledger of a task that has run once for each of these days."""
    return Counter(str(day(number)) for number in numbers)
