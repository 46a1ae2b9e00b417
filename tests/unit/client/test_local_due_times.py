"""`context.due_at` has the time zone of its schedule in every call of the run."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from flowctl import App, Composition, Context, LocalFlow

BERLIN = ZoneInfo("Europe/Berlin")
app = App("nights")
clock = App("clock")
SEEN: dict[str, datetime] = {}


@app.task(context=True, cron="0 0 * * *", timezone="Europe/Berlin", retry={"max": 1})
def report(context: Context) -> Composition[None]:
    SEEN[f"attempt {context.attempt}"] = context.due_at
    if context.attempt == 1:
        raise ConnectionError

    note.send("sent")
    return note.s("step")


@app.task(context=True)
def note(context: Context, way: str | None = None) -> None:
    SEEN[way or "plug"] = context.due_at


app.plug(report, note)


@clock.task
def idle() -> None:
    """Lets the clock move before the schedule begins."""


@pytest.mark.slow
def test_the_day_before_begins_at_midnight_after_a_change_of_the_clock():
    year = datetime.now(UTC).year + 1
    sunday = datetime(year, 10, 31, tzinfo=BERLIN)
    sunday -= timedelta(days=(sunday.weekday() + 1) % 7)

    with LocalFlow() as flow:
        flow.load(clock)
        flow.advance(sunday + timedelta(hours=12))
        flow.load(app)
        flow.advance("13h")

    assert SEEN.keys() == {"attempt 1", "attempt 2", "sent", "step", "plug"}
    for due_at in SEEN.values():
        start = due_at - timedelta(days=1)
        assert (due_at.tzinfo, start) == (BERLIN, sunday)
        assert due_at.timestamp() - start.timestamp() == 25 * 3600
