"""What `flowctl doctor` reports of the file of SQLite."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import FlowError
from flowctl.features.monitoring.services import doctor
from flowctl.services.control import Control, open_control
from flowctl.services.maintenance import database
from flowctl.state.backends import sqlite
from tests.support.stores import migrate_home

FREE_PAGES = 36
"""The position of their number in the header of the file."""


@pytest.fixture
def damaged(tmp_path: Path) -> Iterator[Control]:
    migrate_home(tmp_path)
    with next(tmp_path.rglob("state.db")).open("r+b") as file:
        file.seek(FREE_PAGES)
        file.write((9999).to_bytes(4))
    with open_control(load({"FLOWCTL_HOME": str(tmp_path)}), name="test") as control:
        yield control


def test_a_damaged_file_fails(damaged: Control) -> None:
    (finding,) = (item for item in doctor.examine(damaged) if item.check == "database")
    assert finding.grade == "fail"
    assert "state.db is damaged: " in finding.text


def test_a_large_file_is_left_to_db_check(
    damaged: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite, "_SMALL_FILE", 4096)
    (finding,) = (item for item in doctor.examine(damaged) if item.check == "database")
    assert finding.grade == "warn"
    assert "too large to check for damage here" in finding.text
    assert "flowctl db check" in finding.remedy
    with pytest.raises(FlowError, match="is damaged: "):
        database.check(damaged)
