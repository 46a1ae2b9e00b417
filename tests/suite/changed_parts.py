"""Prints the slow parts that CI runs: all, except those whose code is that of the last release."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

from tests.released.table import RELEASES
from tests.suite.parts import CODE_OF_PARTS, SLOW_PARTS

_SETUP = ("pyproject.toml", "flowctl/versions.txt", ".ci/servers", ".ci/venv", "tests/conftest.py")
"""A change of these files concerns every part."""


def changed_files(repository: Path, commit: str) -> list[str] | None:
    """Return the files that differ from a commit, also new ones; None if git lacks the commit."""
    files: list[str] = []
    for command in (
        ["diff", "--name-only", "--no-renames", "-z", commit, "--"],
        ["ls-files", "--others", "--exclude-standard", "-z"],
    ):
        done = subprocess.run(
            ["git", *command], cwd=repository, capture_output=True, text=True, check=False
        )
        if done.returncode:
            return None
        files += done.stdout.split("\0")[:-1]
    return files


def unchanged_parts(files: Iterable[str]) -> list[str]:
    """Return the parts of `CODE_OF_PARTS` that none of these changed files concerns."""
    code = [file for file in files if not file.endswith(".md")]
    return [
        part
        for part, patterns in CODE_OF_PARTS.items()
        if not any(fnmatchcase(file, pattern) for file in code for pattern in (*_SETUP, *patterns))
    ]


def main() -> None:
    """Print the parts, and explain on standard error which ones are omitted."""
    release = RELEASES[-1]
    files = changed_files(Path(__file__).parents[2], release.commit)
    if files is None:
        print(f"All parts run, because git lacks release {release.version}.", file=sys.stderr)
    omitted = [] if files is None else unchanged_parts(files)
    for part in omitted:
        print(f"Part {part} is omitted: its code is that of {release.version}.", file=sys.stderr)
    print(*(part for part in (*SLOW_PARTS, "oldest") if part not in omitted))


if __name__ == "__main__":
    main()
