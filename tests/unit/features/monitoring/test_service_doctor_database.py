"""What `flowctl doctor` reports of the file of SQLite."""

from __future__ import annotations

from pathlib import Path

from flowctl.base.config.settings import load
from flowctl.features.monitoring.services import doctor
from flowctl.services.control import open_control
from tests.stores import migrate_home

FREE_PAGES = 36
"""The position of their number in the header of the file."""


def test_a_damaged_file_fails(tmp_path: Path) -> None:
    migrate_home(tmp_path)
    with next(tmp_path.rglob("state.db")).open("r+b") as file:
        file.seek(FREE_PAGES)
        file.write((9999).to_bytes(4))
    with open_control(load({"FLOWCTL_HOME": str(tmp_path)}), name="test") as control:
        (finding,) = (item for item in doctor.examine(control) if item.check == "database")
    assert finding.grade == "fail"
    assert "state.db is damaged: " in finding.text
