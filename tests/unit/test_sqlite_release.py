"""SQLite of older systems: what is supported works, what is not is refused at the first open."""

import re
import sqlite3
from pathlib import Path

import pytest

from flowctl.base.system.write_lock import OLDEST, check_sqlite
from flowctl.broker.connect import open_broker
from flowctl.errors import Misconfigured
from flowctl.state.store import open_store

SOURCES = Path(__file__).parents[2] / "flowctl"
NEWER = {
    "RETURNING": (3, 35), "DROP COLUMN": (3, 35), "MATERIALIZED": (3, 35), "STRICT": (3, 37),
    "->>": (3, 38), "unixepoch(": (3, 38), "IS DISTINCT FROM": (3, 39), "FULL JOIN": (3, 39),
    "concat(": (3, 44), "jsonb": (3, 45),
}  # fmt: skip
"""What later releases brought, with the release."""


def test_too_old_release_gives_a_clear_error() -> None:
    check_sqlite((*OLDEST, 0))
    with pytest.raises(Misconfigured, match=r"SQLite 3\.26\.0 is too old: flowctl needs 3\.34"):
        check_sqlite((3, 26, 0))


def test_both_files_are_refused_before_they_are_made(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    with pytest.raises(Misconfigured, match="too old"):
        open_broker(f"embedded:///{tmp_path}/broker.db", name="test")
    with pytest.raises(Misconfigured, match="too old"):
        open_store(f"sqlite:///{tmp_path}/state.db").migrate()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("feature", [name for name, since in NEWER.items() if since > OLDEST])
def test_no_statement_needs_a_newer_release(feature: str) -> None:
    files = [
        *(SOURCES / "broker/embedded").glob("*.py"), *(SOURCES / "state/migrations").glob("*.sql"),
        SOURCES / "state/backends/sqlite.py",
    ]  # fmt: skip
    assert len(files) > 20
    word = re.compile(rf"(?<![\w.]){re.escape(feature)}")
    assert [file.name for file in files if word.search(file.read_text())] == []
