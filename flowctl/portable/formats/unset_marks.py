"""The member by which the JSON of a pydantic model names the fields that were never set.

The JSON has all fields, for paths, schemas and readers without the model. Only a receiver that
constructs a model needs the mark; `without_marks` removes it for all others.

    >>> without_marks(b'{"name":"Ann","email":null,"$flowctl_unset":["email"]}')
    b'{"name":"Ann","email":null}'
"""

from __future__ import annotations

import re
from typing import Any

from flowctl.portable.formats.masked_originals import without_originals

UNSET = "$flowctl_unset"
"""Its value is a list of the keys of the unset fields."""
UNSET_MARK = b'"$flowctl_unset"'
_MEMBER = rb'"\$flowctl_unset"\s*:\s*\[(?:"(?:[^"\\]|\\.)*"|[,\s])*\]'
_WITH_COMMA = rb",\s*%b|(?<=\{)\s*%b\s*," % (_MEMBER, _MEMBER)
"""The member with the comma before it, or with the one after it if it is first in its object."""


def without_marks(body: bytes) -> bytes:
    """Return a JSON text without marks; the same object if it has none."""
    if b"$" not in body:
        return body
    body = without_originals(body)
    return re.sub(_WITH_COMMA, b"", body) if UNSET_MARK in body else body


def unmarked(value: Any) -> Any:
    """Return JSON values without marks; the same object if they have none."""
    return _unmarked_copy(value) if _has_mark(value) else value


def _has_mark(value: Any) -> bool:
    waiting = [value]
    while waiting:
        item = waiting.pop()
        if type(item) is dict:
            if UNSET in item:
                return True
            waiting.extend(item.values())
        elif type(item) is list:
            waiting.extend(item)
    return False


def _unmarked_copy(value: Any) -> Any:
    if type(value) is dict:
        return {key: _unmarked_copy(item) for key, item in value.items() if key != UNSET}
    return [_unmarked_copy(item) for item in value] if type(value) is list else value
