"""The fields in which the outputs of two calls differ.

`flowctl plan --against` compares the outputs of old and new code. Times and random values differ in
any case, so one version runs a second time: `varies` marks a field that differs between these two
runs as well. Changes with the same `aspect` at the same field have the same `kind`; of the indexes
in a path, only a final one counts.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping
from math import isclose
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from flowctl.base.text.formatting import one_line, plural, printable, size
from flowctl.model.calls.comparisons import FieldChange
from flowctl.model.calls.field_paths import FieldLocation, children, path_text
from flowctl.portable.formats.references import is_reference

Outputs = Mapping[str, Any]
"""All that a call produced, as decoded values: its `RESULT`, and lists such as `(sent)`."""
RESULT = ""
"""The name of the return value among the outputs."""
YIELDED = "(yielded)"
Hide = Callable[[str], str]
"""Returns a text without the values of secrets."""

_MISSING = object()
_TOLERANCE = 1e-12
"""Relative; a sum in another order differs by less."""
_MOST_KINDS = 50
"""Of the changes of one call: those that vary, and those that do not."""
_SHOWN = 60
"""Characters of a value in an example."""
_LENGTH = "length"
_ORDER = "order"
_TYPE = "type"
_VALUE = "value"


class FieldDifference(NamedTuple):
    """A field with two values."""

    location: FieldLocation
    """Begins with the name of an output."""
    aspect: str
    """What differs: `type`, `length`, `order` or `value`."""
    before: Any
    after: Any


def differences(before: Outputs, after: Outputs) -> Iterator[FieldDifference]:
    """Yield the fields that differ. The order of keys does not count, that of lists does.

    >>> before, after = {"": {"a": 1, "b": [True]}}, {"": {"b": [1], "a": 1.0}}
    >>> [difference.location[1:] for difference in differences(before, after)]
    [('b', 0)]
    """
    pending: list[tuple[FieldLocation, Any, Any]] = [
        ((name,), before.get(name, []), after.get(name, [])) for name in {**before, **after}
    ]
    while pending:
        location, old, new = pending.pop()
        if aspect := _aspect(old, new):
            yield FieldDifference(location, aspect, old, new)
        elif isinstance(old, dict | list):
            ours = dict(children(old))
            theirs = dict(children(new))
            pending += [
                ((*location, step), ours.get(step, _MISSING), theirs.get(step, _MISSING))
                for step in reversed({**ours, **theirs})
            ]


def _aspect(old: Any, new: Any) -> str:
    """Return in what two values differ as a whole.

    It is empty if they are equal, or if only their fields can differ.
    """
    if (kind := _type(old)) != _type(new):
        return _TYPE
    if kind == "list":
        if len(old) != len(new):
            return _LENGTH
        ours, theirs = ([_encode(item) for item in items] for items in (old, new))
        return _ORDER if ours != theirs and sorted(ours) == sorted(theirs) else ""
    if kind == "dict" or old == new:
        return ""
    is_rounded = float in (type(old), type(new)) and max(abs(old), abs(new)) < 1e308
    return "" if is_rounded and isclose(old, new, rel_tol=_TOLERANCE) else _VALUE


def _type(value: Any) -> str:
    if is_reference(value):
        return f"stored {value['type']}"
    return "float" if type(value) is int else type(value).__name__


def _encode(value: Any) -> bytes:
    return msgspec.json.encode(value, order="sorted")


def changes(
    before: Outputs, after: Outputs, noise: Iterator[FieldDifference], hide: Hide
) -> tuple[FieldChange, ...]:
    """Return one change of each kind; `noise` is what differs between two runs of the same code."""
    varying = {_cause(difference): difference.after for difference in noise}
    locations = {location for location, aspect in varying if aspect}
    by_kind: tuple[dict[str, FieldChange], ...] = {}, {}

    for difference in differences(before, after):
        location = difference.location
        is_inside = any(location[:end] in locations for end in range(1, len(location)))
        varies = is_inside or _cause(difference) in varying
        # The last index counts: a list may be a pair of a time and a value.
        kind = f"{_path(location, any_index=True)} {location[-1]} {difference.aspect}"

        again = varying.get((location, _VALUE), difference.after)
        is_third = difference.aspect == _VALUE and again not in (
            difference.before,
            difference.after,
        )

        known = by_kind[varies].get(kind)
        # `planning/comparison_totals.py` counts the second runs that gave no third value.
        is_better = known is not None and known.is_third and not is_third
        has_room = known is None and len(by_kind[varies]) < _MOST_KINDS
        if is_better or has_room:
            change = _change(difference, hide(kind), varies, hide)
            by_kind[varies][kind] = replace(change, is_third=is_third)

    return (*by_kind[False].values(), *by_kind[True].values())


def _cause(difference: FieldDifference) -> tuple[FieldLocation, str]:
    """Return what a difference shares with those of other runs; new keys may have random names."""
    if difference.before is _MISSING:
        return difference.location[:-1], ""
    return difference.location, difference.aspect


def _change(difference: FieldDifference, kind: str, varies: bool, hide: Hide) -> FieldChange:
    location, aspect, old, new = difference
    before = hide(_text(old))
    after = hide(_text(new))
    if aspect == _LENGTH:
        before, after = (
            f"{plural(len(items), 'item')} {text}" for items, text in ((old, before), (new, after))
        )
    elif aspect == _ORDER:
        after = f"another order {after}"
    elif isinstance(old, str) and isinstance(new, str):
        before, after = _from_first_difference(before, after)

    return FieldChange(
        field=shortened(hide(_path(location, any_index=True))),
        path=shortened(hide(_path(location))),
        before=shortened(before),
        after=shortened(after),
        kind=kind,
        varies=varies,
    )


def _from_first_difference(old: str, new: str) -> tuple[str, str]:
    """Return two texts without a common beginning that would hide their difference."""
    pairs = enumerate(zip(old, new, strict=False))
    start = next((at for at, (ours, theirs) in pairs if ours != theirs), 0) - _SHOWN // 3
    return (f"…{old[start:]}", f"…{new[start:]}") if start > _SHOWN // 3 else (old, new)


def _path(location: FieldLocation, *, any_index: bool = False) -> str:
    path = path_text(location[1:], any_index=any_index)
    if location[0] == RESULT:
        return path
    separator = "" if path.startswith(("[", ".")) else "."
    return f"{location[0]}{separator}{path.removesuffix('.')}"


def _text(value: Any) -> str:
    if value is _MISSING:
        return "(missing)"
    if is_reference(value):
        digest = hashlib.sha256(_encode(value)).hexdigest()[:8]
        return f"{value['type']} of {size(value['size'])}, digest {digest}"
    return json.dumps(value, ensure_ascii=False)


def shortened(text: str, length: int = _SHOWN) -> str:
    """Return the beginning of a text of users, in one printable line."""
    return printable(one_line(text[: 10 * length], length))
