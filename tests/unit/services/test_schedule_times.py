"""A moment without an offset is meant where it was written."""

from __future__ import annotations

import time

import pytest

from flowctl.model.networks.schedule import Schedule
from flowctl.services.calls import schedules
from flowctl.services.control import Control
from tests import stores


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        ("2036-01-31 06:00", "2036-01-31T06:00:00-05:00"),
        ("2036-01-31T06:00Z", "2036-01-31T06:00Z"),
    ],
)
def test_a_local_time_is_kept_with_its_offset(
    control: Control, monkeypatch: pytest.MonkeyPatch, text: str, kept: str
) -> None:
    monkeypatch.setenv("TZ", "America/New_York")
    time.tzset()
    try:
        stores.apply(control.store, stores.shop())
        assert schedules.put(control, "parse.rows", Schedule(at=text)).schedule.at == kept
    finally:
        monkeypatch.undo()
        time.tzset()
