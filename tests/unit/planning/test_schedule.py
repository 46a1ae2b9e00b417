import itertools
from datetime import UTC, datetime, timedelta

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.planning import schedule as schedule_module
from flowctl.planning.schedule import AT_ONCE, MissedTimes, missed_times, next_due, times_to_fire

NOON = datetime(2026, 3, 10, 12, tzinfo=UTC)


def at(text):
    return datetime.fromisoformat(text).astimezone(UTC)


def cron(expression, **fields):
    return Schedule(cron=expression, **fields)


def walk(schedule, start, days):
    """All due times, in the zone's own words."""
    end, seen = start + timedelta(days=days), []
    while (due := next_due(schedule, start)) is not None and due <= end:
        seen.append(due)
        start = due
    return seen


def test_cron_is_due_on_its_minutes():
    assert next_due(cron("*/5 * * * *"), NOON) == NOON + timedelta(minutes=5)
    assert next_due(cron("*/5 * * * *"), NOON - timedelta(seconds=1)) == NOON


def test_weekdays_are_those_of_crontab():
    monday = cron("0 5 * * 1")
    assert [due.strftime("%a") for due in walk(monday, NOON, 15)] == ["Mon", "Mon"]
    assert next_due(cron("0 5 * * 0"), NOON).strftime("%a") == "Sun"
    assert next_due(cron("0 5 * * 7"), NOON).strftime("%a") == "Sun"


def test_day_of_month_or_day_of_week():
    both = cron("0 0 13 * 5")
    days = [due.strftime("%d %a") for due in walk(both, at("2026-05-01T00:30+00:00"), 16)]
    assert days == ["08 Fri", "13 Wed", "15 Fri"]


def test_a_time_in_the_spring_gap_is_due_once_right_after_it():
    daily = cron("30 2 * * *", timezone="Europe/Berlin")
    dues = walk(daily, at("2026-03-28T12:00+00:00"), 2)
    assert dues == [at("2026-03-29T03:00+02:00"), at("2026-03-30T02:30+02:00")]


def test_a_time_in_the_autumn_fold_is_due_once():
    daily = cron("30 2 * * *", timezone="Europe/Berlin")
    dues = walk(daily, at("2026-10-24T12:00+00:00"), 2)
    assert dues == [at("2026-10-25T02:30+02:00"), at("2026-10-26T02:30+01:00")]


@pytest.mark.parametrize("due", ["2026-03-29T03:00:15+02:00", "2026-10-25T02:30:15+02:00"])
def test_a_fixed_time_with_seconds_is_due_once_when_the_clocks_change(due):
    daily = cron("15 30 2 * * *", timezone="Europe/Berlin")
    evening = at(due) - timedelta(hours=6)
    assert walk(daily, evening, 1) == [at(due)]
    for delay in (0, 1, 7200):
        assert times_to_fire(daily, evening, at(due) + timedelta(seconds=delay)) == [at(due)]


def test_second_pass_of_the_autumn_fold_does_not_repeat():
    daily = cron("30 2 * * *", timezone="Europe/Berlin")
    second_pass = at("2026-10-25T02:10+01:00")
    assert next_due(daily, second_pass) == at("2026-10-26T02:30+01:00")
    assert times_to_fire(daily, second_pass, second_pass + timedelta(hours=1)) == []


def test_hourly_schedule_continues_through_both_dst_changes():
    hourly = cron("0 * * * *", timezone="Europe/Berlin")
    for day in ("2026-03-28T23:30+00:00", "2026-10-24T22:30+00:00"):
        dues = walk(hourly, at(day), 0.25)
        assert all(b - a == timedelta(hours=1) for a, b in itertools.pairwise(dues))
        assert len(dues) == 6


def test_interval_stays_aligned_with_its_anchor():
    tick = Schedule(every=10)
    assert next_due(tick, NOON) == NOON + timedelta(seconds=10)
    assert times_to_fire(tick, NOON, NOON + timedelta(seconds=9.9)) == []
    assert times_to_fire(tick, NOON, NOON + timedelta(seconds=10)) == [NOON + timedelta(seconds=10)]
    late = times_to_fire(tick, NOON, NOON + timedelta(days=3, seconds=17))
    assert late == [NOON + timedelta(days=3, seconds=10)]


def test_at_fires_once():
    once = Schedule(at="2026-03-10T13:00:00+01:00")
    assert times_to_fire(once, NOON - timedelta(hours=1), NOON) == [NOON]
    assert times_to_fire(once, NOON, NOON + timedelta(hours=1)) == []
    assert next_due(once, NOON) is None


def test_empty_schedule_is_never_due():
    assert next_due(Schedule(), NOON) is None
    assert times_to_fire(Schedule(), NOON, NOON + timedelta(days=1)) == []


@pytest.mark.parametrize(
    ("policy", "minutes"),
    [(Catchup.SKIP, []), (Catchup.ONCE, [180]), (Catchup.ALL, [60, 120, 180])],
)
def test_handling_of_missed_due_times(policy, minutes):
    hourly = cron("0 * * * *", catchup=policy)
    now = NOON + timedelta(hours=3, minutes=20)
    assert times_to_fire(hourly, NOON, now) == [
        NOON + timedelta(minutes=minute) for minute in minutes
    ]


def test_skip_still_fires_a_current_due_time():
    hourly = cron("0 * * * *", catchup=Catchup.SKIP)
    just = NOON + timedelta(hours=1)
    assert times_to_fire(hourly, NOON, just + timedelta(seconds=12)) == [just]


@pytest.mark.parametrize(
    ("schedule", "due"),
    [
        (Schedule(cron="0 0 1 1 *"), "2026-01-01T00:00+00:00"),
        (Schedule(cron="0 6 1 * *", timezone="Europe/Berlin"), "2026-03-01T06:00+01:00"),
        (Schedule(cron="0 0 29 2 *"), "2024-02-29T00:00+00:00"),
        (Schedule(cron="* * * 1 *"), "2026-01-31T23:59+00:00"),
        (Schedule(every=86400 * 30), "2026-02-25T00:00+00:00"),
        (Schedule(at="2025-07-01T00:00:00Z"), "2025-07-01T00:00+00:00"),
    ],
    ids=["yearly", "monthly", "leap-day", "minutes-of-january", "every", "at"],
)
def test_once_catches_up_the_latest_time_however_old(schedule, due):
    start = datetime(2024, 1, 7, tzinfo=UTC)
    assert times_to_fire(schedule, start, NOON) == [at(due)]
    assert times_to_fire(schedule, at(due), NOON) == []


def test_all_catches_up_every_missed_time():
    start = datetime(2024, 6, 1, tzinfo=UTC)
    assert len(times_to_fire(cron("0 0 1 1 *", catchup=Catchup.ALL), start, NOON)) == 2


def test_long_outage_of_a_fast_schedule_is_scanned_in_few_steps(monkeypatch):
    steps = itertools.count()

    class Counted(schedule_module.CronSim):
        def __next__(self):
            next(steps)
            return super().__next__()

    monkeypatch.setattr(schedule_module, "CronSim", Counted)
    assert times_to_fire(cron("* * * * * 1"), NOON - timedelta(days=3650), NOON) == [
        at("2026-03-09T23:59:59+00:00")
    ]
    assert next(steps) < 10


def test_skipped_times_are_reported():
    hourly = cron("0 * * * *")
    now = NOON + timedelta(hours=4, minutes=1)
    first, third, last = (NOON + timedelta(hours=hour) for hour in (1, 3, 4))
    assert missed_times(hourly, NOON, now, [last]) == MissedTimes(first, third, 3)
    assert missed_times(hourly, NOON, now, []) == MissedTimes(first, last, 4)
    assert missed_times(hourly, NOON, now, [first, third]) is None
    assert missed_times(hourly, last, now, []) is None
    every_second = missed_times(Schedule(every=1), NOON, now, [])
    assert every_second == MissedTimes(NOON + timedelta(seconds=1), now, AT_ONCE)


def test_each_scan_is_bounded_and_the_next_continues():
    every = Schedule(every=1, catchup=Catchup.ALL)
    now = NOON + timedelta(seconds=AT_ONCE + 5)
    first = times_to_fire(every, NOON, now)
    assert len(first) == AT_ONCE
    assert len(times_to_fire(every, first[-1], now)) == 5


@pytest.mark.parametrize(
    "bad",
    [
        Schedule(cron="61 * * * *"),
        Schedule(cron="* *"),
        Schedule(cron="* * * * *", timezone="Mars/Olympus"),
        Schedule(at="tomorrow"),
    ],
)
def test_unparsable_schedule_is_rejected(bad):
    with pytest.raises(InvalidInput):
        next_due(bad, NOON)
