"""Write the snapshot of an uploaded project into the cache of this host.

`snapshot` is the digest of one upload. The database has the list of its files, and their contents
as blobs.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from agentd.provisioning.builds import BuildLog, build_once
from flowctl.base.clock import Clock, boot_id
from flowctl.base.system.files import write_project_file
from flowctl.errors import FlowError
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import Source
from flowctl.model.networks.snapshots import ReadBlobs, StoredFile

SUFFIX = "-project"
"""Ends the name of each checkout of a project."""
_latest: dict[str, Path] = {}
"""The last checkout of each project, from which the next one takes the unchanged files."""


def check_out(
    source: Source, read: ReadBlobs, place: Callable[[str], Path], log: BuildLog, clock: Clock
) -> Path:
    """Return the folder with the files of a source's snapshot; `place` maps its name to it.

    Raises:
        BuildFailed: it cannot be read, or is invalid.
    """
    # To flush the disk takes seconds on a busy host. Instead, no checkout is used after a reboot.
    name = snapshots.digest_of(f"{source.snapshot} {boot_id()}".encode())[:40] + SUFFIX
    folder = place(name)
    previous = _latest.get(source.project)

    def write(work: Path) -> None:
        log.write(f"fetching snapshot {source.snapshot[:12]} of {source.project}")
        entries = snapshots.entries(source.snapshot, read)
        _write(entries, read, work, previous)
        _check_links(entries, work.resolve())

    try:
        build_once(folder, write, clock=clock, is_durable=False)
    except FlowError as error:
        raise log.fail(f"the project cannot be fetched: {error}", remedy=error.remedy) from error
    _latest[source.project] = folder
    return folder


def _write(
    entries: Mapping[str, StoredFile], read: ReadBlobs, work: Path, previous: Path | None
) -> None:
    missing = {}
    for path, entry in entries.items():
        if entry.kind == "folder":
            (work / path).mkdir()
        elif not (previous and _reuse(previous / path, work / path, entry)):
            missing[path] = entry
    blobs = read({entry.digest for entry in missing.values()})
    if sum(len(blobs[entry.digest]) for entry in missing.values()) > snapshots.MAX_SIZE:
        raise FlowError("it is too large")
    for path, entry in missing.items():
        write_project_file(work / path, entry.kind, blobs[entry.digest])


def _check_links(entries: Mapping[str, StoredFile], top: Path) -> None:
    for path, entry in entries.items():
        if entry.kind == "link" and not Path(os.path.realpath(top / path)).is_relative_to(top):
            raise FlowError(f"the link {path!a} leads out of it")


def _reuse(old: Path, new: Path, entry: StoredFile) -> bool:
    """Copy a module of the previous checkout if it is the same; that may be another app's."""
    with suppress(OSError):
        is_plain = entry.kind == "file" and old.suffix == ".py" and old.is_file()
        if is_plain and snapshots.digest_of(content := old.read_bytes()) == entry.digest:
            write_project_file(new, entry.kind, content)
            return True
    return False
