"""Drops the steps that their canvases have omitted, but whose messages may return.

The undo of a purge runs such a step, unless a part around it is closed. Its own canvas may have
ended by then, so only the records of the calls lead to these parts.
"""

from collections.abc import Sequence

from peewee import SQL

from flowctl.model.calls.cancellation_keys import keys_of_parts
from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.pointers import Path, Pointer, path_text, read_pointer
from flowctl.model.ids import CallId, steps_of, with_dropped_steps, with_returning_steps
from flowctl.state.calls.dropped import drop, find_marks
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.rows import bump_revision, select
from flowctl.state.db.traffic_tables import IS_UNFINISHED, IS_UNRUN, CallRow

_POINTER = "SELECT id, canvas FROM call WHERE id = {0}"


def note(database: Database, run_id: str) -> None:
    """Note that a run has such a step. The records of other runs are never searched."""
    if not _has_any(database, run_id):
        bump_revision(database)
        drop(database, [with_returning_steps(run_id)])


def drop_within(database: Database, parts: Sequence[tuple[Canvas, Path]]) -> None:
    """Let workers drop such steps of the canvases inside these parts."""
    run_ids = sorted({tree.run_id for tree, _ in parts})
    canvases = [id_ for run_id in run_ids for id_ in _canvases_of(database, run_id)]
    pointers = _outer_pointers(database, canvases)
    closed = {steps_of(tree.id, path_text(part)) for tree, part in parts}
    if inside := [id_ for id_ in canvases if closed.intersection(_keys_around(id_, pointers))]:
        bump_revision(database)
        drop(database, [*map(with_dropped_steps, run_ids), *map(steps_of, inside)])


def _has_any(database: Database, run_id: str) -> bool:
    return bool(find_marks(database, [with_returning_steps(run_id)]))


def _canvases_of(database: Database, run_id: str) -> list[CallId]:
    if not _has_any(database, run_id):
        return []
    is_unrun_or_restored = SQL(IS_UNFINISHED), SQL(f"({IS_UNRUN} OR status = 'queued')")
    rows = select(database, [CallRow.canvas], CallRow.run_id == run_id, *is_unrun_or_restored)
    steps = (read_pointer(text) for (text,) in rows)
    return sorted({step.canvas for step in steps if step and step.keep and not step.cleans_up})


def _outer_pointers(database: Database, canvases: Sequence[CallId]) -> dict[CallId, Pointer]:
    """Return where these canvases, and all around them, are steps."""
    pointers: dict[CallId, Pointer] = {}
    while canvases:
        rows = look_up(database, _POINTER, [(id_,) for id_ in canvases])
        level = {id_: pointer for id_, text in rows if (pointer := read_pointer(text))}
        pointers |= level
        canvases = sorted({pointer.canvas for pointer in level.values()} - pointers.keys())
    return pointers


def _keys_around(canvas: CallId, pointers: dict[CallId, Pointer]) -> list[str]:
    """Return the keys of the parts around a canvas."""
    keys: list[str] = []
    visited: set[CallId] = set()
    while canvas in pointers and canvas not in visited:
        visited.add(canvas)
        keys += keys_of_parts(pointers[canvas])
        canvas = pointers[canvas].canvas
    return keys
