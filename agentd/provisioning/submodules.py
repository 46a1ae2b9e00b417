"""Check out a commit with its submodules, each at its pinned commit, into one shared folder."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256
from pathlib import Path

from agentd.provisioning import mirrors
from agentd.provisioning.allowed_sources import SourceRefused, check_address
from agentd.provisioning.builds import BuildLog, build_once
from agentd.provisioning.git_urls import passwords, submodule_url
from flowctl.clock import Clock
from flowctl.errors import BuildFailed

MAX_SUBMODULES = 200
"""Submodules of one commit, nested ones included."""


def check_out(
    url: str,
    commit: str,
    *,
    cache: Path,
    log: BuildLog,
    clock: Clock,
    allowed: Sequence[str] = (),
) -> tuple[Path, dict[str, str]]:
    """Return the folder with the files of a commit and of its submodules, and why some are missing, by path.

    A missing one has no folder, which Python would import as an empty package.

    Raises:
        SourceRefused: there are `allowed` sources, and a submodule is none of them.
        BuildFailed: the commit cannot be fetched, or has too many submodules.
    """
    missing: dict[str, str] = {}
    while True:
        # Submodules are only checked when they are fetched.
        name = f"{commit}-submodules{_suffix(allowed)}{_suffix(sorted(missing))}"
        folder = cache / "checkouts" / name
        writer = _SubmoduleWriter(cache, log, clock, allowed, missing)
        with suppress(_Incomplete):
            build_once(folder, partial(writer.write_all, url, commit), clock=clock)
            return folder, missing


def _suffix(names: Sequence[str]) -> str:
    return f"-{sha256(repr(names).encode()).hexdigest()[:8]}" if names else ""


class _Incomplete(Exception):
    """Further submodules are missing, so the files must not get the name of this folder."""


class _SubmoduleWriter:
    def __init__(
        self,
        cache: Path,
        log: BuildLog,
        clock: Clock,
        allowed: Sequence[str],
        missing: dict[str, str],
    ) -> None:
        self._cache, self._log, self._clock, self._allowed = cache, log, clock, allowed
        self._missing = missing
        self._count = 0

    def write_all(self, url: str, commit: str, folder: Path) -> None:
        """Write a commit with its submodules into an empty folder; add those that fail to the missing ones."""
        known = len(self._missing)
        self._write(url, commit, folder, "")
        if len(self._missing) > known:
            raise _Incomplete

    def _write(self, url: str, commit: str, folder: Path, prefix: str) -> None:
        opened = mirrors.open_mirror(
            url, cache=self._cache, log=self._log, clock=self._clock, allowed=self._allowed
        )
        with opened as mirror:
            mirror.resolve(commit)
            mirror.write_tree(commit, folder)
            found = mirror.submodules(commit)
        for submodule in found:
            self._count += 1
            if self._count > MAX_SUBMODULES:
                raise self._log.fail(f"there are more than {MAX_SUBMODULES} submodules")
            path = prefix + submodule.path
            place = folder / submodule.path
            if place.resolve() != folder.resolve() / submodule.path or not place.is_dir():
                self._missing[path] = "its path is not a folder of the commit"
            elif path in self._missing:
                place.rmdir()
            else:
                self._write_below(submodule, url, place, path)

    def _write_below(
        self, submodule: mirrors.Submodule, parent: str, place: Path, path: str
    ) -> None:
        self._log.write(f"submodule {path}: commit {submodule.commit}")
        try:
            url = submodule_url(submodule.url, parent)
            check_address(url, self._allowed)
            self._log.hide(passwords(url))
            self._write(url, submodule.commit, place, f"{path}/")
        except SourceRefused:
            raise
        except BuildFailed as error:
            if self._count > MAX_SUBMODULES:
                raise
            self._missing[path] = self._log.redact(str(error))
