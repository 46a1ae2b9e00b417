"""Removes unused folders from the cache: by their age, or because the disk is short.

`cache_use` decides what is unused. A checkout into which tasks have written always stays.
"""

import os
import shutil
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from agentd.containers import images, interpreter
from agentd.host import cache_use, written_copies
from agentd.host.cache_use import DIGEST, KEEP_UNUSED
from agentd.provisioning import download_caches, projects
from agentd.provisioning.builds import build_lock, is_locked
from flowctl.base.clock import Clock
from flowctl.errors import BuildFailed

KEEP_UNUSED_UPLOAD = 3 * 3600.0
"""Seconds for which the unused files of a project are kept: each edit makes a checkout."""
LEAST_FREE = 2 << 30
"""Free bytes below which a disk is short; see `least_free` for small disks."""
MOST_DOWNLOADED = 5 << 30
"""Bytes of a download cache, without those of environments, above which it is emptied."""
_NEGLIGIBLE = 1 << 20
_CLOCK_TICK = 0.02
"""Seconds by which the times of files may be behind the clock."""
_SUBFOLDERS = ("venvs", "checkouts", "git", interpreter.FOLDER, download_caches.FOLDER)


class _Unused(NamedTuple):
    last_used: float
    folder: Path

    @property
    def is_download_cache(self) -> bool:
        return self.folder.parent.name == download_caches.FOLDER


def least_free(cache: Path) -> int:
    """Return the free bytes below which the disk of the cache is short."""
    return min(LEAST_FREE, shutil.disk_usage(cache).total // 5)


class Cleaning:
    """One pass over a cache."""

    def __init__(self, cache: Path, keep: Collection[str], clock: Clock) -> None:
        """Read the use of the cache; the environments in `keep` stay in any case."""
        self._cache = cache
        self._clock = clock
        self._now = clock.now().timestamp()
        self._usage = cache_use.read_usage(cache, keep, self._now)
        self._busy_since = min(self._usage.busy_since, self._now - _CLOCK_TICK)
        """A folder that was used since then may belong to a build, even to a later one."""

    def remove_expired(self) -> list[str]:
        """Remove what was unused for too long, and oversized download caches; return the names."""
        expired = []
        for unused in self._unused():
            is_upload = unused.folder.name.endswith(projects.SUFFIX)
            kept_for = KEEP_UNUSED_UPLOAD if is_upload else KEEP_UNUSED
            is_too_large = unused.is_download_cache and _size(unused.folder) > MOST_DOWNLOADED
            if is_too_large or unused.last_used < self._now - kept_for:
                expired.append(unused.folder)

        return [folder.name for folder in expired if self._remove(folder)]

    def remove_older(self, age: float, *, is_dry_run: bool = False) -> dict[str, int]:
        """Remove what was unused for `age` seconds; return the bytes freed by each folder."""
        folders = [unused.folder for unused in self._unused() if unused.last_used < self._now - age]
        links = Counter[int]()
        sizes = {folder: _size(folder, links) for folder in folders}

        return {
            str(folder.relative_to(self._cache)): size
            for folder, size in sizes.items()
            if is_dry_run or self._remove(folder)
        }

    def make_room(self, least: int) -> list[str]:
        """Remove the oldest folders until twice `least` bytes are free; return their names.

        Download caches go only while less than `least` is free: without them, new environments
        share no files with existing ones.
        """
        removed = []
        for unused in self._unused():
            free = shutil.disk_usage(self._cache).free
            if unused.is_download_cache:
                is_useful = free < least and _size(unused.folder) > _NEGLIGIBLE
            else:
                is_useful = free < 2 * least
            if is_useful and self._remove(unused.folder):
                removed.append(unused.folder.name)
        return removed

    def remove_images(self, age: float, *, is_dry_run: bool = False) -> list[str]:
        """Remove the container images that were unused for `age` seconds; return their ids."""
        before = self._now - age
        recent = {name for name, used_at in self._usage.last_used.items() if used_at >= before}
        needed = self._usage.needed | recent
        return images.remove_unused(self._cache, needed, before, is_dry_run=is_dry_run)

    def _unused(self) -> list[_Unused]:
        """Return what may be removed, the oldest first.

        Download caches come last: their files are free only when no environment links to them.
        """
        unused = []
        for folder in self._folders():
            with suppress(FileNotFoundError):  # another agent has removed it
                if self._is_removable(folder):
                    recorded = self._usage.last_used.get(folder.name, 0.0)
                    last_used = max(folder.stat().st_mtime, recorded)
                    unused.append(_Unused(0.0 if _is_unfinished(folder) else last_used, folder))
        return sorted(unused, key=lambda entry: (entry.is_download_cache, entry))

    def _folders(self) -> Iterator[Path]:
        for subfolder in _SUBFOLDERS:
            for folder in (self._cache / subfolder).glob("*"):
                if DIGEST.match(folder.name) and folder.is_dir():
                    yield folder

    def _is_removable(self, folder: Path) -> bool:
        if _is_unfinished(folder):
            return not is_locked(_target_of(folder))
        if folder.name in self._usage.needed or folder.stat().st_mtime >= self._busy_since:
            return False
        is_checkout = folder.parent.name == "checkouts"
        return not (is_checkout and written_copies.may_hold_data(self._cache, folder.name))

    def _remove(self, folder: Path) -> bool:
        """Remove a folder unless a build has begun to use it; return whether it did."""
        target = _target_of(folder)
        # Taking the lock removes what dead builders left.
        with (
            suppress(BuildFailed, FileNotFoundError),
            build_lock(target, clock=self._clock, wait=0),
        ):
            if folder == target and self._is_removable(folder):
                gone = folder.with_name(f"{folder.name}.tmp-{os.getpid()}")
                folder.rename(gone)
                shutil.rmtree(gone, ignore_errors=True)
            return not folder.exists()
        return False


def _is_unfinished(folder: Path) -> bool:
    return ".tmp-" in folder.name


def _target_of(folder: Path) -> Path:
    """Return the folder that an unfinished build was to become; any other folder itself."""
    return folder.with_name(folder.name.partition(".tmp-")[0])


def _size(folder: Path, links: Counter[int] | None = None) -> int:
    """Return the bytes that the removal of a folder frees.

    A file with several hard links counts at its last one. `links` has, by inode, the number of
    links in the folders that are removed before this one.
    """
    links = Counter() if links is None else links
    size = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                status = os.lstat(f"{parent}/{name}")
                if status.st_nlink > 1:
                    links[status.st_ino] += 1
                if status.st_nlink in (1, links[status.st_ino]):
                    size += status.st_blocks * 512
    return size
