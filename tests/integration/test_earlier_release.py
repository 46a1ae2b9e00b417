"""Which schema versions an installed release accepts after `host upgrade` has prepared its host."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.services.hosts import earlier_release
from flowctl.services.hosts.ssh import Shell
from flowctl.state import schema
from tests.first_release import ROOT, extract

pytestmark = pytest.mark.process

PACKAGES = "lib/python3.11/site-packages"
MIGRATIONS = "flowctl/state/migrations"
NOW = schema.required_version()


@pytest.fixture
def first(tmp_path: Path) -> Path:
    """An installation of the first release."""
    extract(tmp_path / "first" / PACKAGES)
    return tmp_path / "first"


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
    monkeypatch.setattr(earlier_release, "files", lambda _package: folder.parent)
    schema.migrations.cache_clear()
    yield folder
    schema.migrations.cache_clear()


def prepare(release: Path, version: int) -> str:
    shell = Shell(["sh", "-c"], print)
    return earlier_release.keep_startable(shell, sys.executable, str(release), version)


def files_of(release: Path) -> dict[str, int]:
    return {file.name: file.stat().st_ino for file in (release / PACKAGES / MIGRATIONS).iterdir()}


def required_schema(release: Path) -> int:
    words = [sys.executable, "-c", "from flowctl.state.schema import wanted; print(wanted())"]
    return int(subprocess.check_output(words, cwd=release / PACKAGES, env={}))


def test_the_first_release_follows_each_migration_of_the_database(first: Path, own: Path) -> None:
    (own / f"{NOW + 1:04}_later_needs_0014.sql").write_text("SELECT 1;\n")
    assert (prepare(first, NOW), required_schema(first)) == ("", NOW)
    before = files_of(first)
    assert (prepare(first, NOW), files_of(first)) == ("", before)
    assert (prepare(first, NOW + 1), required_schema(first)) == ("", NOW + 1)
    # The daemons run as another user.
    assert all(file.stat().st_mode & 0o004 for file in (first / PACKAGES / MIGRATIONS).iterdir())


def test_added_migrations_do_not_make_the_first_release_count_as_newer(
    first: Path, own: Path
) -> None:
    name = f"{NOW + 1:04}_later_needs_0015"
    (own / f"{name}.sql").write_text("SELECT 1;\n")
    assert prepare(first, NOW) == ""
    assert prepare(first, NOW + 1) == f"migration {name} of the database excludes it"
    assert required_schema(first) == NOW


def test_later_releases_are_not_changed(present: Path, own: Path) -> None:
    name = f"{NOW + 2:04}_split_needs_{NOW + 1:04}"
    for added in (f"{NOW + 1:04}_later", name):
        (own / f"{added}.sql").write_text("SELECT 1;\n")
    before = files_of(present)
    assert prepare(present, NOW + 1) == ""
    assert prepare(present, NOW + 2) == f"migration {name} of the database excludes it"
    assert files_of(present) == before


def test_migrations_that_this_version_lacks_are_reported(first: Path, present: Path) -> None:
    before = files_of(first)
    assert "only a newer flowctl" in prepare(first, NOW + 1)
    assert files_of(first) == before
    assert prepare(present, NOW + 1) == ""


def test_a_failed_attempt_is_reported_and_can_be_repeated(first: Path) -> None:
    obstacle = first / PACKAGES / MIGRATIONS / f"{schema.migrations()[-1][1]}.new"
    obstacle.mkdir()
    with pytest.raises(Refused, match=r"cannot add migrations to .*: Is a directory"):
        prepare(first, NOW)
    obstacle.rmdir()
    assert (prepare(first, NOW), required_schema(first)) == ("", NOW)


def test_a_release_without_its_files_is_reported(tmp_path: Path) -> None:
    assert prepare(tmp_path, NOW) == "its installation is incomplete"
