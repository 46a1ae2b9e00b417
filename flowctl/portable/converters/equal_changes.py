"""Finds what a value loses although it arrives equal, so that its sender can be warned.

That is the class of an enum, the class of a dict, or the time zone or `fold` of a datetime.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator
from datetime import datetime, timezone
from typing import Any

from flowctl.portable.converters.differences import (
    SEQUENCES,
    Difference,
    field_names,
    fields_set,
    is_equal,
    model_fields,
)
from flowctl.portable.formats.dictionaries import DICTS

_SETS = (set, frozenset)
_PLAIN = frozenset({str, int, float, bool, type(None)})


def lost_of_time(moment: datetime) -> str:
    """Return a warning if a time with only its offset would compute differently; else nothing."""
    zone = moment.tzinfo
    if zone is None and moment.fold:
        return (
            "this datetime arrives without its `fold`, so as the first of two equal hours; "
            "send moment.astimezone(timezone.utc)"
        )

    if zone is None or type(zone) is timezone:
        return ""

    offsets = {datetime(moment.year, month, 1, tzinfo=zone).utcoffset() for month in range(1, 13)}
    if len(offsets) == 1:
        return ""
    return (
        "this datetime arrives with a fixed offset instead of its time zone, so adding days "
        "ignores daylight saving time; send moment.astimezone(timezone.utc), and call "
        "astimezone(ZoneInfo(...)) where it arrives"
    )


def equal_changes(sent: Any, arrived: Any) -> Iterator[Difference]:
    """Yield the parts of a model that `differences` takes as equal, but that arrive changed."""
    if isinstance(sent, enum.Enum):
        if sent is not arrived and sent == arrived:
            yield Difference("", sent, arrived, None)
    elif isinstance(sent, datetime):
        # The sent time has a zone or `fold` to lose, and the arrived one has none left.
        if lost_of_time(sent) and is_equal(sent, arrived) and not lost_of_time(arrived):
            yield Difference("", sent, arrived, None)
    elif isinstance(sent, (*DICTS, *_SETS, *SEQUENCES)):
        yield from _in_items(sent, arrived)
    elif isinstance(sent, type(arrived)):  # a subclass may arrive as the declared class
        yield from _in_fields(sent, arrived)


def _in_items(sent: Any, arrived: Any) -> Iterator[Difference]:
    if type(arrived) is dict and type(sent) is not dict and is_equal(sent, arrived):
        yield Difference("", sent, arrived, None)
    for sent_part, arrived_part in _item_pairs(sent, arrived):
        for change in equal_changes(sent_part, arrived_part):
            yield change._replace(path=f"[...]{change.path}")


def _in_fields(sent: Any, arrived: Any) -> Iterator[Difference]:
    for name in field_names(type(arrived)):
        sent_part = getattr(sent, name, None)
        if type(sent_part) in _PLAIN:
            continue
        for change in equal_changes(sent_part, getattr(arrived, name, None)):
            is_default = name in model_fields(type(sent)) and name not in fields_set(sent)
            is_default = is_default or change.is_default
            yield change._replace(path=f".{name}{change.path}", is_default=is_default)


def _item_pairs(sent: Any, arrived: Any) -> list[tuple[Any, Any]]:
    """Return the keys and items of a collection that may change, each with what has arrived."""
    pairs: Any = ()
    if isinstance(sent, SEQUENCES) and isinstance(arrived, SEQUENCES):
        pairs = () if _PLAIN.issuperset(map(type, sent)) else zip(sent, arrived, strict=False)
    elif isinstance(sent, DICTS) and isinstance(arrived, DICTS):
        pairs = [
            *zip(sent, arrived, strict=False),
            *zip(sent.values(), arrived.values(), strict=False),
        ]
    elif isinstance(sent, _SETS) and isinstance(arrived, _SETS):
        members = {item: item for item in arrived}
        pairs = ((item, members[item]) for item in sent if item in members)
    return [pair for pair in pairs if type(pair[0]) not in _PLAIN]
