"""Finds the files that tasks have written into the checkouts of projects and repositories.

Each checkout has a manifest of the files that it had before any task ran in it. A checkout with
other files holds data that exists nowhere else, so it is reported and not pruned.
"""

import functools
import hashlib
import logging
import os
import stat
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from agentd.provisioning.build_output import may_be_built
from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.base.system.files import write_atomically
from flowctl.base.text.formatting import printable
from flowctl.model.cluster.fleet import WrittenCopy

_log = logging.getLogger(__name__)

INTERVAL = 10.0
"""Minimum seconds between the searches of an agent."""
_PAUSE_FACTOR = 200
"""The pause after a search, as a multiple of the time it took."""
_MOST_COPIES = 20
_MOST_NAMES = 3
_CLOCK_TICK = 0.02
"""Seconds by which the times of files may be behind the clock."""
_writing = threading.Lock()


class _Original(NamedTuple):
    size: int
    modified: int
    digest: str


class _Manifest(msgspec.Struct):
    files: dict[str, _Original]
    network: str = ""
    """The network that used the checkout last."""
    is_known: bool = True
    """False for a repository checked out by an earlier release: its original files are unknown."""


class Search(NamedTuple):
    """What a search of all checkouts has found."""

    written: tuple[WrittenCopy, ...] = ()
    unchanged_networks: tuple[str, ...] = ()
    """The networks of which each checkout is known to have only its original files."""


NOT_SEARCHED = Search()


def checkout_names(cache: Path) -> set[str]:
    """Return the names of the finished checkouts."""
    folders = (cache / "checkouts").glob("*")
    return {folder.name for folder in folders if ".tmp-" not in folder.name and folder.is_dir()}


def record_new(cache: Path, name: str) -> None:
    """Record all files of a checkout that was made just now."""
    with _writing:
        if _read(cache, name) is None:
            _write(cache, name, _Manifest(_originals(cache / "checkouts" / name)))


def record_use(
    cache: Path, name: str, network: str, digests: Callable[[], Mapping[str, str]] | None
) -> None:
    """Record who uses a checkout; `digests` returns its original files if it has no manifest."""
    with _writing:
        manifest = _read(cache, name)
        if manifest is None and digests:
            known = digests()
            present = _originals(cache / "checkouts" / name)
            manifest = _Manifest(
                {path: file for path, file in present.items() if known.get(path) == file.digest}
            )
        manifest = manifest or _Manifest({}, is_known=False)
        if manifest.network != network:
            manifest.network = network
            _write(cache, name, manifest)


def record_build_output(cache: Path, name: str, since: float) -> None:
    """Count as original what an installer has left in a checkout since this time."""
    with _writing:
        manifest = _read(cache, name)
        folder = cache / "checkouts" / name
        if manifest is None or not manifest.is_known:
            return
        built = {
            path: _original(folder / path, status)
            for path, status in _written(folder, manifest)
            if may_be_built(path) and status.st_ctime >= since - _CLOCK_TICK
        }
        if built:
            manifest.files |= built
            _write(cache, name, manifest)


def may_hold_data(cache: Path, name: str) -> bool:
    """Return whether a checkout must be kept; without a manifest, only code counts as original."""
    manifest = _read(cache, name)
    folder = cache / "checkouts" / name
    if manifest is not None and manifest.is_known:
        return any(_written(folder, manifest))
    if is_kept := any(not path.endswith(".py") for path, _ in _files(folder)):
        _mention_once(folder)
    return is_kept


@functools.cache
def _mention_once(folder: Path) -> None:
    _log.info("%s is from an earlier release; delete it if tasks wrote nothing into it", folder)


def forget_removed(cache: Path) -> None:
    """Delete the manifests of the checkouts that no longer exist."""
    with _writing:
        for file in (cache / "manifests").glob("*.manifest"):
            if not (cache / "checkouts" / file.stem).exists():
                file.unlink(missing_ok=True)


def used_since(cache: Path, network: str, since: float) -> tuple[str, ...]:
    """Return the checkouts that tasks wrote into, if a network has begun to use them since then."""
    return tuple(
        str(cache / "checkouts" / name)
        for name in sorted(checkout_names(cache))
        if (manifest := _read(cache, name))
        and manifest.network == network
        and _file(cache, name).stat().st_mtime >= since
        and may_hold_data(cache, name)
    )


def find(cache: Path, network: str = "") -> tuple[WrittenCopy, ...]:
    """Return the checkouts of a network, or of all, that tasks wrote into; the latest first."""
    return search(cache, network).written


def search(cache: Path, network: str = "") -> Search:
    """Compare the checkouts of a network, or of all, with their manifests."""
    dated_copies: list[tuple[float, WrittenCopy]] = []
    manifests = {
        name: manifest
        for name in checkout_names(cache)
        if (manifest := _read(cache, name)) and network in ("", manifest.network)
    }

    for name, manifest in manifests.items():
        folder = cache / "checkouts" / name
        if manifest.is_known and (files := dict(_written(folder, manifest))):
            names = tuple(printable(_readable(path)) for path in sorted(files)[:_MOST_NAMES])
            copy = WrittenCopy(
                network=manifest.network, folder=str(folder), count=len(files), files=names
            )
            dated_copies.append((max(status.st_mtime for status in files.values()), copy))
    dated_copies.sort(key=lambda dated: dated[0], reverse=True)

    unchanged = {manifest.network for manifest in manifests.values()}
    unchanged -= {manifest.network for manifest in manifests.values() if not manifest.is_known}
    unchanged -= {copy.network for _, copy in dated_copies}
    return Search(tuple(copy for _, copy in dated_copies[:_MOST_COPIES]), tuple(sorted(unchanged)))


class WrittenCopies:
    """The result of the latest search, for the heartbeats of an agent."""

    def __init__(self, cache: Path, clock: Clock) -> None:
        self._cache = cache
        self._clock = clock
        self._latest = NOT_SEARCHED
        self._due = 0.0

    def current(self) -> Search:
        """Return it without waiting; a thread searches again if that is due."""
        if self._clock.monotonic() >= self._due and (self._cache / "manifests").exists():
            self._due = float("inf")
            threading.Thread(target=self._search, name="copies", daemon=True).start()
        return self._latest

    def _search(self) -> None:
        started = self._clock.monotonic()
        try:
            self._latest = search(self._cache)
        finally:
            now = self._clock.monotonic()
            self._due = now + max(INTERVAL, _PAUSE_FACTOR * (now - started))


def _written(folder: Path, manifest: _Manifest) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the files that are new, or have another content."""
    for path, status in _files(folder):
        original = manifest.files.get(_readable(path))
        if original is None or _has_changed(folder / path, status, original):
            yield path, status


def _has_changed(file: Path, status: os.stat_result, original: _Original) -> bool:
    if (status.st_size, status.st_mtime_ns) == (original.size, original.modified):
        return False
    return status.st_size != original.size or _original(file, status).digest != original.digest


def _originals(folder: Path) -> dict[str, _Original]:
    return {_readable(path): _original(folder / path, status) for path, status in _files(folder)}


def _original(file: Path, status: os.stat_result) -> _Original:
    digest = ""
    with suppress(OSError), file.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
    return _Original(status.st_size, status.st_mtime_ns, digest)


def _files(top: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the regular files below a folder by relative path, except those that Python writes."""
    start = len(str(top)) + 1
    for folder, below, names in os.walk(top):
        below[:] = [name for name in below if not name.endswith(("__pycache__", ".egg-info"))]
        for name in names:
            path = f"{folder}/{name}"
            with suppress(OSError):  # a task has just removed it
                status = os.lstat(path)
                if stat.S_ISREG(status.st_mode):
                    yield path[start:], status


def _readable(path: str) -> str:
    """Return a path as JSON can hold it."""
    return os.fsencode(path).decode(errors="backslashreplace")


def _file(cache: Path, name: str) -> Path:
    return cache / "manifests" / f"{name}.manifest"


def _read(cache: Path, name: str) -> _Manifest | None:
    try:
        return decoding.decode(_file(cache, name).read_bytes(), _Manifest)
    except OSError, msgspec.MsgspecError:
        return None


def _write(cache: Path, name: str, manifest: _Manifest) -> None:
    file = _file(cache, name)
    file.parent.mkdir(exist_ok=True, mode=0o700)
    write_atomically(file, msgspec.json.encode(manifest), is_durable=False)
