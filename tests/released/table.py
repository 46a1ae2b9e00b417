"""The releases of flowctl, read from their table in the manual."""

import re
from pathlib import Path
from typing import NamedTuple

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "releases.md"
_ROW = re.compile(r"^\| *(\d[^|]*)\|([^|]*)\|([^|]*)\|", re.MULTILINE)


class Release(NamedTuple):
    """A row of the table; the release in development has an empty commit."""

    version: str
    commit: str
    schema: int


ROWS = tuple(
    Release(version.strip(), commit.strip(), int(schema))
    for version, commit, schema in _ROW.findall(PAGE.read_text())
)
"""Every row, oldest first."""

RELEASES = tuple(row for row in ROWS if row.commit)
"""The finished releases, oldest first."""
