"""What a person may ask of a schedule."""

from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import InvalidInput
from flowctl.model.networks.schedule import Schedule
from flowctl.services.calls import schedules
from flowctl.services.control import open_control
from tests.support.stores import apply, shop


def test_a_moment_that_has_passed_is_refused(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        apply(control.store, shop())
        with pytest.raises(InvalidInput, match="has passed"):
            schedules.put(control, "parse.tick", Schedule(at="2020-01-31T06:00Z"))
        row = schedules.put(control, "parse.tick", Schedule(at="2999-01-31T06:00Z"))
        assert row.next is not None
