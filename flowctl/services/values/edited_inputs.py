"""Keeps the unset fields of pydantic models unset when a user edits the input of a call. Pure."""

import json
from typing import Any

from flowctl.portable.formats import json_values
from flowctl.portable.formats.unset_marks import UNSET, UNSET_MARK, unmarked


def with_marks(before: bytes, edited: bytes) -> bytes:
    """Return edited JSON in which fields that were unset and kept their value are unset again.

    >>> with_marks(b'{"a": null, "b": null, "$flowctl_unset": ["a", "b"]}', b'{"a": 1, "b": null}')
    b'{"a": 1, "b": null, "$flowctl_unset": ["b"]}'
    """
    if UNSET_MARK not in before:
        return edited
    try:
        value = _marked(json.loads(before), unmarked(json_values.parse(edited.decode())))
        return json_values.dump(value).encode()
    except ValueError, RecursionError:  # the check of the input reports it
        return edited


def _marked(before: Any, edited: Any) -> Any:
    if isinstance(before, list) and isinstance(edited, list):
        return list(map(_marked, _counterparts(before, edited), edited, strict=False))
    if not (isinstance(before, dict) and isinstance(edited, dict)):
        return edited
    members = {key: _marked(before.get(key), item) for key, item in edited.items()}
    mark = before.get(UNSET)
    unset = [key for key in _same_keys(before, edited) if isinstance(mark, list) and key in mark]
    return members | {UNSET: unset} if unset else members


def _counterparts(before: list[Any], edited: list[Any]) -> list[Any]:
    """Return the former item for each one of a list, whose items may be moved, added or removed."""
    equal = {_text(item): item for item in before}
    left = equal.keys() - map(_text, edited)
    changed = [item for item in before if isinstance(item, dict) and _text(item) in left]
    is_aligned = len(before) == len(edited)

    def counterpart(index: int, item: Any) -> Any:
        text = _text(item)
        if is_aligned and _text(before[index]) == text:
            return before[index]
        if text in equal:
            return equal[text]
        if is_aligned and _text(before[index]) in left:
            return before[index]
        candidates = changed if isinstance(item, dict) else []
        return max(candidates, key=lambda other: len(_same_keys(other, item)), default=None)

    return [counterpart(index, item) for index, item in enumerate(edited)]


def _same_keys(before: dict[str, Any], edited: dict[str, Any]) -> list[str]:
    return [key for key in edited if key in before and _text(before[key]) == _text(edited[key])]


def _text(value: Any) -> str:
    """Return a text that is equal for equal JSON; in Python, 0 equals False."""
    return json.dumps(unmarked(value), sort_keys=True)
