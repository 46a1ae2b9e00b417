"""Replace the pointers of Git LFS in a checkout with their files, and find those in packages."""

import csv
import hashlib
import json
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from agentd.provisioning.allowed_sources import check_address
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.git_urls import passwords, submodule_url
from agentd.provisioning.mirrors import Mirror
from flowctl.base.text import lfs_pointers
from flowctl.base.text.formatting import first_of
from flowctl.errors import BuildFailed

_OMIT = "list files that tasks do not need in `lfs.fetchexclude` of .lfsconfig"
_SELECTION = ("lfs.fetchinclude", "lfs.fetchexclude")


class LfsFailed(BuildFailed):
    """A file of a commit cannot be fetched from Git LFS."""


def has_program() -> bool:
    """Return whether this host has git-lfs."""
    return shutil.which("git-lfs") is not None


def replace_pointers(
    mirror: Mirror, commit: str, folder: Path, log: BuildLog, allowed: Sequence[str]
) -> None:
    """Write the files of a commit that are in Git LFS, except those that its `.lfsconfig` omits.

    Raises:
        SourceRefused: `.lfsconfig` names a server that is not among the `allowed` sources.
        LfsFailed: a file cannot be fetched.
    """
    settings = dict(mirror.settings_in(commit, ".lfsconfig"))
    digests = {
        path: digest
        for path in _selected(mirror, commit, folder, settings)
        if (digest := lfs_pointers.digest_in_file(folder / path))
    }

    if missing := [path for path in digests if not mirror.lfs_object(digests[path]).exists()]:
        problem = f"files in Git LFS cannot be fetched ({first_of(missing)})"
        if not has_program():
            raise LfsFailed(
                f"{problem}: this host lacks git-lfs", remedy=f"install git-lfs, or {_OMIT}"
            )
        options = _fetch_settings(mirror.address, settings, log, allowed)
        try:
            mirror.fetch_lfs(commit, options)
        except BuildFailed as error:
            remedy = f"push them and give the agent access, or {_OMIT}"
            raise LfsFailed(f"{problem}: {error.message}", remedy=remedy) from error

    for path, digest in digests.items():
        if not _copy(mirror.lfs_object(digest), folder / path, digest):
            raise LfsFailed(f"Git LFS did not deliver the content of {path}", remedy=_OMIT)


def _selected(mirror: Mirror, commit: str, folder: Path, settings: Mapping[str, str]) -> list[str]:
    """Return the paths in Git LFS that a clone would fetch."""
    included, excluded = (_patterns(settings.get(key, "")) for key in _SELECTION)
    paths = mirror.lfs_paths(commit, folder, included)
    omitted = mirror.lfs_paths(commit, folder, excluded) if excluded else set()
    return sorted(paths - omitted)


def _patterns(text: str) -> list[str]:
    return [pattern.strip() for pattern in text.split(",") if pattern.strip()]


def _fetch_settings(
    repository: str, settings: Mapping[str, str], log: BuildLog, allowed: Sequence[str]
) -> dict[str, str]:
    """Return the settings of `.lfsconfig` for git-lfs; its server is checked like a submodule."""
    passed = {key: settings[key] for key in _SELECTION if key in settings}
    if named := settings.get("lfs.url") or settings.get("remote.origin.lfsurl"):
        server = submodule_url(named, repository)
        check_address(server, allowed)
        log.hide(passwords(server))
        passed["lfs.url"] = server
    return passed


def _copy(stored: Path, target: Path, digest: str) -> bool:
    """Copy a fetched file over its pointer; return False if it is missing or damaged."""
    if not stored.exists():
        return False
    with stored.open("rb") as content:
        is_intact = hashlib.file_digest(content, "sha256").hexdigest() == digest
    if is_intact:
        shutil.copyfile(stored, target)
    else:
        stored.unlink()  # the next build fetches it again
    return is_intact


def check_packages(site: Path, log: BuildLog) -> None:
    """Check that the packages from git repositories in an environment have their files.

    Raises:
        BuildFailed: one was built with pointers in their place.
    """
    for origin in site.glob("*.dist-info/direct_url.json"):
        if "vcs_info" not in json.loads(origin.read_bytes()):
            continue
        rows = csv.reader(origin.with_name("RECORD").read_text("utf-8").splitlines())
        paths = [row[0] for row in rows if row and (site / row[0]).exists()]
        if pointers := [path for path in paths if lfs_pointers.digest_in_file(site / path)]:
            name = origin.parent.name.partition("-")[0]
            raise log.fail(
                f"the package {name} has pointers of Git LFS in place of {first_of(pointers)}",
                remedy="install git-lfs on this host, and in a project of uv add `lfs = true` "
                "to the source of the package; or depend on a wheel",
            )
