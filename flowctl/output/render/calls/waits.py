"""Tables of what waits in the database.

A row is a `Wait` (`model/calls/waits.py`). `Wait.groups` are the partitions with most calls, or the
oldest joins.
"""

from collections.abc import Sequence
from datetime import datetime

from flowctl.base.text.formatting import age
from flowctl.model.calls.waits import JOIN, Wait
from flowctl.output.render.basics.table import (
    Field,
    Sheet,
    Table,
    attributes,
    build,
    builtin,
    number,
)
from flowctl.output.render.networks.flow_tables import properties

_TOTALS = (
    *attributes("socket reason"),
    Field("count", show=number, right=True, title="CALLS"),
    Field("awaited", title="WAIT FOR"),
    Field("oldest_at", show=age, title="OLDEST"),
    Field("due_at", show=age, title="NEXT DUE"),
    Field("network", wide=True),
)
_GROUP = Field("count", show=number, right=True, title="CALLS"), _TOTALS[4]
"""The columns of a group after its name: CALLS and OLDEST."""


def waits(rows: Sequence[Wait], now: datetime) -> Table:
    """Return the table of waits; its documents have the groups with their numbers."""
    fields = (
        *_TOTALS,
        Field("partitions", lambda wait: wait.groups_text(), title="PARTITIONS / FIELDS"),
    )
    table = build("waits", fields, rows, now)
    for document, wait in zip(table.items, rows, strict=True):
        document |= {"partitions": builtin(wait.groups), "is_estimate": wait.is_estimate}
    return table


def wait_sheet(wait: Wait, now: datetime) -> Sheet:
    """Return everything about one wait, with its partitions or its oldest joins."""
    column = "partition"
    estimated = ", estimated" if wait.is_estimate else ""
    title = f"Partitions with most calls{estimated}"
    if wait.reason == JOIN:
        column = "field"
        title = "Oldest joins"
    fields = (Field(column, lambda group: group.name or group.label), *_GROUP)
    groups = ((title, build("partitions", fields, wait.groups, now)),) if wait.groups else ()
    (document,) = waits([wait], now).items
    return Sheet("wait", wait.name, properties(_TOTALS, wait, now), document, groups)
