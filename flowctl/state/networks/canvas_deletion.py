"""Deletes the stored state of canvases, and frees their places in limits."""

from collections.abc import Sequence
from typing import Any

from peewee import SQL, fn

from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasRow
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, delete, update
from flowctl.state.db.traffic_tables import CallRow, HeldCallRow
lazy from flowctl.state.db import catalogue, table_life

IS_KEPT = "reason = 'ended' AND due_at IS NULL AND canvas = call_id"
"""The SQL condition that a row of `held_call` is the place of a canvas (`calls/kept_places.py`)."""


def free_places(database: Database, ids: Any) -> None:
    """Free the places that these canvases keep; `ids` is a list or a query."""
    canvas = HeldCallRow.canvas
    is_named = among(database, canvas, ids) if isinstance(ids, list) else canvas.in_(ids)
    is_own = [is_named, SQL(f"canvas <> '' AND {IS_KEPT}")]
    update(database, HeldCallRow, is_own, due_at=0)


def forget_canvases(database: Database, ids: Sequence[str]) -> None:
    """Delete all data of canvases except the calls, and free their places."""
    free_places(database, list(ids))
    delete_canvases(database, ids)


def delete_canvases(database: Database, ids: Sequence[str]) -> None:
    """Delete all data of canvases that keep no place, except the calls."""
    for declared in catalogue.with_fate(table_life.Retention.WITH_CANVAS):
        delete(database, declared.table, among(database, declared.table.canvas, ids))
    delete(database, CanvasRow, among(database, CanvasRow.id, ids))


def forget_abandoned(database: Database, *is_deleted: Any) -> None:
    """Delete the failed canvases that cannot continue without the calls about to be deleted.

    A canvas stays while it has a record, or one of its failed steps has: that step can be retried,
    or return from the trash. But it loses its place with its record, by which a user would free it.
    """
    free_places(database, CallRow.select(CallRow.id).where(*is_deleted))

    def has_call(column: Any, *where: Any) -> Any:
        return fn.EXISTS(CallRow.select(SQL("1")).where(CallRow.id == column, *where))

    def has_failure(condition: Any) -> Any:
        is_own = CanvasFailureRow.canvas == CanvasRow.id
        return fn.EXISTS(CanvasFailureRow.select(SQL("1")).where(is_own, condition))

    loses_record = has_call(CanvasRow.id, *is_deleted)
    keeps_record = has_call(CanvasRow.id) & ~loses_record
    loses_step = has_call(CanvasFailureRow.call_id, *is_deleted)
    keeps_step = has_call(CanvasFailureRow.call_id) & ~loses_step
    query = CanvasRow.select(CanvasRow.id).where(
        CanvasRow.failed,
        loses_record | has_failure(loses_step),
        ~keeps_record,
        ~has_failure(keeps_step),
    )
    abandoned = sorted(id_ for (id_,) in database.unlimited.rows(query))
    for chunk in chunks(abandoned):
        forget_canvases(database, chunk)
