"""Snapshots: the files of an uploaded project, addressed by content.

Each file and each folder is a blob whose name is its SHA-256. The blob of a folder lists its
entries, and the name of the top one identifies the snapshot. So an edit adds only its file and the
folders above it.
"""

import hashlib
from collections.abc import Callable, Collection, Mapping
from typing import Literal, NamedTuple

import msgspec

from flowctl.base import decoding
from flowctl.errors import InvalidInput

MAX_SIZE = 100 << 20
"""Bytes of all files of a project."""
MAX_FILES = 20_000

FileKind = Literal["file", "executable", "link", "folder"]
Blobs = dict[str, bytes]
"""Contents by their digests."""
ReadBlobs = Callable[[Collection[str]], Mapping[str, bytes]]


class StoredFile(msgspec.Struct, frozen=True, array_like=True):
    """An entry of a folder; the content of a link is its relative target."""

    kind: FileKind
    digest: str


class Upload(NamedTuple):
    """The content of a project directory."""

    snapshot: str
    blobs: Blobs
    warnings: tuple[str, ...]


class CodeChange(msgspec.Struct, frozen=True, kw_only=True):
    """A file that differs between two versions, or a source whose files cannot be compared."""

    processors: tuple[str, ...]
    path: str
    """Empty for a whole source."""
    action: Literal["add", "update", "remove"]
    lines: tuple[str, ...]
    """The hunks of a unified diff."""
    note: str
    """What the lines do not show, or why there are none."""


def digest_of(content: bytes) -> str:
    """Return the name of a blob."""
    return hashlib.sha256(content).hexdigest()


def pack(files: Mapping[str, tuple[FileKind, bytes]]) -> tuple[str, Blobs]:
    """Return the snapshot of files that are given by their relative paths, and its blobs."""
    blobs: Blobs = {}
    folders: dict[str, dict[str, StoredFile]] = {"": {}}

    def add(path: str, kind: FileKind, content: bytes) -> str:
        blobs[digest := digest_of(content)] = content
        parent, _, name = path.rpartition("/")
        folders.setdefault(parent, {})[name] = StoredFile(kind, digest)
        while (parent := parent.rpartition("/")[0]) not in folders:
            folders[parent] = {}
        return digest

    for path, (kind, content) in files.items():
        add(path, kind, content)
    digest = ""
    for path in sorted(folders, reverse=True):  # each before its parent, so the top one last
        digest = add(path, "folder", msgspec.json.encode(folders[path], order="sorted"))
    return digest, blobs


def entries(snapshot: str, read: ReadBlobs) -> dict[str, StoredFile]:
    """Return the files and folders of a snapshot by path, each after its folder.

    Raises:
        InvalidInput: it is damaged, has too many entries, or a name would leave its folder.
    """
    by_path: dict[str, StoredFile] = {}
    level = {"": snapshot}
    while level:
        blobs = read(set(level.values()))
        below = {}
        for prefix, digest in level.items():
            for name, entry in folder_entries(blobs[digest]).items():
                by_path[prefix + name] = entry
                if entry.kind == "folder":
                    below[f"{prefix}{name}/"] = entry.digest
            if len(by_path) > 10 * MAX_FILES:
                raise InvalidInput(f"snapshot {snapshot[:12]} has too many files")
        level = below
    return by_path


def folder_entries(content: bytes) -> dict[str, StoredFile]:
    """Return the entries in the blob of a folder, by name.

    Raises:
        InvalidInput: it is damaged, or a name would leave the folder.
    """
    try:
        by_name = decoding.decode(content, dict[str, StoredFile])
    except msgspec.MsgspecError as error:
        raise InvalidInput(f"a folder of the snapshot is damaged: {error}") from error
    for name in by_name:
        if name in ("", ".", "..") or "/" in name or "\0" in name:
            raise InvalidInput(f"the snapshot contains the invalid name {name!a}")
    return by_name


def changed_files(old: Mapping[str, StoredFile], new: Mapping[str, StoredFile]) -> list[str]:
    """Return the paths of the files that differ, with a remark on those that are new or removed."""
    before, after = (
        {path: entry for path, entry in files.items() if entry.kind != "folder"}
        for files in (old, new)
    )
    changed = []
    for path in sorted(before.keys() | after.keys()):
        if path not in before:
            changed.append(f"{path} (new)")
        elif path not in after:
            changed.append(f"{path} (removed)")
        elif before[path] != after[path]:
            changed.append(path)
    return changed
