"""The time until which a plug delays a value."""

import json
from datetime import UTC, datetime

import pytest

from flowctl.errors import Malformed
from flowctl.model.calls.due_times import seconds_left
from flowctl.model.networks.waits import Delay
from tests.support.stores import message

NOW = datetime(2027, 1, 31, 5, tzinfo=UTC)


def left(at: object, **delay: object) -> float:
    value = message("m", body=json.dumps({"at": at}).encode())
    return seconds_left(Delay(until="at", **delay), value, NOW)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "at",
    [
        "2027-01-31T06:00:00Z",
        "2027-01-31t06:00:00.000z",
        "2027-01-31T06:00:00.000000000Z",
        " 2027-01-31 06:00 ",
        "2027-01-31 06:00:00 UTC",
        "2027-01-31 07:00:00 +0100",
        "2027-01-31T01:00-05:00",
        "20270131T060000Z",
        "Sun, 31 Jan 2027 06:00:00 GMT",
        "31 Jan 2027 07:00 +0100",
        1801375200,
        1801375200.0,
        "1801375200",
        1801375200000,
    ],
)
def test_times_are_read_as_users_write_them(at: object) -> None:
    assert left(at) == 3600


def test_a_time_zone_applies_only_to_times_without_an_offset() -> None:
    assert left("2027-01-31 07:00", timezone="Europe/Berlin") == 3600
    assert left("2027-01-31T06:00Z", timezone="Europe/Berlin") == 3600
    assert left("Sun, 31 Jan 2027 06:00:00 -0000", timezone="Europe/Berlin") == 3600
    assert left("2027-02-01") == 19 * 3600


def test_a_past_time_is_due_at_once_and_a_duration_is_added() -> None:
    assert left("2020-01-01") == 0
    assert left("2027-01-31T04:30Z", duration=3600.0) == 1800


@pytest.mark.parametrize(
    "at",
    [
        *(None, {}, True, "", "tomorrow", "10m", 30, 20270131, -1, 1e300, "nan", "01/02/2027"),
        *("2027-02-30", "9999-01-01", "31 Jan 2027 06:00 PM", "31 Jan 2027 06:00 CET"),
    ],
)
def test_anything_else_is_refused_with_the_path(at: object) -> None:
    with pytest.raises(Malformed, match=r"(until|at) at"):
        left(at)
