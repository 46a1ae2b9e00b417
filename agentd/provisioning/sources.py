"""Get the code of a processor: a local folder, an uploaded project or a commit of a git repository.

A host has one bare mirror per repository; a commit is checked out once for each network.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from agentd.provisioning import mirrors, projects
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.git_urls import check_ref, check_url
from agentd.provisioning.submodules import check_out
from flowctl.clock import Clock
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.networks.snapshots import ReadBlobs
from flowctl.recipe.syntax.requirements import relative_path, resolve_relative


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
