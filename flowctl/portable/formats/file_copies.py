"""`FileCopy`: a path that stands for the content of its file, where a `Path` stands for a name."""

from __future__ import annotations

import zlib
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    _LocalPath = Path
else:
    _LocalPath = type(Path())  # before Python 3.12, `Path` itself cannot have subclasses

_SMALL = 16 << 20
CALL_FOLDER_SUFFIX = ".flowctl-call"
"""Ends the name of a folder with the copy of a file, which is deleted when its call ends."""


class FileCopy(_LocalPath):
    """The path of a file whose content is sent.

    The receiver gets a private copy with the same name.

    Use it as a value, `shrink.send(FileCopy("photo.tiff"))`, or as the annotation of a task.
    """


class LaterFileCopy(FileCopy):
    """An argument that is sent only later."""

    fingerprint: tuple[int, ...] = ()
    """That of the file when it became an argument."""


def fingerprint(path: Path) -> tuple[int, ...]:
    """Return numbers that change with the content of a file; none if it cannot be read."""
    try:
        stat = path.stat()
        # The time of a file is too coarse to show that a small one was written again.
        is_small = path.is_file() and stat.st_size <= _SMALL
        checksum = zlib.crc32(path.read_bytes()) if is_small else 0
    except OSError:
        return ()
    return (stat.st_size, checksum) if is_small else (stat.st_size, stat.st_ino, stat.st_mtime_ns)


def is_file_of_call(path: PurePath) -> bool:
    """Return whether a path is a file that ends with the running call, so its name is useless."""
    is_in_folder = any(part.endswith(CALL_FOLDER_SUFFIX) for part in path.parts)
    return is_in_folder and Path(path).is_file()
