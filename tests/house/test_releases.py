"""The table of releases is in order, and ends with this code."""

from __future__ import annotations

import re

import flowctl
from flowctl.state.schema import required_version
from tests.released.table import RELEASES, ROWS


def test_the_last_row_describes_this_code() -> None:
    assert (ROWS[-1].version, ROWS[-1].schema) == (flowctl.__version__, required_version())


def test_releases_are_listed_oldest_first() -> None:
    versions = [tuple(map(int, row.version.split("."))) for row in ROWS]
    schemas = [row.schema for row in ROWS]
    assert versions == sorted(set(versions))
    assert schemas == sorted(schemas)


def test_only_the_last_row_may_lack_a_full_commit() -> None:
    assert RELEASES in (ROWS, ROWS[:-1])
    assert [row for row in RELEASES if not re.fullmatch(r"[0-9a-f]{40}", row.commit)] == []
