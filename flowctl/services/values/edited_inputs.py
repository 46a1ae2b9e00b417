"""Keeps the marks of the parts that a user has not changed in the input of a call. Pure."""

import json
from typing import Any

from flowctl.portable.formats import json_values
from flowctl.portable.formats.references import inline_json, inline_reference, is_reference
from flowctl.portable.formats.type_marks import UNSET, Mark, mark_in, marked, unset_keys
from flowctl.portable.formats.unset_marks import UNSET_MARK, unmarked, without_marks
from flowctl.portable.formats.written_numbers import (
    dump_as_written,
    fraction_reader,
    keeping_digits,
)


def with_marks(before: bytes, edited: bytes) -> bytes:
    """Return edited JSON in which fields that were unset and kept their value are unset again.

    Values keep their types and time zones too.

    >>> with_marks(b'{"a": null, "b": null, "$flowctl_unset": ["a", "b"]}', b'{"a": 1, "b": null}')
    b'{"a": 1, "b": null, "$flowctl_unset": ["b"]}'
    """
    if UNSET_MARK not in before:
        return edited
    try:
        with keeping_digits():
            given = json_values.parser(fraction_reader() or float)(without_marks(edited).decode())
            value = _marked(json.loads(before), given)
            return dump_as_written(value, ensure_ascii=False, allow_nan=False).encode()
    except ValueError, RecursionError:  # the check of the input reports it
        return edited


def _marked(before: Any, edited: Any) -> Any:
    if is_reference(before) and not is_reference(edited) and (content := inline_json(before)):
        former = json.loads(content)
        body = json_values.dump(_marked(former, edited)).encode()
        return marked(inline_reference(body), _kept(mark_in(before), former, edited))
    if isinstance(before, list) and isinstance(edited, list):
        return list(map(_marked, _counterparts(before, edited), edited, strict=False))
    if not (isinstance(before, dict) and isinstance(edited, dict)):
        return edited
    members = {key: _marked(before.get(key), item) for key, item in edited.items()}
    unset = [key for key in _same_keys(before, edited) if key in unset_keys(before)]
    members = members | {UNSET: unset} if unset else members
    return marked(members, _kept(mark_in(before), before, edited)) if members else members


def _kept(mark: Mark, before: Any, edited: Any) -> Mark:
    """Return what a mark still states about an edited value."""
    if _text(before) == _text(edited):
        return mark
    if type(before) is not type(edited):
        return {}

    # The constructor computes fields again. A copy of a changed field would undo the edit, and the
    # receiver takes only `fields` that agree with the JSON.
    kept = {key: part for key, part in mark.items() if key not in ("computed", "whole")}
    if isinstance(before, dict):
        same = _same_keys(before, edited)
        changed = before.keys() - same
        if "fields" in kept:
            kept["fields"] = {
                name: part for name, part in kept["fields"].items() if name not in changed
            }
        if "defaults" in kept:
            kept["defaults"] = [name for name in kept["defaults"] if name in same]
        if "members" in kept:
            kept["members"] = {
                key: _kept(part, before.get(key), edited[key])
                for key, part in kept["members"].items()
                if key in edited
            }
    elif isinstance(before, list) and "order" in kept and len(before) != len(edited):
        del kept["order"], kept["items"]
    return kept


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
