"""Which periods a period needs, and when it is late."""

from datetime import UTC, date, datetime
from zoneinfo import ZoneInfo

import pytest

from flowctl.model.networks.period_needs import overlapping, read_ready_by, ready_time
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import PeriodSize, Schedule

BERLIN = ZoneInfo("Europe/Berlin")


def period(size: str, day: str) -> Period:
    return Period.of_date(PeriodSize(size), date.fromisoformat(day), BERLIN)


@pytest.mark.parametrize(
    ("own", "day", "other", "zone", "first", "count"),
    [
        ("day", "2026-03-29", "hour", "UTC", "2026-03-28T23:00+00:00", 23),
        ("day", "2026-10-25", "hour", "Europe/Berlin", "2026-10-25T00:00+02:00", 25),
        ("day", "2026-10-25", "day", "Asia/Tokyo", "2026-10-25", 1),
        ("day", "2026-10-25", "month", "America/Lima", "2026-10", 1),
        ("week", "2026-10-19", "day", "America/Lima", "2026-10-19", 7),
        ("week", "2026-10-26", "month", "UTC", "2026-10", 2),
        ("month", "2028-02-01", "day", "UTC", "2028-02-01", 29),
        ("month", "2026-10-01", "week", "UTC", "2026-09-28", 5),
        ("hour", "2026-10-25", "day", "UTC", "2026-10-24", 1),
    ],
)
def test_a_period_needs_those_that_overlap_it(own, day, other, zone, first, count) -> None:
    needed = overlapping(period(own, day), PeriodSize(other), ZoneInfo(zone))
    assert (needed[0].label, len(needed)) == (first, count)


@pytest.mark.parametrize(
    ("size", "day", "ready_by", "expected"),
    [
        ("day", "2026-03-27", "07:00", "2026-03-28 06:00"),
        ("day", "2026-03-28", "07:00", "2026-03-29 05:00"),
        ("week", "2026-10-19", "7:30", "2026-10-26 06:30"),
        ("month", "2026-01-01", "2d", "2026-02-02 23:00"),
    ],
)
def test_ready_by_follows_the_local_clock(size, day, ready_by, expected) -> None:
    at = ready_time(Schedule(ready_by=ready_by), period(size, day))
    assert at == datetime.fromisoformat(expected).replace(tzinfo=UTC)


@pytest.mark.parametrize("text", ["7", "24:00", "07:60", "0s", "seven", "999999999999d", ""])
def test_other_texts_are_no_ready_by(text) -> None:
    assert read_ready_by(text) is None
