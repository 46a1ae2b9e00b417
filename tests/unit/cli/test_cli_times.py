"""Times as they are printed, read back by options: in any zone, also while clocks are changed."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from flowctl.base.text.formatting import clock_time, time_of_day
from flowctl.errors import InvalidInput
from flowctl.model.networks.flow import schedule_text
from flowctl.model.networks.schedule import Schedule
from flowctl.recipe.syntax.times import moment

NOW = datetime(2026, 11, 5, 12, 30, tzinfo=UTC)
ZONES = ("UTC", "America/New_York", "Europe/Berlin", "Asia/Kolkata", "Australia/Lord_Howe")


@pytest.fixture(params=ZONES)
def zone(request: pytest.FixtureRequest) -> Iterator[str]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", request.param)
        time.tzset()
        yield request.param
    time.tzset()


MOMENTS = st.timedeltas(timedelta(0), timedelta(days=700)).map(lambda age: NOW - age)
AROUND_CHANGES = st.builds(
    lambda change, minutes: change + timedelta(minutes=minutes, microseconds=123_456),
    st.sampled_from([
        datetime(2026, 11, 1, 6, tzinfo=UTC), datetime(2026, 3, 8, 7, tzinfo=UTC),  # New York
        datetime(2026, 10, 25, 1, tzinfo=UTC), datetime(2026, 3, 29, 1, tzinfo=UTC),  # Berlin
        datetime(2026, 4, 4, 15, tzinfo=UTC), datetime(2026, 10, 3, 15, 30, tzinfo=UTC),  # Lord Howe
    ]),
    st.integers(-90, 90),
)  # fmt: skip


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(at=MOMENTS | AROUND_CHANGES)
def test_printed_time_can_be_used_to_find_its_record(zone: str, at: datetime) -> None:
    for shown, unit in (
        (clock_time(at), timedelta(milliseconds=1)),
        (clock_time(at, "seconds"), timedelta(seconds=1)),
        (f"{clock_time(at)} (3s ago)", timedelta(milliseconds=1)),
        (clock_time(at).replace(" ", "T"), timedelta(milliseconds=1)),
    ):
        begin, end = moment(shown, NOW), moment(shown, NOW, is_end=True)
        assert begin is not None
        assert end is not None
        assert begin <= at <= end < begin + unit, shown


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(age=st.timedeltas(timedelta(0), timedelta(days=300)))
def test_short_times_mean_the_latest(zone: str, age: timedelta) -> None:
    shown = time_of_day(NOW - age, NOW)
    begin, end = moment(shown, NOW), moment(shown, NOW, is_end=True)
    assert begin is not None
    assert end is not None
    assert begin <= NOW - age <= end, shown


def test_local_time_is_wall_clock_time(zone: str) -> None:
    shown = {
        "UTC": "12:30:00", "America/New_York": "07:30:00", "Europe/Berlin": "13:30:00",
        "Asia/Kolkata": "18:00:00", "Australia/Lord_Howe": "23:30:00",
    }  # fmt: skip
    assert clock_time(NOW) == f"2026-11-05 {shown[zone]}.000"


def test_other_zones_can_be_named(zone: str) -> None:
    for text in ("2026-11-05T12:30:00Z", "2026-11-05 12:30 UTC", "2026-11-05 14:30+02:00"):
        assert moment(text, NOW) == NOW
    assert moment("10m ago", NOW) == NOW - timedelta(minutes=10)
    with pytest.raises(InvalidInput, match='invalid time "14:99"'):
        moment("14:99", NOW)


def test_the_zone_of_a_cron_schedule_is_shown() -> None:
    assert schedule_text(Schedule(cron="30 2 * * *")) == "cron 30 2 * * * UTC"
    berlin = Schedule(cron="30 2 * * *", timezone="Europe/Berlin")
    assert schedule_text(berlin) == "cron 30 2 * * * Europe/Berlin"
