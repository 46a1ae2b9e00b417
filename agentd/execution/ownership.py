"""Owners and modes of the folders that belong to apps, and of those that lead to them.

An app can put links anywhere in its folders, also while they are changed. So each entry is opened
without following a link, and changed through its descriptor.
"""

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from flowctl.base.system.files import open_atomically

PASSAGE = 0o711
"""The mode of a folder that apps pass on the way to theirs; they cannot list it."""
_OPEN_TO_OTHERS = 0o066


def open_passage(folder: Path) -> None:
    """Create a folder of the agent if it is missing, and let apps pass it."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if stat.S_IMODE(folder.stat().st_mode) != PASSAGE:
        folder.chmod(PASSAGE)


def close_entries(folder: Path, spared_mode: int = -1) -> None:
    """Let no other user read or write the entries of a folder that is to become a passage."""
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            close(Path(entry), spared_mode)


def close(path: Path, spared_mode: int = -1) -> None:
    """Let no other user read or write a file or a folder."""
    with suppress(OSError):  # it has been removed, or is mounted read-only
        mode = stat.S_IMODE(path.lstat().st_mode)
        if mode & _OPEN_TO_OTHERS and mode != spared_mode and not path.is_symlink():
            path.chmod(mode & 0o700)


def give(top: Path, uid: int, gid: int) -> None:
    """Let a folder belong to one user alone, unless it is missing or that user has it."""
    if owner_of(top) in (None, uid):
        return

    _change_all(top, lambda path, _mode: os.chown(path, uid, gid))
    top.chmod(0o700)
    os.chown(top, uid, gid)  # last: it shows that this is complete


def lend(top: Path, uid: int, gid: int) -> None:
    """Let a user work in a folder through its group, while the owner's processes still use it."""

    def share_with_group(path: Path, mode: int) -> None:
        os.chown(path, -1, gid)
        path.chmod(stat.S_IMODE(mode) | (mode & 0o700) >> 3)

    if owner_of(top) not in (None, uid):
        _change_all(top, share_with_group)
        share_with_group(top, top.stat().st_mode)


def owner_of(path: Path) -> int | None:
    """Return the owner of a file; None if it is missing."""
    with suppress(FileNotFoundError):
        return path.lstat().st_uid
    return None


def separate_modules(top: Path) -> None:
    """Replace the modules that a checkout shares with others by copies.

    Releases up to 0.9.0 link the unchanged modules of a project, also between its apps.
    """
    for folder, name in _entries(top):
        if name.endswith(".py"):
            with suppress(OSError):  # a task has changed it just now
                _separate(folder, name)


def _separate(folder: int, name: str) -> None:
    def opener(path: str, flags: int) -> int:
        return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)

    status = os.lstat(name, dir_fd=folder)
    if not stat.S_ISREG(status.st_mode) or status.st_nlink == 1:
        return

    with (
        open(name, "rb", opener=opener) as source,
        open_atomically(Path(name), is_durable=False, dir_fd=folder) as copy,
    ):
        copy.write(source.read())
        copy.flush()
        os.fchmod(copy.fileno(), status.st_mode & 0o777)
        os.utime(copy.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))


def _change_all(top: Path, change: Callable[[Path, int], None]) -> None:
    """Call `change` with a path to each entry below a folder, and its mode; links stay."""
    for folder, name in _entries(top):
        with suppress(FileNotFoundError):
            entry = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=folder)
            try:
                if not stat.S_ISLNK(mode := os.fstat(entry).st_mode):
                    change(Path(f"/proc/self/fd/{entry}"), mode)
            finally:
                os.close(entry)


def _entries(top: Path) -> Iterator[tuple[int, str]]:
    """Yield the name of each entry below a folder, after the descriptor of its parent."""
    with suppress(FileNotFoundError):
        for _, folders, files, descriptor in os.fwalk(top):
            yield from ((descriptor, name) for name in (*folders, *files))
