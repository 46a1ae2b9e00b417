"""The tables of records that retention removes, and of the stores of large values."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from flowctl.base.text.formatting import duration, size
from flowctl.model.cluster.retention import Collected
from flowctl.model.cluster.stored_values import StoreUsage
from flowctl.output.render.basics.table import Field, Table, build

_KIND = Field("kind")
_AGE = Field("older_than", show=lambda value, _now: duration(value))
_WHO = Field("who", show=lambda value, _now: str(value) or "the scheduler")


def collection_table(values: Iterable[Collected], now: datetime, *, is_done: bool) -> Table:
    """Return the number of removed records by kind, or of those to remove."""
    count = Field("count", right=True, title="REMOVED" if is_done else "TO REMOVE")
    fields = (_KIND, _AGE, _WHO, count)
    return build("records", fields, values, now, name=lambda row: str(row.kind))


def stores_table(values: Iterable[StoreUsage], now: datetime) -> Table:
    """Return the number and size of the values in each store."""
    fields = (
        Field("store"),
        Field("is_current", show=lambda value, _now: "yes" if value else "no", title="CURRENT"),
        Field("values", right=True),
        Field("size", show=lambda value, _now: size(value), right=True),
    )
    return build("stores", fields, values, now, name=lambda row: str(row.store))
