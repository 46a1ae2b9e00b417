"""Deletes the temporary files of a killed call.

`temporary_files.py` writes what this reads. Tasks can write there too, so this must run with
the rights of the executor.

The folder of an executor has these files; entries end with a zero byte:

    BEGUN     the time at which the running call began, or zero
    JOURNAL   CREATED or SENT and a path; an empty entry marks the end of a call
    SUSPECTS  after a kill: that time, then the other paths that have changed during the call

What `tempfile` has created for the killed call is deleted at once. A suspect may belong to anyone
who shares the temporary folder, so it is deleted only after nobody has used it for ten days.
"""

from __future__ import annotations

import os
import stat
import struct
import sys
from bisect import bisect_left
from contextlib import suppress
from functools import cache
from time import time  # noqa: TID251 - the times of files

BEGUN = ".flowctl-begun"
JOURNAL = ".flowctl-journal"
SUSPECTS = ".flowctl-suspects"
TIME = struct.Struct("d")
NO_CALL = TIME.pack(0)
UNUSED_SECONDS = 10 * 24 * 3600.0
"""The age at which systemd deletes any file in /tmp, so that no program can rely on more."""
CREATED = "+"
"""The call has created this path through `tempfile`."""
SENT = ">"
"""The call has sent this text to another call, which may need the file at its beginning."""
_PREFIX = "flow-"
_NAME_LENGTH = len(_PREFIX) + 14
_CLOCK_STEP = 0.02
"""Seconds by which the times of files may lag behind the clock."""


def folder_prefix(worker_token: str) -> str:
    """Return the beginning of the names of the folders of a worker's executors."""
    return _PREFIX + worker_token[:8]


def folder_name(token: str) -> str:
    """Return the name of the folder of an executor."""
    return folder_prefix(token) + token[-6:]


def clean_up(parent: str, name: str) -> None:
    """Clean the folder `name` of an ended executor, or all whose names begin with a prefix.

    An empty name selects none. In any case, delete the suspects that have expired.
    """
    for folder in filter(_is_own_folder, _folders(parent, _PREFIX)):
        # Without its files, nothing shows what may be deleted.
        with suppress(OSError, struct.error):
            if name and os.path.basename(folder).startswith(name):
                _clean(folder)
        with suppress(OSError, struct.error):
            _delete_expired(folder)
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


def _own_user() -> int:
    """Return the user as which this thread uses files; the kernel gives it each new pipe."""
    reading, writing = os.pipe()
    try:
        return os.fstat(reading).st_uid
    finally:
        os.close(reading)
        os.close(writing)


def _is_own_folder(path: str) -> bool:
    try:
        status = os.lstat(path)
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == _own_user()


def _clean(folder: str) -> None:
    """Delete what the last call has created and not sent to others, unless it has ended."""
    try:
        entries = os.fsdecode(_read(folder, JOURNAL)).rpartition("\0\0")[2].split("\0")[:-1]
        (began,) = TIME.unpack(_read(folder, BEGUN) or NO_CALL)
    finally:
        for name in (JOURNAL, BEGUN):
            _remove(os.path.join(folder, name))

    created = [entry[1:] for entry in entries if entry.startswith(CREATED)]
    sent = [entry[1:] for entry in entries if entry.startswith(SENT)]
    for path in _not_sent(created, sent):
        _remove(path)

    if began and (suspects := _not_sent(_changed_since(os.path.dirname(folder), began), sent)):
        with open(os.path.join(folder, SUSPECTS), "xb") as file:
            file.write(TIME.pack(began) + os.fsencode("\0".join(suspects)))


def _changed_since(parent: str, began: float) -> list[str]:
    """Return the entries of this user that have changed since a time, except executors' folders."""
    changed = []
    for entry in os.scandir(parent):
        with suppress(OSError):
            status = entry.stat(follow_symlinks=False)
            if status.st_uid == _own_user() and status.st_ctime >= began - _CLOCK_STEP:
                changed.append(entry.path)
    return sorted(set(changed) - set(_folders(parent, _PREFIX)))


def _delete_expired(folder: str) -> None:
    record = os.path.join(folder, SUSPECTS)
    killed = os.lstat(record).st_mtime
    if time() - killed < UNUSED_SECONDS:
        return

    content = _read(folder, SUSPECTS)
    (began,) = TIME.unpack_from(content)
    for path in os.fsdecode(content[TIME.size :]).split("\0"):
        with suppress(OSError):
            if _was_used_only_between(path, began - _CLOCK_STEP, killed):
                _remove(path)
    _remove(record)


def _was_used_only_between(path: str, first: float, last: float) -> bool:
    """Return whether all at a path was written between two times, and was not used afterwards.

    Raises:
        OSError: a file is locked, or cannot be read.
    """
    import fcntl

    paths = [path]
    for inner in paths:  # grows during the iteration
        status = os.lstat(inner)
        is_folder, is_file = stat.S_ISDIR(status.st_mode), stat.S_ISREG(status.st_mode)
        # The use of a socket or pipe leaves no time, and a mere listing sets that of a folder.
        if not (is_folder or is_file or stat.S_ISLNK(status.st_mode)):
            return False
        if not first <= status.st_ctime <= last or (is_file and status.st_atime > last):
            return False
        if os.path.ismount(inner):
            return False

        if is_folder:
            paths += [os.path.join(inner, name) for name in os.listdir(inner)]
        elif is_file:
            with open(inner, "rb") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return True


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


def _read(folder: str, name: str) -> bytes:
    descriptor = os.open(os.path.join(folder, name), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    with open(descriptor, "rb") as file:
        return file.read() or b""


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
