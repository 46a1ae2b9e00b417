"""Write files; most so that no reader sees half of one, whenever the writer ends."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO


@contextmanager
def open_atomically(
    path: Path, *, is_durable: bool = True, dir_fd: int | None = None
) -> Iterator[BinaryIO]:
    """Yield a new private file that replaces `path` at the end of the block, unless that raises.

    If `is_durable`, the file survives a power cut. With `dir_fd`, `path` is relative to that open
    folder. For another owner or mode, apply `os.fchown` or `os.fchmod` to the yielded file.

    Raises:
        OSError: it cannot be written; the old file is unchanged.
    """
    # A random name: other threads and processes may write the same file, or have left a part of it.
    partial = f"{path}.{os.urandom(4).hex()}.partial"
    number = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=dir_fd)
    try:
        with os.fdopen(number, "wb") as file:
            yield file
            if is_durable:
                file.flush()
                os.fsync(number)
        os.replace(partial, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
    except BaseException:
        with suppress(OSError):
            os.unlink(partial, dir_fd=dir_fd)
        raise
    if is_durable:
        sync_folder(path.parent, dir_fd)


def write_atomically(path: Path, content: bytes, *, is_durable: bool = True) -> None:
    """Write a private file, completely or not at all; see `open_atomically`."""
    with open_atomically(path, is_durable=is_durable) as file:
        file.write(content)


def sync_folder(folder: Path, dir_fd: int | None = None) -> None:
    """Sync a folder, so that a rename in it is durable."""
    try:
        number = os.open(folder, os.O_RDONLY | os.O_DIRECTORY, dir_fd=dir_fd)
        try:
            os.fsync(number)
        finally:
            os.close(number)
    except OSError as error:
        # A folder may be writable but not readable, and some file systems cannot sync one.
        if error.errno not in (errno.EACCES, errno.EINVAL):
            raise


def write_project_file(path: Path, kind: str, content: bytes) -> None:
    """Create a `file`, `executable` or `link` of an uploaded project.

    Its folder must have no readers yet.
    """
    if kind == "link":
        path.symlink_to(os.fsdecode(content.replace(b"\0", b"")))
    else:
        path.touch(0o777 if kind == "executable" else 0o666, exist_ok=False)
        path.write_bytes(content)
