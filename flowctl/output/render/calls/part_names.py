"""Names the parts of a list by the field in which their inputs differ."""

import json
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache

from flowctl.base.text.formatting import one_line, printable
from flowctl.model.calls.values import HIDDEN, Value
from flowctl.output.render.basics.message_bodies import pretty, with_descriptions
lazy from flowctl.model.calls.secret_fields import without_secret_fields

_LONGEST = 48
_MOST_FIELDS = 60
_MOST_IN_NAME = 3
_NAMING_KEYS = ("name", "id", "key", "title", "path", "file", "url")
"""Of the fields that tell the same number of parts apart, these are preferred."""


def part_names(inputs: Sequence[Value | None]) -> list[str]:
    """Return a name for each input; it is empty for one that is unknown.

    >>> part_names([Value(b'{"shop": "a", "file": {"name": "%b"}}' % n) for n in (b"x", b"y")])
    ['x', 'y']
    >>> part_names([Value(b'{"page": 1}'), Value(b'{"page": 2}'), None])
    ['page=1', 'page=2', '']
    """
    parts = [_fields(given) if given else {} for given in inputs]
    keys = _telling_keys([fields for fields in parts if fields])
    return [
        " ".join(fields[key] for key in [key for key in keys if key in fields] or _usual(fields))
        for fields in parts
    ]


def _telling_keys(parts: Sequence[Mapping[str, str]]) -> list[str]:
    """Return the few fields that tell most parts apart."""
    candidates = _by_preference({key: "" for fields in parts for key in fields})
    chosen: list[str] = []

    def count_distinct(*keys: str) -> int:
        return len(
            {tuple(fields[key] for key in keys) for fields in parts if fields.keys() >= {*keys}}
        )

    while candidates and len(chosen) < _MOST_IN_NAME:
        best = max(candidates, key=lambda key: count_distinct(*chosen, key))
        if count_distinct(*chosen, best) <= count_distinct(*chosen):
            break
        chosen.append(best)
    return chosen


def _by_preference(fields: Mapping[str, str]) -> list[str]:
    return sorted(fields, key=lambda key: key.lower().rpartition("_")[2] not in _NAMING_KEYS)


def _usual(fields: Mapping[str, str]) -> list[str]:
    """Return the field that names a part which differs from no other."""
    return _by_preference(fields)[:1]


@lru_cache(2000)
def _fields(given: Value) -> dict[str, str]:
    """Return the first text or number under each key, at any depth, as it is shown."""
    if given.content_type == HIDDEN:
        return {}
    try:
        document = json.loads(without_secret_fields(with_descriptions(given)).body)
    except ValueError, RecursionError:  # it was cut, or is no JSON
        return {"": one_line(pretty(given, most=4 * _LONGEST), _LONGEST)}
    fields: dict[str, str] = {}
    for key, value in _leaves(document):
        is_word = isinstance(value, str) and not value.isdecimal()
        text = value if isinstance(value, str) else json.dumps(value)
        label = text if is_word or not key else f"{key}={text}"
        if label.strip():
            fields.setdefault(key, one_line(printable(label), _LONGEST))
    return fields


def _leaves(document: object) -> Iterator[tuple[str, object]]:
    stack: list[tuple[str, object]] = [("", document)]
    for _ in range(4 * _MOST_FIELDS):
        if not stack:
            return
        key, value = stack.pop()
        if isinstance(value, dict):
            stack += reversed([*value.items()][:_MOST_FIELDS])
        elif isinstance(value, list):
            stack += [(key, item) for item in reversed(value[:_MOST_IN_NAME])]
        elif value is not None:
            yield key, value
