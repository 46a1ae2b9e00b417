"""What the daemons and the open work of 0.6.0 need. Nothing else depends on that release."""

from __future__ import annotations

from collections.abc import Sequence

from peewee import SQL

from flowctl.model.cluster.releases import PREVIOUS
from flowctl.model.ids import CallId, steps_of
from flowctl.state.calls.canvas_rows import CanvasRows, patterns_of
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select, server_time
from flowctl.state.db.traffic_tables import CallRow, WorkerReportRow


def with_former_keys(database: Database, keys: Sequence[str]) -> list[str]:
    """Return keys of `dropped`, and while workers of 0.6.0 run, those by which they drop steps.

    That is the plain ID of the canvas, which also cancels a run that has this ID.
    """
    is_alive = WorkerReportRow.expires_at > server_time(database)
    is_previous = WorkerReportRow.release == PREVIOUS
    if not select(database, [WorkerReportRow.worker], is_alive, is_previous, limit=1):
        return list(keys)
    prefix = steps_of("")
    return [*keys, *(key.removeprefix(prefix) for key in keys if key.startswith(prefix))]


def inner_canvases(rows: CanvasRows, id_: CallId) -> dict[CallId, str]:
    """Return the canvases without `outer_step` that descend from one, each with its `outer`."""
    ids: list[CallId] = []
    for parents in chunks([id_, *patterns_of(rows.database, [id_])]):
        query = CanvasRow.select(CanvasRow.id).join(CallRow, on=(CallRow.id == CanvasRow.id))
        # A canvas is deleted when it finishes. A loop has any number of finished rounds.
        is_child = [SQL("parent <> ''"), CallRow.parent.in_(parents), SQL("status <> 'finished'")]
        query = query.where(CanvasRow.outer_step == "", *is_child)
        ids += [inner for (inner,) in rows.database.rows(query)]
    return {inner: tree.outer for inner, tree in rows.trees(ids).items()}
