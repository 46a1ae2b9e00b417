"""The systems that flowctl is compared with."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.bench.comparison import SYSTEMS
from tests.bench.figures import Notes, collect
from tests.bench.names import GUARANTEES
from tests.bench.race import course
from tests.bench.race.peers import PACKAGES
from tests.bench.report import PAGES
from tests.bench.tables import RACERS


def test_each_system_has_a_row_and_its_guarantees() -> None:
    assert sorted({*RACERS, *SYSTEMS}) == sorted(GUARANTEES)


@pytest.mark.parametrize("program", [name for name in PACKAGES if name != "queue"])
def test_the_documentation_names_the_version(program: str) -> None:
    pinned = re.search(r"==([\d.]+)\.\*", PACKAGES[program][0])
    assert pinned
    assert f"| {program} | {pinned[1]} |" in PAGES[0].read_text().lower()


def test_a_system_that_cannot_be_installed_is_reported_and_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def python(program: str) -> Path:
        if program == "dbos":
            raise subprocess.CalledProcessError(1, ["uv", "pip", "install"])
        return tmp_path

    monkeypatch.setattr(course, "python", python)
    notes = Notes(tmp_path / "notes", "race")
    assert course.install_peers(notes, ["celery", "dbos", "huey"]) == ["celery", "huey"]
    assert list(collect(tmp_path / "notes").failures) == ["race/dbos"]
