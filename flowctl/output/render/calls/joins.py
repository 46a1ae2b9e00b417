"""Tables of joins: their waiting values and missing arguments."""

import re
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any

from msgspec.structs import replace

from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.base.text.formatting import age, one_line, plain
from flowctl.model.calls.joining import Slot
from flowctl.model.calls.values import Value
from flowctl.model.cuts import at_limit
from flowctl.model.summaries import JoinRow
from flowctl.output.render.basics.table import Field, Sheet, attributes, build, builtin
from flowctl.output.render.calls.call_tables import body_text, body_value
from flowctl.output.render.networks.flow_tables import properties

_ID = re.compile(r"\b([0-9a-f]{12})[0-9a-f]{20}$")


def _key(value: Any, _now: datetime) -> str:
    """Return a key with a short form of the ID or digest at its end."""
    return plain(one_line(_ID.sub(r"\1", str(value)), 40))


JOINS = (
    Field("socket"),
    Field("rule", text=lambda row: row.rule_text or row.rule),
    Field("key", show=_key),
    *attributes("waiting missing"),
    Field("oldest_at", show=age, title="OLDEST"),
    Field("times_out_at", show=age, title="TIMEOUT", wide=True),
    Field("network", wide=True),
)
joins = partial(build, "joins", JOINS)


def _shown(slot: Slot) -> Value:
    return Value(hide_links_in_body(slot.message.body), slot.message.content_type)


VALUES = (
    Field("argument"),
    Field("call", lambda slot: slot.message.id, lambda value, _now: str(value)[:12]),
    Field("run", lambda slot: slot.message.run_id, lambda value, _now: str(value)[:12]),
    Field("plug", lambda slot: slot.message.plug),
    Field("value", lambda slot: body_text(_shown(slot))),
)


def join_sheet(row: JoinRow, held: Sequence[Slot], now: datetime) -> Sheet:
    """Return everything about one join: its rule and its waiting values."""
    values = [
        {
            "argument": slot.argument,
            "call": slot.message.id,
            "run": slot.message.run_id,
            "value": body_value(_shown(slot)),
        }
        for slot in held
    ]
    named = build("values", VALUES, held, now, name=lambda slot: str(slot.message.id))
    total = sum(row.waiting.values())
    cuts = (
        (at_limit(len(held), "oldest", total)._replace(is_limit=False),)
        if total > len(held)
        else ()
    )
    return Sheet(
        kind="join",
        name=row.name,
        properties=properties(JOINS, row, now),
        document={field.key: builtin(field.value(row)) for field in JOINS} | {"values": values},
        tables=(("Values", replace(named, cuts=cuts)),) if held else (),
        cuts=cuts,
    )
