"""Tables of the calls that wait for a decision.

A value of None is hidden: the account may not read payloads.
"""

from __future__ import annotations

import json
import unicodedata
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import msgspec

from flowctl.model.calls.approvals import Approval
from flowctl.model.calls.values import Value
from flowctl.render.basics.message_bodies import with_descriptions
from flowctl.render.basics.table import Field, Sheet, Table, build
from flowctl.render.calls.call_tables import body_text, body_value, is_text
from flowctl.render.networks.flow_tables import properties
from flowctl.text.formatting import NOTHING, age, duration, plural

_HIDDEN = "(hidden)"
_MOST_SHOWN = 100_000
"""Characters of a value."""
_EXCERPTS = ((20_000, 5000), (2000, 5000), (200, 5000), (200, 200), (80, 20), (40, 3))
"""The characters of each text and the items of each list that are tried, until a value fits."""


def _id(value: Any, _now: datetime) -> str:
    return str(value)[:12]


def _left(value: Any, now: datetime) -> str:
    return f"in {duration(max(0, round((value - now).total_seconds())))}" if value else NOTHING


_FIELDS = (
    Field("id", show=_id),
    Field("socket"),
    Field("since", show=age, title="WAITING"),
    Field("expires_at", show=_left, title="EXPIRES"),
    Field("run_id", show=_id, title="RUN", wide=True),
    Field("network", wide=True),
)
_VALUE = Field("value", lambda approval: body_text(approval.value) if approval.value else _HIDDEN)


def approvals(
    pending: Sequence[Approval], now: datetime, *, page: int = 1, is_cut: bool = False
) -> Table:
    """Return the table of approvals; its documents have the whole values."""
    shown = f"the oldest {len(pending):,}" if page == 1 else f"page {page}"
    footer = f"{shown}; --page {page + 1} lists the next" if is_cut else ""
    table = build("approvals", (*_FIELDS, _VALUE), pending, now, name=lambda a: a.id, footer=footer)
    for document, approval in zip(table.items, pending, strict=True):
        document["value"] = approval.value and body_value(approval.value)
    return table


def approval_sheet(approval: Approval, now: datetime) -> Sheet:
    """Return everything about one approval."""
    (document,) = approvals([approval], now).items
    text = value_text(approval.value)
    return Sheet(
        "approval",
        approval.id,
        properties(_FIELDS, approval, now),
        document,
        texts=(("Value", text),),
    )


def value_text(value: Value | None) -> str:
    """Return a value for the person who decides: omissions are named, no character is invisible."""
    if value is None:
        return _HIDDEN
    value = with_descriptions(value)
    document = body_value(value)
    if isinstance(document, str):
        text = document if is_text(value) else body_text(value)
    else:
        text = msgspec.json.format(value.body).decode()
        for characters, items in _EXCERPTS:
            if len(text) > _MOST_SHOWN:
                text = json.dumps(
                    _excerpt(document, characters, items), indent=2, ensure_ascii=False
                )
    return "".join(map(_visible, _shortened(text, _MOST_SHOWN)))


def _excerpt(part: Any, characters: int, items: int) -> Any:
    """Return a JSON value with shortened texts and lists; objects keep all their fields."""
    if isinstance(part, str):
        return _shortened(part, characters)
    if isinstance(part, dict):
        return {name: _excerpt(field, characters, items) for name, field in part.items()}
    if not isinstance(part, list):
        return part
    shown = [_excerpt(item, characters, items) for item in part[:items]]
    if len(part) > items:
        shown.append(f"… [{plural(len(part) - items, 'item')} not shown]")
    return shown


def _shortened(text: str, most: int) -> str:
    if len(text) <= most:
        return text
    return f"{text[:most]}… [{plural(len(text) - most, 'character')} not shown]"


def _visible(character: str) -> str:
    """Return a character, or its escape if it has no shape or changes the writing direction."""
    if character.isprintable() or character in "\n\t" or unicodedata.category(character) == "Zs":
        return character
    return json.dumps(character)[1:-1]
