"""Write files; most so that no reader sees half of one, whenever the writer ends."""

import errno
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

lazy from flowctl.base.system.polling import poll

# Flags of `os.open` that Windows lacks.
DIRECTORY: int = getattr(os, "O_DIRECTORY", 0)
NOFOLLOW: int = getattr(os, "O_NOFOLLOW", 0)
NONBLOCK: int = getattr(os, "O_NONBLOCK", 0)
_PRIVILEGE_NOT_HELD = 1314
_IN_USE = (5, 32)
"""The errors of Windows for a file that another program has open."""
_IN_USE_SECONDS = 2.0


@contextmanager
def open_atomically(
    path: Path, *, is_durable: bool = True, dir_fd: int | None = None
) -> Iterator[BinaryIO]:
    """Yield a new private file that replaces `path` at the end of the block, unless that raises.

    If `is_durable`, the file survives a power cut. With `dir_fd`, `path` is relative to that open
    folder. For another owner or mode, apply `set_owner` or `set_mode` to the yielded file.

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
        when_unused(lambda: os.replace(partial, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd))
    except BaseException:
        with suppress(OSError):
            os.unlink(partial, dir_fd=dir_fd)
        raise

    if is_durable:
        sync_folder(path.parent, dir_fd)


def when_unused(rename: Callable[[], object]) -> None:
    """Repeat a renaming for a moment while Windows refuses it for a reader or a virus scanner."""
    try:
        rename()
    except PermissionError as error:
        if getattr(error, "winerror", 0) not in _IN_USE:
            raise

        for _ in poll(0.02, timeout=_IN_USE_SECONDS):
            with suppress(PermissionError):
                rename()
                return
        raise


def write_atomically(path: Path, content: bytes, *, is_durable: bool = True) -> None:
    """Write a private file, completely or not at all; see `open_atomically`."""
    with open_atomically(path, is_durable=is_durable) as file:
        file.write(content)


def sync_folder(folder: Path, dir_fd: int | None = None) -> None:
    """Sync a folder, so that a rename in it is durable."""
    try:
        number = os.open(folder, os.O_RDONLY | DIRECTORY, dir_fd=dir_fd)
        try:
            os.fsync(number)
        finally:
            os.close(number)
    except OSError as error:
        # A folder may be writable but not readable, and some file systems cannot sync one.
        # Windows opens none.
        if error.errno not in (errno.EACCES, errno.EINVAL):
            raise


def sync_file(path: Path) -> None:
    """Make the content of a closed file durable."""
    # Windows syncs only what is open for writing; elsewhere the file may be read-only.
    number = os.open(path, os.O_RDWR if sys.platform == "win32" else os.O_RDONLY)
    try:
        os.fsync(number)
    finally:
        os.close(number)


def read_at(descriptor: int, size: int, offset: int) -> bytes:
    """Read a part of a file, and leave the position where it is."""
    if sys.platform == "win32":
        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, offset, os.SEEK_SET)
        content = os.read(descriptor, size)
        os.lseek(descriptor, position, os.SEEK_SET)
    else:
        content = os.pread(descriptor, size, offset)
    return content


def link_if_allowed(link: Path, target: Path | str) -> bool:
    """Create a symbolic link; return False if the user lacks the privilege for it on Windows."""
    try:
        link.symlink_to(target)
    except OSError as error:
        if getattr(error, "winerror", 0) != _PRIVILEGE_NOT_HELD:
            raise
        return False

    return True


def write_pointer(file: Path, target: Path) -> None:
    """Record a path in a new link; on Windows, where links need a privilege, in a new file.

    Raises:
        FileExistsError: it is recorded already.
    """
    if sys.platform == "win32":
        with file.open("xb") as stream:
            stream.write(os.fsencode(target))
    else:
        file.symlink_to(target)


def read_pointer(file: Path) -> Path:
    """Return the path that `write_pointer` has recorded."""
    return Path(os.fsdecode(file.read_bytes())) if sys.platform == "win32" else file.readlink()


def path_in_url(text: str) -> Path:
    """Return the absolute path in a URL, after its scheme and any number of slashes."""
    path = Path(text.lstrip("/"))
    return path if path.drive else "/" / path


def set_mode(file: Path | int, mode: int) -> None:
    """Set the permissions of a path or descriptor.

    On Windows a file keeps those of its folder: a read-only one could not be deleted there.
    """
    if sys.platform != "win32":
        os.chmod(file, mode)  # noqa: PTH101 - also for a descriptor


def set_owner(file: Path | int, uid: int, gid: int) -> None:
    """Give a path or descriptor to a user and a group; Windows has no such IDs."""
    if sys.platform != "win32":
        os.chown(file, uid, gid)


def write_project_file(path: Path, kind: str, content: bytes) -> None:
    """Create a `file`, `executable` or `link` of an uploaded project.

    Its folder must have no readers yet.
    """
    if kind == "link":
        if not link_if_allowed(path, os.fsdecode(content.replace(b"\0", b""))):
            path.write_bytes(content)  # as in a checkout of git there
    else:
        path.touch(0o777 if kind == "executable" else 0o666, exist_ok=False)
        path.write_bytes(content)
