"""Append to a text file once per call, also if the call runs again after its worker was killed.

A journal beside the file (`.NAME.flowctl`) has a table of the last 100,000 or so writes, and after
it the write in progress. The next writer completes that one if its process ended in the middle.

The library entries for CSV and JSON Lines (`flowctl/recipe/library/`) call this.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import struct
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import BinaryIO

from flowctl.portable.formats import charsets

_RECORD = struct.Struct("<16sQII")
"""Digest of the call, and offset, length and checksum of its bytes in the file."""
_BUCKET, _BUCKETS = 4096, 1024
"""The digest selects a bucket, which has its newest records first."""
_PENDING = _BUCKET * _BUCKETS
"""The offset in the journal of the write in progress: its record, then its bytes."""

Lines = Callable[[], Iterator[str]]


def append(path: str, key: str, make: Callable[[Lines], str], encoding: str = "") -> None:
    """Append lines in a file's encoding, unless it still has those appended with `key`.

    `make` returns the lines. It runs while the file is locked, and gets a function that reads the
    file.

    Raises:
        ValueError: the encoding lacks a character.
        OSError: the file cannot be written; it is unchanged.
    """
    digest = hashlib.sha256(key.encode("utf-8", "surrogatepass")).digest()[:16]
    with open(path, "a+b", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with _open_journal(path, file.fileno()) as journal:
            if journal:
                journal.recover()
                if journal.has(digest):
                    return
            content = _content(file, path, make, encoding)
            if journal:
                journal.begin(digest, content)
            _write(file.fileno(), content)
            if journal:
                journal.finish()


def _content(file: BinaryIO, path: str, make: Callable[[Lines], str], encoding: str) -> bytes:
    def lines() -> Iterator[str]:
        file.seek(0)
        return charsets.lines(file, path, encoding)

    text = make(lines)
    start = os.pread(file.fileno(), 4, 0)
    size = os.fstat(file.fileno()).st_size
    last = os.pread(file.fileno(), 4, max(size - 4, 0))
    ends = tuple(charsets.encode(end, start, encoding, appended=True) for end in "\r\n")
    if next(lines(), "") and not last.endswith(ends):
        # The last line of the file has no end, so it gets the one that the new text has.
        text = text[len(text.rstrip("\r\n")) :] + text
    try:
        return charsets.encode(text, start, encoding, appended=True)
    except UnicodeEncodeError as error:
        character = error.object[error.start]
        raise ValueError(
            f"{path}: {character!r} cannot be written in {encoding or 'UTF-8'}"
        ) from None


def _write(file: int, content: bytes) -> None:
    """Append all bytes and sync them, or none."""
    size = os.fstat(file).st_size
    try:
        while content:
            content = content[os.write(file, content) :]
        os.fdatasync(file)
    except BaseException:
        os.ftruncate(file, size)
        raise


@contextmanager
def _open_journal(path: str, file: int) -> Iterator[_Journal | None]:
    folder, name = os.path.split(os.path.realpath(path))
    place = os.path.join(folder, f".{name}.flowctl")
    flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW
    journal = None
    with ExitStack() as opened:
        try:
            number = os.open(place, flags, os.fstat(file).st_mode & 0o666)
        except OSError as error:  # only the file is writable, not its folder
            print(f"cannot open {place} ({error.strerror}): a repeated call will write again")  # noqa: T201
        else:
            opened.callback(os.close, number)
            journal = _Journal(number, file)
        yield journal


class _Journal:
    """The journal of a locked file; both are descriptors."""

    def __init__(self, journal: int, file: int) -> None:
        self._journal = journal
        self._file = file

    def has(self, digest: bytes) -> bool:
        """Return whether a write was finished, and its bytes are still at their place."""
        bucket = os.pread(self._journal, _BUCKET, _place(digest))
        if (at := bucket.find(digest)) < 0:
            return False
        _, offset, length, checksum = _RECORD.unpack_from(bucket, at)
        return bool(zlib.crc32(os.pread(self._file, length, offset)) == checksum)

    def begin(self, digest: bytes, content: bytes) -> None:
        """Record the bytes that are appended next."""
        size = os.fstat(self._file).st_size
        record = _RECORD.pack(digest, size, len(content), zlib.crc32(content))
        with open(self._journal, "wb", closefd=False) as journal:
            journal.seek(_PENDING)
            journal.write(record + content)

    def finish(self) -> None:
        """Move the write in progress to the finished ones."""
        record = os.pread(self._journal, _RECORD.size, _PENDING)
        older = os.pread(self._journal, _BUCKET - _RECORD.size, _place(record))
        os.pwrite(self._journal, record + older, _place(record))
        os.ftruncate(self._journal, _PENDING)

    def recover(self) -> None:
        """Complete an interrupted write.

        Forget it if it had not begun, or if the file was changed since.
        """
        record = os.pread(self._journal, _RECORD.size, _PENDING)
        if len(record) < _RECORD.size:
            return
        _, offset, length, checksum = _RECORD.unpack(record)
        content = os.pread(self._journal, length, _PENDING + _RECORD.size)
        written = os.pread(self._file, length, offset)
        if written and content.startswith(written) and zlib.crc32(content) == checksum:
            _write(self._file, content[len(written) :])
            self.finish()
        else:
            os.ftruncate(self._journal, _PENDING)


def _place(digest: bytes) -> int:
    return int.from_bytes(digest[:4], "little") % _BUCKETS * _BUCKET
