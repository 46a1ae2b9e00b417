"""Nicknames, `?` and backward ranges in cron expressions."""

from datetime import UTC, datetime, timedelta

import pytest

from flowctl.model.networks.schedule import Schedule
from flowctl.planning.schedule import times_between
from flowctl.recipe.load.schedules import cron_problem

START = datetime(2025, 12, 20, tzinfo=UTC)


@pytest.mark.parametrize(
    ("cron", "same"),
    [
        ("@hourly", "0 * * * *"),
        ("@DAILY", "0 0 * * *"),
        (" @weekly ", "0 0 * * SUN"),
        ("@monthly", "0 0 1 * *"),
        ("@annually", "0 0 1 JAN *"),
        ("0 0 ? * MON", "0 0 * * MON"),
        ("0 0 12 1 * ?", "0 12 1 * *"),
        ("0 0 * * SAT-SUN", "0 0 * * 6,0"),
        ("0 0 * * mon-sun", "0 0 * * *"),
        ("0 0 * * 7-2", "0 0 * * 0-2"),
        ("0 0 * * FRI-TUE/2", "0 0 * * FRI,SUN,TUE"),
        ("0 22-2 * * *", "0 0-2,22,23 * * *"),
        ("0 12,21-3/3 * * *", "0 0,3,12,21 * * *"),
        ("58-1 0 * * *", "0,1,58,59 0 * * *"),
        ("59-0 0 0 * * *", "0,59 0 0 * * *"),
        ("0 0 30-2 DEC-JAN *", "0 0 1,2,30,31 1,12 *"),
    ],
)
def test_an_expression_has_the_times_of_its_standard_form(cron: str, same: str) -> None:
    def times(text: str) -> list[datetime]:
        return list(times_between(Schedule(cron=text), START, START, START + timedelta(days=50)))

    assert cron_problem(cron) == ""
    assert times(cron) == times(same) != []
