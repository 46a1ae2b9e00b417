"""The accepted differences from the previous release, which `VERSION.toml` lists with their reasons.

A difference changes an expectation instead of excusing a failure, so the rest of its test still runs.
"""

import fnmatch
import json
from collections.abc import Iterable
from pathlib import Path
from typing import Literal

import msgspec

from tests.compatibility.tree import ROOT
from tests.released.table import RELEASES, ROWS


class Edit(msgspec.Struct, forbid_unknown_fields=True):
    """Replaces each occurrence of a text in a file of the release."""

    file: str
    old: str
    new: str


class Difference(msgspec.Struct, forbid_unknown_fields=True):
    kind: Literal["break", "corrected", "added", "display", "internal"]
    reason: str
    edits: list[Edit] = []
    omits: list[str] = []
    """Test files, or the beginnings of IDs such as `FILE::NAME`, that no edit can make apply."""
    removes: list[str] = []
    """Patterns of the names that have left `tests/surface/released.json`."""
    step: str = ""
    """For a break: a quotation from the steps that the changelog has for the next release."""


def of_previous_release() -> list[Difference]:
    """Return the accepted differences.

    Raises:
        ValueError: the changelog lacks the step for a break.
    """
    file = Path(__file__).with_name(f"{RELEASES[-1].version}.toml")
    if not file.exists():
        return []

    document = msgspec.toml.decode(file.read_bytes(), type=dict[str, list[Difference]])
    check_steps(document["difference"], (ROOT / "CHANGELOG.md").read_text(), ROWS[-1].version)
    return document["difference"]


def check_steps(differences: Iterable[Difference], changelog: str, version: str) -> None:
    """Raise `ValueError` unless each break quotes a step that users must take for this version."""
    steps = _section(_section(changelog, f"## {version}"), "### What you must do")
    for difference in differences:
        if difference.kind == "break" and not (difference.step and difference.step in steps):
            raise ValueError(f"the changelog of {version} lacks the step for: {difference.reason}")


def _section(markdown: str, heading: str) -> str:
    """Return the text from a heading to the next one of its level; empty if it is missing."""
    level = heading.split()[0]
    text = f"\n{markdown}".partition(f"\n{heading}\n")[2]
    return text.partition(f"\n{level} ")[0]


def apply(folder: Path, differences: Iterable[Difference]) -> list[str]:
    """Make the edits, and return the options of pytest for the omissions."""
    omitted = []
    for difference in differences:
        for edit in difference.edits:
            text = (folder / edit.file).read_text()
            assert edit.old in text, f"{edit.file} lacks {edit.old!r}"
            (folder / edit.file).write_text(text.replace(edit.old, edit.new))

        for pattern in difference.removes:
            _remove_names(folder / "tests/surface/released.json", pattern)

        omitted += difference.omits

    return [f"--deselect={name}" if "::" in name else f"--ignore={name}" for name in omitted]


def _remove_names(file: Path, pattern: str) -> None:
    listed = json.loads(file.read_text())
    kept = {part: fnmatch.filterfalse(names, pattern) for part, names in listed.items()}
    assert kept != listed, f"{file.name} lacks {pattern!r}"
    file.write_text(json.dumps(kept))
