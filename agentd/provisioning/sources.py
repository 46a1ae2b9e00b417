"""Get the code of a processor: a local folder, an uploaded project or a commit of a git repository.

A host has one bare mirror per repository; a commit is checked out once for each network.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from pathlib import Path

from agentd.provisioning import lfs_files, mirrors, projects
from agentd.provisioning.allowed_sources import SourceRefused, check_address
from agentd.provisioning.builds import BuildLog, build_once
from agentd.provisioning.git_urls import check_ref, check_url, passwords, submodule_url
from flowctl.base.clock import Clock
from flowctl.errors import BuildFailed
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.networks.snapshots import ReadBlobs
from flowctl.recipe.syntax.requirements import relative_path, resolve_relative

MAX_SUBMODULES = 200
"""Submodules of one commit, nested ones included."""
_SUBMODULE_REMEDY = (
    "give the agent access to it; to do without it, set `update = none` in .gitmodules"
)


@dataclass(frozen=True, slots=True)
class Code:
    """The code of a processor on this host."""

    identity: str
    """Equal for equal code, different otherwise."""
    paths: tuple[str, ...] = ()
    """Folders that go on the import path."""
    commit: str = ""
    checkout: str = ""
    """Folder of the commit in the cache."""
    mirror: str = ""
    """The folder of the repository in the cache."""
    note: str = ""
    """A note for users, such as that the remote could not be reached."""


def fetch_code(
    source: Source,
    *,
    cache: Path,
    log: BuildLog,
    clock: Clock,
    allowed: Sequence[str] = (),
    read: ReadBlobs = lambda _digests: {},
    place: Callable[[str], Path] | None = None,
) -> Code:
    """Fetch the code of `source` to this host; submodules must be in `allowed`, unless empty.

    `read` returns the files of uploaded projects, and `place` the folder for the name of a
    checkout.

    Raises:
        BuildFailed: it cannot be fetched.
    """
    place = place or (cache / "checkouts").joinpath
    if source.kind is SourceKind.GIT:
        return _from_git(source, cache, log, clock, allowed, place)

    if source.kind is SourceKind.PROJECT:
        checkout = projects.check_out(source, read, place, log, clock)
        root = _root(checkout, source, log)
        identity = f"project {checkout.name} {source.path}"
        return Code(identity, (str(root),), source.snapshot[:40], checkout.name)

    if source.kind is SourceKind.CODE:
        return Code(identity=f"code {source.code}")

    if source.path:
        _check_folder(Path(source.path), log)
    if source.kind is SourceKind.COMMAND:
        return Code(identity=f"command {source.path} {source.command!r}")
    return Code(identity=f"path {source.path}", paths=(source.path,))


def locate_packages(
    lines: Sequence[str], code: Code, cache: Path, log: BuildLog
) -> tuple[str, ...]:
    """Return requirements with their relative paths in the checkout of the code.

    Raises:
        BuildFailed: the checkout has no such folder or file.
    """
    checkout = cache / "checkouts" / code.checkout
    for path in filter(None, map(relative_path, lines)):
        if not inside(checkout, path, log).exists():
            raise log.fail(
                f'requirements: the {"repository" if code.mirror else "project"} has no "{path}"'
            )
    return tuple(resolve_relative(str(checkout), line) for line in lines)


def _from_git(
    source: Source,
    cache: Path,
    log: BuildLog,
    clock: Clock,
    allowed: Sequence[str],
    place: Callable[[str], Path],
) -> Code:
    url = check_url(source.url)
    ref = check_ref(source.commit or source.ref)
    opened = mirrors.open_mirror(url, cache=cache, log=log, clock=clock, allowed=allowed)
    with opened as mirror:
        commit, note = mirror.resolve(ref)
        checkout = None
        if not (mirror.submodules(commit) or mirror.uses_lfs(commit)):
            checkout = place(commit)
            mirror.check_out(commit, checkout, clock=clock)
    if checkout is None:  # submodules need other mirrors, so this one must be unlocked
        checkout = check_out(url, commit, place, cache=cache, log=log, clock=clock, allowed=allowed)
    root = _root(checkout, source, log)
    identity = f"git {checkout.name} {source.path}"
    return Code(identity, (str(root),), commit, checkout.name, mirror.folder.name, note)


def _root(checkout: Path, source: Source, log: BuildLog) -> Path:
    root = inside(checkout, source.path, log)
    if not root.is_dir():
        what = "repository" if source.url else "project"
        raise log.fail(f'the {what} has no folder "{source.path}"')
    return root


def inside(checkout: Path, path: str, log: BuildLog) -> Path:
    """Return a path of the checkout; it may not be outside of it."""
    root = (checkout / path).resolve()
    if not root.is_relative_to(checkout.resolve()):
        raise log.fail(f'the path "{path}" is outside of the repository')
    return root


def _check_folder(folder: Path, log: BuildLog) -> None:
    if not folder.is_absolute():
        raise log.fail(f'the path "{folder}" is not absolute')
    if not folder.is_dir():
        raise log.fail(
            f'this host has no folder "{folder}"',
            remedy="use a git source, or a folder that exists on every host",
        )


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
            except SourceRefused, _SubmoduleFailed:
                raise
            except BuildFailed as error:
                message = self._log.redact(f"submodule {path} cannot be fetched: {error.message}")
                remedy = (
                    error.remedy if isinstance(error, lfs_files.LfsFailed) else _SUBMODULE_REMEDY
                )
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
