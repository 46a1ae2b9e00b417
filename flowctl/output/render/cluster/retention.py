"""The tables of records that retention removes, and of the stores of large values."""

from collections.abc import Iterable
from datetime import datetime

from flowctl.base.text.formatting import NOTHING, duration, size
from flowctl.model.cluster.retention import AGES, Collected
from flowctl.model.cluster.stored_values import StoreUsage
from flowctl.output.render.basics.table import Field, Table, build


def _age_text(row: Collected) -> str:
    """Return the age of records; for images and caches, the time without use."""
    if row.kind in AGES:
        return duration(row.older_than)
    return f"{duration(row.older_than)} unused" if row.older_than > 1 else "all unused"


def _who_text(row: Collected) -> str:
    return (row.who or "the scheduler") if row.kind in AGES else "all agents"


_KIND = Field("kind")
_AGE = Field("older_than", text=_age_text)
_WHO = Field("who", text=_who_text)
_SIZE = Field(
    "size", show=lambda value, _now: NOTHING if value is None else size(value), right=True
)


def collection_table(values: Iterable[Collected], now: datetime, *, is_done: bool) -> Table:
    """Return the number of removed records by kind, or of those to remove."""
    count = Field("count", right=True, title="REMOVED" if is_done else "TO REMOVE")
    fields = (_KIND, _AGE, _WHO, count, _SIZE)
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
