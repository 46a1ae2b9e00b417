"""Which schema versions an installed release can start on."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.features.hosts.services import installed_schema
from flowctl.features.hosts.services.ssh import Shell
from flowctl.state import schema
from tests.support.previous_release import ROOT

PACKAGES = "lib/python3.11/site-packages"
MIGRATIONS = "flowctl/state/migrations"
NOW = schema.required_version()


@pytest.fixture
def present(tmp_path: Path) -> Path:
    """An installation of this version."""
    shutil.copytree(ROOT / "flowctl/state", tmp_path / "present" / PACKAGES / "flowctl/state")
    return tmp_path / "present"


@pytest.fixture
def own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The migrations of the upgrading program; a test adds one before they are first read."""
    folder = shutil.copytree(ROOT / MIGRATIONS, tmp_path / "own/migrations")
    monkeypatch.setattr(schema, "_FOLDER", folder)
    schema.migrations.cache_clear()
    yield folder
    schema.migrations.cache_clear()


def obstacle(release: Path, version: int) -> str:
    shell = Shell(["sh", "-c"], print)
    return installed_schema.start_obstacle(shell, str(release), version)


@pytest.mark.slow
def test_a_release_starts_until_a_migration_excludes_it(present: Path, own: Path) -> None:
    name = f"{NOW + 2:04}_split_needs_{NOW + 1:04}"
    for added in (f"{NOW + 1:04}_later", name):
        (own / f"{added}.sql").write_text("SELECT 1;\n")
    assert obstacle(present, NOW + 1) == ""
    assert obstacle(present, NOW + 2) == f"migration {name} of the database excludes it"


@pytest.mark.slow
def test_a_release_without_its_files_is_reported(tmp_path: Path) -> None:
    assert obstacle(tmp_path, NOW) == "its installation is incomplete"
