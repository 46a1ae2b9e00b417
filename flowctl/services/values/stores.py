"""The stores of large values: a directory, the state database, or an S3-compatible bucket.

Their methods raise `FileNotFoundError` for a missing value, and `OSError` or `Unavailable`
otherwise.

A `url` names a store: a path, `s3://...`, `DATABASE`, or `HOME` for the directory of the embedded
back end. `DEFAULT` stands for one of the last two.
"""

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Protocol

from flowctl.base.system.files import set_mode, sync_file, sync_folder
from flowctl.errors import Misconfigured, StateUnavailable, Unavailable
from flowctl.model.cluster.stored_values import CHUNK, DATABASE, DEFAULT, HOME, StoredValue
from flowctl.services.control import Control
lazy from flowctl.services.values.buckets import open_bucket

SIGN = ".flowctl-values"
"""A file in a configured directory; without it, the directory is not mounted on this host."""
_DELETED_AT_ONCE = 32
"""Chunks."""


class ValueStore(Protocol):
    """Holds the content of values.

    With `may_link`, a file may become another name of the stored one.
    """

    def put(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Store the content of a file durably."""
        ...

    def get(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Write a value to a new file."""
        ...

    def chunks(self, value_id: str) -> Iterator[bytes]:
        """Yield the content of a value."""
        ...

    def delete(self, value: StoredValue) -> None:
        """Delete a value, or what was written of it."""
        ...


class Directory:
    """One read-only file for each value."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def put(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Link or copy a file, and synchronize it and the folder."""
        target = self._folder / value_id
        target.unlink(missing_ok=True)
        _link_or_copy(path, target, may_link=may_link)
        sync_file(target)
        sync_folder(self._folder)

    def get(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Link or copy the file of a value."""
        _link_or_copy(self._folder / value_id, path, may_link=may_link)

    def chunks(self, value_id: str) -> Iterator[bytes]:
        """Yield the content of a value."""
        return file_chunks(self._folder / value_id)

    def delete(self, value: StoredValue) -> None:
        """Delete the file of a value."""
        (self._folder / value.id).unlink(missing_ok=True)


def _link_or_copy(source: Path, target: Path, *, may_link: bool) -> None:
    if may_link:
        with suppress(OSError):  # another file system, or the file of another user
            os.link(source, target)
            return
    shutil.copyfile(source, target)
    set_mode(target, 0o444)


def file_chunks(path: Path) -> Iterator[bytes]:
    """Yield the content of a file."""
    with path.open("rb") as file:
        yield from iter(partial(file.read, CHUNK), b"")


class DatabaseStore:
    """Rows of `CHUNK` bytes.

    Each has its own transaction, so that commits of calls pass in between.
    """

    def __init__(self, control: Control) -> None:
        self._values = control.store.values

    def put(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Write the chunks of a file."""
        for position, content in enumerate(file_chunks(path)):
            self._values.add_chunk(value_id, position, content)

    def get(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Write the chunks of a value to a file."""
        with path.open("wb") as file:
            file.writelines(self.chunks(value_id))

    def chunks(self, value_id: str) -> Iterator[bytes]:
        """Yield the chunks of a value."""
        positions = count()
        while content := self._values.chunk(value_id, next(positions)):
            yield content

    def delete(self, value: StoredValue) -> None:
        """Delete the chunks of a value in short transactions; the last ones go with its row."""
        for below in range(_DELETED_AT_ONCE, value.size // CHUNK, _DELETED_AT_ONCE):
            self._values.delete_chunks(value.id, below)


def current_store(control: Control) -> str:
    """Return the store that gets new values."""
    settings = control.store.values.settings()
    return resolve(control, settings[0].url if settings else DEFAULT)


def resolve(control: Control, url: str) -> str:
    """Return a store as the rows of values name it."""
    return (HOME if control.settings.embedded else DATABASE) if url == DEFAULT else url


def store_label(control: Control, url: str) -> str:
    """Return a store as people know it."""
    return str(control.store.values.home) if url == HOME else url


def open_value_store(control: Control, url: str) -> ValueStore:
    """Return a store.

    Raises:
        Misconfigured: this host lacks its directory, its credentials or its library.
    """
    if url == DATABASE:
        return DatabaseStore(control)
    if url == HOME:
        control.store.values.home.mkdir(mode=0o700, exist_ok=True)
        return Directory(control.store.values.home)
    if url.startswith("s3://"):
        return open_bucket(control, url)
    if not os.path.exists(Path(url, SIGN)):  # noqa: PTH110 - also without the permission to look
        raise Misconfigured(
            f"the value store {url} is not available on this host",
            remedy="mount the directory at this path, readable and writable for this user",
        )
    return Directory(Path(url))


@contextmanager
def store_errors(control: Control, url: str) -> Iterator[None]:
    """Raise the errors of a store as `Unavailable`, with the cause and the remedy."""
    try:
        yield
    except (OSError, StateUnavailable) as error:
        name = f"the value store {store_label(control, url)}"
        if isinstance(error, OSError):
            is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        elif not (is_full := url == DATABASE and _means_full(error.message)):
            raise

        if is_full:
            remedy = (
                "free space in it (flowctl gc), or choose another one (flowctl store set STORE)"
            )
            raise Unavailable(f"{name} is full", remedy=remedy) from error
        reason = getattr(error, "strerror", None) or error
        raise Unavailable(f"{name} cannot be used: {reason}") from error


def _means_full(message: str) -> bool:
    return "is full" in message or "No space left" in message
