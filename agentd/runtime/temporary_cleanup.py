"""Deletes the temporary files of a killed call: `python temporary_cleanup.py PARENT NAME`.

`temporary_files.py` writes what this reads. Tasks can write there too, so this must run as the
user of the executor. It imports nothing from its folder.

The folder of an executor has two files, whose entries end with a zero byte:

    KEPT      the names in the folder that calls have left which were not killed
    JOURNAL   CREATED or SENT and a path; an empty entry marks the end of a call
"""

from __future__ import annotations

import os
import stat
import sys
from bisect import bisect_left
from contextlib import suppress
from functools import cache

KEPT = ".flowctl-kept"
JOURNAL = ".flowctl-journal"
CREATED = "+"
"""The call has created this path through `tempfile`."""
SENT = ">"
"""The call has sent this text to another call, which may need the file at its beginning."""
_PREFIX = "flow-"
_NAME_LENGTH = len(_PREFIX) + 14


def folder_prefix(worker_token: str) -> str:
    """Return the beginning of the names of the folders of a worker's executors."""
    return _PREFIX + worker_token[:8]


def folder_name(token: str) -> str:
    """Return the name of the folder of an executor; it is short, as paths of sockets must be."""
    return folder_prefix(token) + token[-6:]


def clean_up(parent: str, name: str) -> None:
    """Clean the folder `name` of an ended executor, or all whose names begin with a prefix."""
    is_prefix = len(name) < _NAME_LENGTH
    folders = _folders(parent, name) if is_prefix else [os.path.join(parent, name)]
    for folder in filter(_is_own_folder, folders):
        _clean(folder)

    # A folder stays while it has files for later steps, which may have deleted them by now.
    if is_prefix or any(map(_is_own_folder, folders)):
        for folder in filter(_is_own_folder, _folders(parent, _PREFIX)):
            with suppress(OSError):
                os.rmdir(folder)


def _folders(parent: str, prefix: str) -> list[str]:
    try:
        names = [name for name in os.listdir(parent) if name.startswith(prefix)]
    except OSError:
        return []

    digits = set("0123456789abcdef")
    return [
        os.path.join(parent, name)
        for name in names
        if len(name) == _NAME_LENGTH and digits.issuperset(name[len(_PREFIX) :])
    ]


def _is_own_folder(path: str) -> bool:
    try:
        status = os.lstat(path)
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid()


def _clean(folder: str) -> None:
    # Without both files, nothing shows which files must stay.
    with suppress(OSError):
        for path in _leftovers(folder):
            _remove(path)

    for name in (KEPT, JOURNAL):
        _remove(os.path.join(folder, name))
    with suppress(OSError):
        os.rmdir(folder)


def _leftovers(folder: str) -> list[str]:
    """Return what the last call has created and not sent to others, unless it has ended."""
    kept = {KEPT, JOURNAL, *_read(folder, KEPT).split("\0")}
    entries = _read(folder, JOURNAL).rpartition("\0\0")[2].split("\0")[:-1]

    created = [entry[1:] for entry in entries if entry.startswith(CREATED)]
    created += [os.path.join(folder, name) for name in os.listdir(folder) if name not in kept]
    return _not_sent(created, [entry[1:] for entry in entries if entry.startswith(SENT)])


def _not_sent(paths: list[str], texts: list[str]) -> list[str]:
    """Return the paths that no text begins with, and that are in no folder that a text names."""
    real_folder = cache(os.path.realpath)

    def resolve(path: str) -> str:
        return os.path.join(real_folder(os.path.dirname(path)), os.path.basename(path))

    sent = sorted(map(resolve, texts))

    def texts_after(path: str) -> list[str]:
        matching = sent[bisect_left(sent, path) : bisect_left(sent, path + chr(sys.maxunicode))]
        return [text[len(path) :] for text in matching]

    @cache
    def is_folder_sent(folder: str) -> bool:
        # The path of one file in a folder does not hand on the others.
        is_named = any(map(_ends_path, texts_after(folder)))
        return folder != "/" and (is_named or is_folder_sent(os.path.dirname(folder)))

    return [
        path
        for path, real in zip(paths, map(resolve, paths), strict=False)
        if not (texts_after(real) or is_folder_sent(os.path.dirname(real)))
    ]


def _ends_path(rest: str) -> bool:
    """Return whether the text after the path of a folder adds no name to that path."""
    first = rest.lstrip("/.")[:1]
    return not (first.isalnum() or first in ("_", "-"))


def _read(folder: str, name: str) -> str:
    descriptor = os.open(os.path.join(folder, name), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    with open(descriptor, "rb") as file:
        return os.fsdecode(file.read() or b"")


def _remove(path: str) -> None:
    """Delete a file or a folder; follow no symbolic link."""
    with suppress(OSError):
        if not stat.S_ISDIR(os.lstat(path).st_mode):
            os.unlink(path)
            return

        import shutil  # executors import this file, and that import takes time

        shutil.rmtree(path, ignore_errors=True)
        if os.path.lexists(path):  # an unpacked archive may have read-only folders
            _make_writable(path)
            shutil.rmtree(path, ignore_errors=True)


def _make_writable(top: str) -> None:
    folders = [top]
    for folder in folders:  # grows during the iteration
        if _is_own_folder(folder):
            os.chmod(folder, 0o700)
            folders += [os.path.join(folder, name) for name in os.listdir(folder)]


if __name__ == "__main__":
    clean_up(*sys.argv[1:])
