"""Tables of the calls that wait for a decision."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Any

import msgspec

from flowctl.model.calls.approvals import Approval
from flowctl.model.calls.values import JSON
from flowctl.render.basics.table import Field, Sheet, Table, build
from flowctl.render.calls.call_tables import body_text, body_value
from flowctl.render.networks.flow_tables import properties
from flowctl.text.formatting import NOTHING, age, duration

_HIDDEN = "(hidden)"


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
_VALUE = Field("value", lambda found: body_text(found.value) if found.value else _HIDDEN)


def approvals(found: Sequence[Approval], now: datetime, *, is_cut: bool = False) -> Table:
    """Return the table of approvals; its documents have the whole values."""
    footer = f"the oldest {len(found):,}; --page 2 lists the next" if is_cut else ""
    table = build("approvals", (*_FIELDS, _VALUE), found, now, name=lambda a: a.id, footer=footer)
    for document, approval in zip(table.items, found, strict=True):
        document["value"] = approval.value and body_value(approval.value)
    return table


def approval_sheet(found: Approval, now: datetime) -> Sheet:
    """Return everything about one approval."""
    (document,) = approvals([found], now).items
    text = body_text(found.value, 10_000) if found.value else _HIDDEN
    if found.value and found.value.content_type == JSON and not isinstance(document["value"], str):
        text = msgspec.json.format(found.value.body).decode()
    return Sheet(
        "approval", found.id, properties(_FIELDS, found, now), document, texts=(("Value", text),)
    )
