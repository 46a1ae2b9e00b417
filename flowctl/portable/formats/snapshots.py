"""Keeps arguments as they are now, if they are sent later: in steps, and sends of many calls.

A loop may reuse one array or one file for each of its values, or give the same large array to every
call.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
import weakref
from contextlib import suppress
from typing import IO, Any

from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.file_copies import FileCopy, LaterFileCopy, fingerprint
from flowctl.portable.formats.type_marks import Marked
from flowctl.portable.formats.value_formats import FORMATS, open_source, type_name

_SCALARS = (str, int, float, bool, bytes, type(None))
_IN_MEMORY = 32 << 10
_BLOCK = 1 << 20


class Snapshot:
    """A value in its format. A large one is in a temporary file, which ends with this object."""

    def __init__(self, kind: str, facts: dict[str, Any], file: IO[bytes]) -> None:
        self.kind = kind
        self._facts = facts
        self._source: str | bytes
        if file.seek(0, os.SEEK_END) <= _IN_MEMORY:
            file.seek(0)
            self._source = file.read()
            return
        self._source = f"{file.name}.kept"
        os.link(file.name, self._source)
        weakref.finalize(self, _remove, self._source, os.getpid())

    def write(self, file: IO[bytes]) -> dict[str, Any]:
        """Write the content, and return the facts for its reference, as `Format.write` does."""
        with open_source(self._source) as content:
            shutil.copyfileobj(content, file, _BLOCK)
        return self._facts


class _Unwritable(Snapshot):
    """A value whose error the send reports.

    It is not read again: a file would give only its rest.
    """

    def __init__(self, kind: str, error: Exception) -> None:
        self.kind = kind
        self._error = error

    def write(self, _file: IO[bytes]) -> dict[str, Any]:
        raise self._error


_taken: weakref.WeakValueDictionary[tuple[str, str, bytes], Snapshot] = (
    weakref.WeakValueDictionary()
)
"""By their content."""


def snapshot(value: Any) -> Any:
    """Return a value with new containers, and a `Snapshot` for each array, table or open file.

    Files may be too large for a copy, so the send fails if a `FileCopy` has changed.
    """
    if type(value) in _SCALARS:
        return value
    if isinstance(value, DICTS):
        return {key: snapshot(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [snapshot(item) for item in value]
    if type(value) is Marked:
        return Marked(snapshot(value.value), value.mark)
    return _kept_object(value)


def _kept_object(value: Any) -> Any:
    if isinstance(value, FileCopy) and not isinstance(value, LaterFileCopy):
        marked = LaterFileCopy(value)
        marked.fingerprint = fingerprint(value)
        return marked
    kind = type_name(type(value))
    if kind == "bytes":
        return bytes(value)
    if kind and kind != "file":
        try:
            return _take(kind, value)
        except (ValueError, TypeError, ImportError, RuntimeError) as error:
            return _Unwritable(kind, error)
    return value


def _take(kind: str, value: Any) -> Snapshot:
    with tempfile.NamedTemporaryFile(prefix="flowctl-") as file:
        facts = FORMATS[kind].write(value, file.file)
        file.seek(0)
        digest = hashlib.sha256()
        while block := file.read(_BLOCK):
            digest.update(block)
        content = kind, repr(facts), digest.digest()
        return _taken.get(content) or _taken.setdefault(content, Snapshot(kind, facts, file))


def _remove(path: str, owner: int) -> None:
    if os.getpid() == owner:  # not at the exit of a forked process
        with suppress(OSError):
            os.unlink(path)
