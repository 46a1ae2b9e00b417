"""The accepted differences from a release, which `VERSION.toml` lists with their reasons.

A difference changes an expectation instead of excusing a failure, so the rest of its test still runs.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Literal

import msgspec


class Edit(msgspec.Struct, forbid_unknown_fields=True):
    """Replaces each occurrence of a text in a file of the release."""

    file: str
    old: str
    new: str


class Difference(msgspec.Struct, forbid_unknown_fields=True):
    kind: Literal["corrected", "added", "display", "internal"]
    reason: str
    edits: list[Edit] = []
    omits: list[str] = []
    """Test files, or the beginnings of IDs such as `FILE::NAME`, that no edit can make apply."""


def of_release(version: str) -> list[Difference]:
    file = Path(__file__).with_name(f"{version}.toml")
    if not file.exists():
        return []
    return msgspec.toml.decode(file.read_bytes(), type=dict[str, list[Difference]])["difference"]


def apply(folder: Path, differences: Iterable[Difference]) -> list[str]:
    """Make the edits, and return the options of pytest for the omissions."""
    omitted = []
    for difference in differences:
        for edit in difference.edits:
            text = (folder / edit.file).read_text()
            assert edit.old in text, f"{edit.file} lacks {edit.old!r}"
            (folder / edit.file).write_text(text.replace(edit.old, edit.new))

        omitted += difference.omits

    return [f"--deselect={name}" if "::" in name else f"--ignore={name}" for name in omitted]
