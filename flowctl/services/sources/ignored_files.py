"""Which files of a project are ignored.

In a repository git decides, and elsewhere the patterns of .gitignore do.
"""

import os
import re
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from pathspec import GitIgnoreSpec

from flowctl.base.system import file_names
from flowctl.errors import NotText
from flowctl.services.sources.git_code import git_environment
lazy from flowctl.base.text import texts

_TIMEOUT = 60.0
_END = "\0"
"""Ends patterns and paths, so that a pattern does not match what is inside of a matching folder."""
_CASE = re.IGNORECASE if file_names.IGNORES_CASE else re.NOFLAG
"""Git sets `core.ignoreCase` on such a file system."""
_CLASSES = {
    "alnum": "a-zA-Z0-9",
    "alpha": "a-zA-Z",
    "blank": " \t",
    "cntrl": "\x01-\x1f\x7f",
    "digit": "0-9",
    "graph": '"-~!',
    "lower": "a-z",
    "print": " -~",
    "punct": r':-@_`{-~"-,.!\-\[\\^',
    "space": " \t-\r",
    "upper": "A-Z",
    "xdigit": "0-9a-fA-F",
}
"""The character classes of git, which pathspec lacks."""


class Rule(NamedTuple):
    """A line of a .gitignore."""

    folder: str
    pattern: re.Pattern[str]
    is_negated: bool
    is_for_folders: bool


@dataclass(frozen=True)
class Ignored:
    """What is ignored in one folder."""

    rules: tuple[Rule, ...]
    by_git: frozenset[str] | None
    """The keys of the absolute paths that git ignores; None where the rules decide."""

    @classmethod
    def of_project(cls, root: Path) -> Ignored:
        """Return what is ignored in the top folder of a project."""
        rules = (*_outer_rules(root), *_rules_in(root, ".gitignore"))
        has_repository = any(os.path.lexists(folder / ".git") for folder in (root, *root.parents))
        return cls(rules, _query_git(root) if has_repository else None)

    def inside(self, folder: Path) -> Ignored:
        """Return what is ignored in a subfolder."""
        rules = (*self.rules, *_rules_in(folder, ".gitignore"))
        if os.path.lexists(folder / ".git"):  # such as a submodule
            return Ignored(rules, _query_git(folder))
        # Git lists nothing inside of an ignored folder, which `exclude` may have taken back.
        is_ignored = file_names.key(str(folder)) in (self.by_git or ())
        return Ignored(rules, None if is_ignored else self.by_git)

    def has(self, path: str, *, is_folder: bool) -> bool:
        """Return whether an entry of the folder is ignored."""
        if self.by_git is None:
            return bool(verdict(path, is_folder, self.rules))
        return file_names.key(path) in self.by_git


def verdict(path: str, is_folder: bool, rules: Sequence[Rule]) -> bool | None:
    """Return whether the last rule that matches a path ignores it; None if none matches."""
    path = file_names.slashed(path)
    for folder, pattern, is_negated, is_for_folders in reversed(rules):
        if (is_folder or not is_for_folders) and pattern.search(path[len(folder) :] + _END):
            return not is_negated
    return None


def rules_of(folder: Path, lines: Iterable[str]) -> Iterator[Rule]:
    """Yield the rules of patterns that start in a folder."""
    for line in lines:
        text = re.sub(r"(?<!\\) +$", "", line)
        bare = re.sub(r"(^!?|/)\*\*+$", r"\1**/*", text.removesuffix("/"))
        bare = re.sub(r"\[:(\w+):\](?=.*\])", lambda match: _CLASSES.get(match[1], ""), bare)
        with suppress(ValueError, re.error):  # in git, an invalid pattern matches nothing
            for compiled in GitIgnoreSpec.from_lines([bare + _END]).patterns:
                if bare and compiled.regex:
                    prefix = os.path.join(folder, "")  # noqa: PTH118
                    pattern = re.compile(compiled.regex.pattern, _CASE)
                    yield Rule(prefix, pattern, not compiled.include, text.endswith("/"))


def list_files(folder: Path, *options: str) -> list[str] | None:
    """Return the entries of `git ls-files` with these options; None if it fails."""
    command = ["git", "-c", "core.fsmonitor=false", "ls-files", "-z", *options]
    try:
        output = subprocess.run(
            command,
            cwd=folder,
            env=git_environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_TIMEOUT,
            check=True,
        ).stdout
    except OSError, subprocess.SubprocessError:
        return None
    return [entry for entry in os.fsdecode(output).split("\0") if entry]


def _query_git(folder: Path) -> frozenset[str] | None:
    """Return the paths that git ignores; None if it cannot tell, or ignores the whole folder."""
    names = list_files(folder, "--others", "--ignored", "--exclude-standard", "--directory")
    if names is None:
        return None

    paths = {folder / name for name in names}
    # Git also lists a folder that no pattern matches, with its files, if all of them are ignored.
    paths -= {path.parent for path in paths}
    return None if folder in paths else frozenset(file_names.key(str(path)) for path in paths)


def _outer_rules(root: Path) -> list[Rule]:
    """Return the rules of the repository around a project, unless they ignore all of it."""
    folders = [root, *root.parents]
    top = next((folder for folder in folders if os.path.lexists(folder / ".git")), root)
    rules = _rules_in(top, ".git/info/exclude")
    for inner in reversed(folders[: folders.index(top)]):
        rules += _rules_in(inner.parent, ".gitignore")
        if verdict(str(inner), True, rules):
            return []
    return rules


def _rules_in(folder: Path, name: str) -> list[Rule]:
    file = folder / name
    if not file.is_file():
        return []
    content = file.read_bytes()
    try:
        text = texts.decode(content, str(file))
    except NotText:
        text = os.fsdecode(content)  # git compares bytes
    return list(rules_of(folder, re.split(r"\r?\n", text)))
