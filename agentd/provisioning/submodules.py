"""Check out a commit with its submodules, each at its pinned commit, and its Git LFS files."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from hashlib import sha256
from pathlib import Path

from agentd.provisioning import lfs_files, mirrors
from agentd.provisioning.allowed_sources import SourceRefused, check_address
from agentd.provisioning.builds import BuildLog, build_once
from agentd.provisioning.git_urls import passwords, submodule_url
from flowctl.clock import Clock
from flowctl.errors import BuildFailed

MAX_SUBMODULES = 200
"""Submodules of one commit, nested ones included."""
_REMEDY = "give the agent access to it; to do without it, set `update = none` in .gitmodules"


def check_out(
    url: str,
    commit: str,
    place: Callable[[str], Path],
    *,
    cache: Path,
    log: BuildLog,
    clock: Clock,
    allowed: Sequence[str] = (),
) -> Path:
    """Return the folder with the files of a commit and of its submodules.

    `place` returns that folder for its name.

    Raises:
        SourceRefused: there are `allowed` sources, and a submodule is none of them.
        BuildFailed: a part cannot be fetched, or there are too many submodules.
    """
    # Submodules are only checked when they are fetched.
    suffix = f"-{sha256(repr(allowed).encode()).hexdigest()[:8]}" if allowed else ""
    folder = place(f"{commit}-complete{suffix}")
    writer = _SubmoduleWriter(cache, log, clock, allowed)
    build_once(folder, partial(writer.write, url, commit), clock=clock)
    return folder


class _SubmoduleFailed(BuildFailed):
    """A failure whose message names its submodule."""


class _SubmoduleWriter:
    def __init__(self, cache: Path, log: BuildLog, clock: Clock, allowed: Sequence[str]) -> None:
        self._cache = cache
        self._log = log
        self._clock = clock
        self._allowed = allowed
        self._count = 0

    def write(self, url: str, commit: str, folder: Path, prefix: str = "") -> None:
        """Write a commit with its submodules into an empty folder."""
        opened = mirrors.open_mirror(
            url, cache=self._cache, log=self._log, clock=self._clock, allowed=self._allowed
        )
        with opened as mirror:
            mirror.resolve(commit)
            mirror.write_tree(commit, folder)
            lfs_files.replace_pointers(mirror, commit, folder, self._log, self._allowed)
            submodules = mirror.submodules(commit)
        for submodule in submodules:
            self._count += 1
            if self._count > MAX_SUBMODULES:
                raise self._log.fail(f"there are more than {MAX_SUBMODULES} submodules")
            path = prefix + submodule.path
            try:
                self._write_below(submodule, url, folder, path)
            except (SourceRefused, _SubmoduleFailed):
                raise
            except BuildFailed as error:
                message = self._log.redact(f"submodule {path} cannot be fetched: {error.message}")
                remedy = error.remedy if isinstance(error, lfs_files.LfsFailed) else _REMEDY
                raise _SubmoduleFailed(message, log=str(self._log.path), remedy=remedy) from error

    def _write_below(
        self, submodule: mirrors.Submodule, parent: str, folder: Path, path: str
    ) -> None:
        self._log.write(f"submodule {path}: commit {submodule.commit}")
        place = folder / submodule.path
        if place.resolve() != folder.resolve() / submodule.path or not place.is_dir():
            raise BuildFailed("its path is not a folder of the commit")
        url = submodule_url(submodule.url, parent)
        check_address(url, self._allowed)
        self._log.hide(passwords(url))
        self.write(url, submodule.commit, place, f"{path}/")
