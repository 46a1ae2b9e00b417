"""A time without an offset is in the named time zone, or else in local time."""

import time

import pytest

from flowctl.model.networks.schedule import Schedule
from flowctl.services.calls import schedules
from flowctl.services.control import Control
from tests.support import stores


@pytest.mark.parametrize(
    ("text", "stored_zone", "given_zone", "kept"),
    [
        ("2036-01-31 06:00", "", "", "2036-01-31T06:00:00-05:00"),
        ("2036-01-31 06:00", "", "UTC", "2036-01-31T06:00:00+00:00"),
        ("2036-01-31 06:00", "Asia/Tokyo", "", "2036-01-31T06:00:00+09:00"),
        ("2036-07-31 06:00", "Asia/Tokyo", "Europe/Berlin", "2036-07-31T06:00:00+02:00"),
        ("2036-01-31T06:00Z", "", "Europe/Berlin", "2036-01-31T06:00Z"),
    ],
)
def test_a_time_is_kept_with_its_offset(
    control: Control,
    monkeypatch: pytest.MonkeyPatch,
    text: str,
    stored_zone: str,
    given_zone: str,
    kept: str,
) -> None:
    monkeypatch.setenv("TZ", "America/New_York")
    time.tzset()
    try:
        stores.apply(control.store, stores.shop())
        schedules.put(control, "parse.rows", Schedule(every=60), timezone=stored_zone)
        row = schedules.put(control, "parse.rows", Schedule(at=text), timezone=given_zone)
        assert row.schedule.at == kept
    finally:
        monkeypatch.undo()
        time.tzset()
