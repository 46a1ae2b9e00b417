"""The table of releases is in order and ends with this code, and each release has stored files."""

import gzip
import re

import pytest

import flowctl
from flowctl.state.schema import last_exclusion, previous_version, required_version
from tests.released import files
from tests.released.table import RELEASES, ROWS, Release


def test_the_last_row_describes_this_code() -> None:
    assert (ROWS[-1].version, ROWS[-1].schema) == (flowctl.__version__, required_version())


def test_the_migrations_exclude_all_releases_before_the_previous_one() -> None:
    excluded, previous, _ = ROWS[-3:]
    assert last_exclusion()[1] == (previous.schema, excluded.version)
    assert previous_version() == previous.schema


def test_releases_are_listed_oldest_first() -> None:
    versions = [tuple(map(int, row.version.split("."))) for row in ROWS]
    schemas = [row.schema for row in ROWS]
    assert versions == sorted(set(versions))
    assert schemas == sorted(schemas)


def test_only_the_last_row_may_lack_a_full_commit() -> None:
    assert RELEASES in (ROWS, ROWS[:-1])
    assert [row for row in RELEASES if not re.fullmatch(r"[0-9a-f]{40}", row.commit)] == []


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.version)
def test_a_release_has_small_stored_files_without_paths_of_a_machine(release: Release) -> None:
    folder = files.folder_of(release)
    assert folder.exists(), f"run: python -m tests.released {release.version}"
    assert sum(file.stat().st_size for file in folder.iterdir()) < 230_000
    contents = [
        *files.unpack(release, "sqlite").values(),
        *files.unpack(release, "postgres").values(),
    ]
    if files.has_backups(release):
        contents += [
            gzip.decompress((folder / name).read_bytes()) for name in ("backup", "dump.gz")
        ]
    paths = set(re.findall(rb"/(?:tmp|home|root|Users)/[\w.-]+", b"\n".join(contents)))
    assert {path for path in paths if not path.startswith(b"/tmp/flowctl-")} == set()
