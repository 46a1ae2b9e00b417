"""Keeps arguments as they are now, where they are written only later: in steps, and in sends of many calls.

A loop may reuse one array or one file for each of its values.
"""

from __future__ import annotations

import copy
import io
from typing import Any

from flowctl.portable.formats.file_copies import FileCopy, fingerprint

_SCALARS = (str, int, float, bool, bytes, type(None))
_CHANGEABLE_LIBRARIES = ("numpy.", "pandas.", "polars.")


def snapshot(value: Any) -> Any:
    """Return a value with copies of its lists, dictionaries, arrays, tables and buffers.

    Files may be too large for a copy, so the send fails if one has changed.
    """
    if type(value) in _SCALARS:
        return value
    if isinstance(value, dict):
        return {key: snapshot(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [snapshot(item) for item in value]
    if isinstance(value, FileCopy):
        marked = FileCopy(value)
        marked.fingerprint = value.fingerprint or fingerprint(value)
        return marked
    if isinstance(value, (bytearray, memoryview)):
        return bytes(value)
    return copy.copy(value) if _is_in_changeable_memory(value) else value


def _is_in_changeable_memory(value: Any) -> bool:
    from flowctl.portable.formats.value_formats import type_name  # its imports take time

    if isinstance(value, (io.BytesIO, io.StringIO)):
        return not value.closed
    is_mapped = type(value).__name__ == "memmap"  # it may be larger than the memory
    return type_name(type(value)).startswith(_CHANGEABLE_LIBRARIES) and not is_mapped
