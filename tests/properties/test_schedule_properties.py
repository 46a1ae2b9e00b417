"""A simulated year: every due time fires once, however often and when anybody looks."""

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.planning.schedule import next_due, times_to_fire

NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)
EXPRESSIONS = ["30 2 * * *", "0 */6 * * *", "15 3 * * 1", "0 0 1 * *", "45 1,2,3 * * 0"]
ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe"]


def all_dues(schedule, start, end):
    seen = []
    while (due := next_due(schedule, start)) is not None and due <= end:
        seen.append(due)
        start = due
    return seen


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    st.sampled_from(EXPRESSIONS),
    st.sampled_from(ZONES),
    st.lists(st.integers(60, 40 * 86400), min_size=9, max_size=40),
)
def test_catchup_all_fires_each_due_time_of_a_year_exactly_once(expression, zone, gaps):
    schedule = Schedule(cron=expression, timezone=zone, catchup=Catchup.ALL)
    now, after, fired = NEW_YEAR, NEW_YEAR, []
    for gap in gaps:
        now += timedelta(seconds=gap)
        dues = times_to_fire(schedule, after, now)
        fired += dues
        after = dues[-1] if dues else after
    assert fired == all_dues(schedule, NEW_YEAR, now)
    assert len(set(fired)) == len(fired)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    st.sampled_from(EXPRESSIONS),
    st.sampled_from(ZONES),
    st.lists(st.integers(60, 90 * 86400), min_size=1, max_size=20),
)
def test_catchup_once_fires_only_the_latest_due_time(expression, zone, gaps):
    # There a change of half an hour makes cronsim pass over a time, or not, by where it begins.
    assume("*/" not in expression or zone != "Australia/Lord_Howe")
    schedule = Schedule(cron=expression, timezone=zone)
    now, after = NEW_YEAR, NEW_YEAR
    for gap in gaps:
        now += timedelta(seconds=gap)
        dues = times_to_fire(schedule, after, now)
        assert dues == all_dues(schedule, after, now)[-1:]
        after = dues[-1] if dues else after
