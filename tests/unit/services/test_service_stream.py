"""Who listens to what is not there is told so."""

from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.services.control import open_control
from flowctl.services.records.stream import EventFilter, unknown_names
from tests.support import stores


@pytest.mark.parametrize(
    ("event_filter", "expected"),
    [
        (EventFilter(), []),
        (EventFilter(channels=("parse", "store.task", "data", "global", "st*", "*")), []),
        (
            EventFilter(channels=("pasre.task",)),
            ['processor "pasre" not found (did you mean "parse"?)'],
        ),
        (EventFilter(processor="mail"), ['processor "mail" not found']),
        (EventFilter(network="shpo"), ['network "shpo" not found (did you mean "shop"?)']),
    ],
)
def test_unknown_names(tmp_path: Path, event_filter: EventFilter, expected: list[str]) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        stores.migrate(control.store)
        stores.apply(control.store, stores.shop())
        assert [error.message for error in unknown_names(control, event_filter)] == expected
