"""Tables of joins: their waiting values and missing arguments."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any

from flowctl.model.calls.joining import Slot
from flowctl.model.summaries import JoinRow
from flowctl.render.basics.table import Field, Sheet, attributes, build, builtin
from flowctl.render.calls.call_tables import body_text, body_value
from flowctl.render.networks.flow_tables import properties
from flowctl.text.formatting import age, plain


def _key(value: Any, _now: datetime) -> str:
    plug, colon, call = str(value).rpartition(":")
    return plain(f"{plug}{colon}{call[:12]}")


JOINS = (
    *attributes("socket rule"),
    Field("key", show=_key),
    *attributes("waiting missing"),
    Field("oldest_at", show=age, title="OLDEST"),
    Field("network", wide=True),
)
joins = partial(build, "joins", JOINS)


VALUES = (
    Field("argument"),
    Field("call", lambda slot: slot.message.id, lambda value, _now: str(value)[:12]),
    Field("run", lambda slot: slot.message.run_id, lambda value, _now: str(value)[:12]),
    Field("plug", lambda slot: slot.message.plug),
    Field("value", lambda slot: body_text(slot.message)),
)


def join_sheet(row: JoinRow, held: Sequence[Slot], now: datetime) -> Sheet:
    """Return everything about one join: its rule and its waiting values."""
    values = [
        {
            "argument": slot.argument,
            "call": slot.message.id,
            "run": slot.message.run_id,
            "value": body_value(slot.message),
        }
        for slot in held
    ]
    named = build("values", VALUES, held, now, name=lambda slot: str(slot.message.id))
    return Sheet(
        kind="join",
        name=row.name,
        properties=properties(JOINS, row, now),
        document={field.key: builtin(field.value(row)) for field in JOINS} | {"values": values},
        tables=(("Values", named),) if held else (),
    )
