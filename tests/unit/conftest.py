"""What many rooms are tested with."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.services.control import Control, open_control
from tests.support.stores import migrate


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    """A control of a home of the test's own, with nothing in it yet."""
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        migrate(opened.store)
        yield opened
