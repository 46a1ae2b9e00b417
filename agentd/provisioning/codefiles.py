"""Code files of `path` and `command` sources, with a digest of each.

Executors read these files whenever they start, so comparing digests shows whether two executors run
the same code. Only code counts: data, logs and settings change while a processor runs.
"""

import hashlib
import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

import msgspec
from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.clock import SystemClock
from flowctl.base.text import path_text
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind
from flowctl.recipe.syntax.requirements import local_package, packages

SUFFIXES = (
    ".py", ".pyc", ".so", ".sh", ".bash", ".js", ".cjs", ".mjs", ".ts", ".rb", ".pl", ".pm",
    ".php", ".lua", ".r", ".jl", ".jar", ".class", ".wasm",
)  # fmt: skip
RECORDS = ".code"
"""Suffix of the files, beside the status files, in which workers record the code they loaded."""
SKIPPED = frozenset({"__pycache__", "node_modules"})
"""Folders of generated or third-party files; folders that begin with a dot are skipped as well."""
MAX_ENTRIES = 10_000
"""A folder with more entries is assumed to hold data and is skipped."""
MAX_FOLDERS = 2_000
"""Maximum number of folders; those nearest to the top are compared first."""
MAX_HASHED_SIZE = 64 << 20
"""Larger files are compared by size and modification time only."""
_CACHED = 50_000
_STABLE_AGE = 1.0
"""Seconds after the last change from which the modification time identifies the content."""

_digests: dict[tuple[int, ...], str] = {}
"""Digests by the result of `stat`, so that a process reads an unchanged file once."""


class CodeFiles(Struct, frozen=True):
    """The code files of a source at one moment, with a digest for each path."""

    files: dict[str, str]

    def changed_paths(self, before: CodeFiles) -> tuple[str, ...]:
        """Return the paths that were added, removed or edited since `before`."""
        names = self.files.keys() | before.files.keys()
        return tuple(sorted(n for n in names if self.files.get(n) != before.files.get(n)))

    @property
    def digest(self) -> str:
        """One digest over all files."""
        return hashlib.blake2b(
            repr(sorted(self.files.items())).encode(), digest_size=12
        ).hexdigest()


class LoadedRecord(Struct, frozen=True, kw_only=True):
    """The code that the executors of a worker loaded, as recorded for its agent."""

    processor: str
    network: str
    source: Source
    code: CodeFiles


def read_loaded(folder: Path) -> Iterator[LoadedRecord]:
    """Yield the records of the workers that have status files in `folder`."""
    for path in sorted(folder.glob(f"*{RECORDS}")):
        with suppress(OSError, msgspec.MsgspecError):  # its worker has just ended
            yield decoding.decode(path.read_bytes(), LoadedRecord)


def read(source: Source) -> CodeFiles | None:
    """Return the present code files of a source, or None if its code cannot change."""
    if source.kind is SourceKind.PATH:
        return CodeFiles(_digests_of(_in_folder(source.path)))
    if source.kind is SourceKind.COMMAND:
        named = _command_files(source.command, source.path)
        inside = _in_folder(source.path) if source.path else {}
        return CodeFiles(_digests_of({**inside, **named}))
    return None


def package_digest(requirement: str) -> str:
    """Return what changes when the local package that a requirement names was edited.

    Empty where it names none: versions in an index and files of a commit do not change.
    """
    local = local_package(requirement)
    if local is None or not path_text.is_absolute(local.path):
        return ""
    path = local.path
    named = (path, "pyproject.toml", "setup.cfg")
    folder = path if Path(path).is_dir() else ""
    code = read(Source(kind=SourceKind.COMMAND, command=named, path=folder))
    return code.digest if code else ""


def build_inputs(spec: ProcessorSpec) -> tuple[object, ...]:
    """Return a value that changes when local files read by a build are edited."""
    return Path(spec.source.path).is_dir(), *map(package_digest, packages(spec.requirements))


def _command_files(command: tuple[str, ...], folder: str) -> dict[str, os.stat_result]:
    """Return the files that a command names, except programs found through PATH."""
    files = {}
    for argument in command:
        path = Path(folder, argument)
        if path.is_absolute() and (status := _stat(path)) and stat.S_ISREG(status.st_mode):
            files[os.path.normpath(path)] = status
    return files


def _in_folder(top: str) -> dict[str, os.stat_result]:
    files: dict[str, os.stat_result] = {}
    visited: set[tuple[int, int]] = set()
    level = [top]

    while level:
        below: list[str] = []
        for folder in level:
            status = _stat(Path(folder))
            if status is None or (status.st_dev, status.st_ino) in visited:
                continue
            if len(visited) == MAX_FOLDERS:
                return files
            visited.add((status.st_dev, status.st_ino))
            below += _sort_entries(folder, files)
        level = sorted(below)

    return files


def _sort_entries(folder: str, files: dict[str, os.stat_result]) -> Iterator[str]:
    """Add the code files of one folder to `files`; yield the folders below it."""
    try:
        with os.scandir(folder) as listing:
            entries = list(islice(listing, MAX_ENTRIES + 1))
    except OSError:
        return
    if len(entries) > MAX_ENTRIES or any(entry.name == "pyvenv.cfg" for entry in entries):
        return

    for entry in entries:
        if entry.name.startswith(".") or entry.name in SKIPPED:
            continue
        if entry.name.lower().endswith(SUFFIXES):
            if (status := _stat(Path(entry.path))) and stat.S_ISREG(status.st_mode):
                files[entry.path] = status
        elif entry.is_dir():
            yield entry.path


def _digests_of(files: dict[str, os.stat_result]) -> dict[str, str]:
    return {path: _digest(path, status) for path, status in files.items()}


def _digest(path: str, status: os.stat_result) -> str:
    if status.st_size > MAX_HASHED_SIZE:
        return f"{status.st_size}-{status.st_mtime_ns}"
    key = (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
    if known := _digests.get(key):
        return known
    try:
        digest = hashlib.blake2b(Path(path).read_bytes(), digest_size=12).hexdigest()
    except OSError as error:
        return f"unreadable: {error.strerror}"
    # Two edits within one tick of the kernel's clock leave the same times.
    if SystemClock().now().timestamp() - status.st_ctime > _STABLE_AGE:
        if len(_digests) >= _CACHED:
            _digests.clear()
        _digests[key] = digest
    return digest


def _stat(path: Path) -> os.stat_result | None:
    try:
        return path.stat()
    except OSError, ValueError:
        return None
