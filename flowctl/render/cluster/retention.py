"""The table of records that retention removes."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from flowctl.model.cluster.retention import Collected
from flowctl.render.basics.table import Field, Table, build
from flowctl.text.formatting import duration

_KIND = Field("kind")
_AGE = Field("older_than", show=lambda value, _now: duration(value))
_WHO = Field("who", show=lambda value, _now: str(value) or "the scheduler")


def collection_table(values: Iterable[Collected], now: datetime, *, is_done: bool) -> Table:
    """Return the number of removed records by kind, or of those to remove."""
    count = Field("count", right=True, title="REMOVED" if is_done else "TO REMOVE")
    fields = (_KIND, _AGE, _WHO, count)
    return build("records", fields, values, now, name=lambda row: str(row.kind))
