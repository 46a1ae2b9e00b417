"""Restores in an upload what git knows of a project and the checkout on a laptop has lost.

Windows has no executable files, and git writes links there as text and lines with CRLF. On Windows
and macOS, names that differ only in case are one file.
"""

import os
import posixpath
import re
import shutil
from collections import defaultdict
from collections.abc import Collection, Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from flowctl.base.system import file_names
from flowctl.base.text.formatting import first_of
from flowctl.model.networks.snapshots import FileKind
from flowctl.services.sources.ignored_files import list_files

Files = dict[str, tuple[FileKind, bytes]]
"""The kind and the content of files, by their relative paths."""
_EXECUTABLE = "100755"
_LINK = "120000"
_LINE = re.compile(r"(\d+) \w+ \d\ti/(\S*) +w/(\S*) +attr/([^\t]*)\t(.+)", re.DOTALL)


class _Tracked(NamedTuple):
    mode: str
    has_added_returns: bool
    """Whether its lines end with CRLF here, and with LF in a checkout on Linux."""


class GitIndex:
    """The tracked files of a project; none outside of a repository, and none are read on Linux."""

    def __init__(self, root: Path) -> None:
        has_repository = any(os.path.lexists(folder / ".git") for folder in (root, *root.parents))
        is_needed = has_repository and file_names.IGNORES_CASE
        self._lacks_git = is_needed and not shutil.which("git")

        entries = list(_read(root)) if is_needed else []
        self._paths = [path for path, _ in entries]
        # By key, because the folder may spell a name differently than the index.
        self._tracked = {file_names.key(path): tracked for path, tracked in entries}

    def restore(self, files: Files) -> Files:
        """Return the files as a checkout on Linux has them, without links that lead outside."""
        if file_names.HAS_MODES:
            return files

        restored = {path: self._restore(path, *file) for path, file in files.items()}
        return {path: file for path, file in restored.items() if file}

    def _restore(self, path: str, kind: FileKind, content: bytes) -> tuple[FileKind, bytes] | None:
        tracked = self._tracked.get(file_names.key(path), _Tracked("", has_added_returns=False))
        if kind == "link":
            return kind, content

        if tracked.mode == _LINK:
            folder = posixpath.dirname(path)
            linked = posixpath.normpath(posixpath.join(folder, content.decode(errors="replace")))
            if linked.split("/")[0] in ("", ".."):
                return None
            return "link", posixpath.relpath(f"/{linked}", f"/{folder}").encode()

        if tracked.has_added_returns:
            content = content.replace(b"\r\n", b"\n")
        return "executable" if tracked.mode == _EXECUTABLE else "file", content

    def warnings(self, files: Files) -> Iterator[str]:
        """Yield a warning for each kind of difference that remains."""
        if self._lacks_git and not file_names.HAS_MODES:
            yield (
                "git is not on PATH, so the upload has no executable files or links, and keeps "
                "CRLF line ends; install git"
            )

        spellings = defaultdict(list)
        for path in sorted(_with_folders(self._paths)):
            spellings[file_names.key(path)].append(path)

        uploaded = {*map(file_names.key, _with_folders(files))}
        twins = [paths for key, paths in spellings.items() if paths[1:] and key in uploaded]
        if twins:
            yield (
                "this machine has only one file or folder for names that differ only in case: "
                f"{first_of([' = '.join(paths) for paths in twins])}; rename them"
            )

        scripts = [
            path
            for path, (_, content) in sorted(files.items())
            if content.startswith(b"#!")
            and not path.endswith(".py")
            and file_names.key(path) not in self._tracked
        ]
        if scripts and not file_names.HAS_MODES:
            yield (
                f"hosts cannot execute {first_of(scripts)}, because Windows has no such "
                "permission; run `git add --chmod=+x FILE`"
            )


def _with_folders(paths: Collection[str]) -> set[str]:
    return {*paths, *(str(folder) for path in paths for folder in PurePosixPath(path).parents)}


def _read(root: Path) -> Iterator[tuple[str, _Tracked]]:
    options = ("--stage", "--eol")
    # Old releases of git refuse the first form.
    lines = list_files(root, *options, "--recurse-submodules") or list_files(root, *options)
    for match in filter(None, map(_LINE.fullmatch, lines or ())):
        mode, in_index, here, attributes, path = match.groups()
        has_added_returns = (in_index, here) == ("lf", "crlf") and "eol=crlf" not in attributes
        yield path, _Tracked(mode, has_added_returns)
