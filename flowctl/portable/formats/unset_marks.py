"""Removes marks from JSON, for all readers but converters.

The member `UNSET` of an object lists the fields of a pydantic model that were never set, and the
mark of the types that JSON lacks (`type_marks.py`). The JSON beside it is complete, for paths,
schemas and people.

    >>> without_marks(b'{"name":"Ann","email":null,"$flowctl_unset":["email"]}')
    b'{"name":"Ann","email":null}'
    >>> without_marks(b'{"$flowctl":"","type":"json","size":5,"data":"WzEsMl0="}')
    b'[1,2]'
"""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = ["flowctl.portable.formats.lifted_links"]

import binascii
import re
from typing import Any

from flowctl.portable.formats.lifted_links import put_back
from flowctl.portable.formats.masked_originals import without_originals
from flowctl.portable.formats.type_marks import UNSET as UNSET
from flowctl.portable.formats.type_marks import Marked

UNSET_MARK = b'"$flowctl_unset"'
_MEMBER = rb'"\$flowctl_unset"\s*:\s*\[(?:"[^"\\]*(?:\\.[^"\\]*)*"|[,\s])*\]'
_WITH_COMMA = rb",\s*%b|(?<=\{)\s*%b\s*," % (_MEMBER, _MEMBER)
"""The member with the comma before it, or with the one after it if it is first in its object."""
_ENVELOPE = (
    rb'\{"\$flowctl": ?"", ?"type": ?"json", ?"size": ?\d+, ?"data": ?"([\w+/=]*)"'
    rb'(?:, ?"links": ?(\[[^\]]*\]))?(?:, ?"inside": ?\[[^\]]*\])?\}'
)
"""The reference that carries a marked value outside of any object, once its mark is removed."""
_WITH_PARTS = frozenset({dict, list, Marked})


def without_marks(body: bytes) -> bytes:
    """Return a JSON text without marks; the same object if it has none."""
    if b"$" not in body:
        return body
    body = without_originals(body)
    if UNSET_MARK in body:
        body = re.sub(_WITH_COMMA, b"", body)
    return re.sub(_ENVELOPE, _content, body) if b'"json"' in body else body


def _content(envelope: re.Match[bytes]) -> bytes:
    import json  # few values have an envelope

    try:
        content = put_back(binascii.a2b_base64(envelope[1]), json.loads(envelope[2] or "[]"))
        json.loads(content)  # other text could change the JSON around it
    except (ValueError, RecursionError):
        return envelope[0]
    return without_marks(content)


def unmarked(value: Any) -> Any:
    """Return JSON values without marks; the same object if they have none."""
    return _unmarked_copy(value) if has_marks(value) else value


def has_marks(value: Any) -> bool:
    """Return whether JSON values have a mark at any depth."""
    waiting = [value]
    for item in waiting:
        cls = type(item)
        if cls is dict:
            if UNSET in item:
                return True
            waiting += item.values()
        elif cls is list:
            if len(item) < 8 or not _WITH_PARTS.isdisjoint(map(type, item)):
                waiting += item
        elif cls is Marked:
            return True
    return False


def _unmarked_copy(value: Any) -> Any:
    if type(value) is Marked:
        value = value.value
    if type(value) is dict:
        return {key: _unmarked_copy(item) for key, item in value.items() if key != UNSET}
    return [_unmarked_copy(item) for item in value] if type(value) is list else value
