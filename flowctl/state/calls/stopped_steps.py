"""Why the steps that a deadline stops were still waiting, such as the last reason of a poll.

The cancellation of a step overwrites its record, and the failure of the composition is written only
after the last step has come back. An event of the deadline's pattern keeps the reasons in between.
"""

from collections.abc import Iterable

from flowctl.base.text.formatting import first_of, one_line
from flowctl.model.calls.calls import Event
from flowctl.model.calls.canvas import Canvas, node_id
from flowctl.model.calls.pointers import Path
from flowctl.state.calls.canvas_rows import CanvasRows
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.rows import write_events

_OVERDUE = "overdue"
_LENGTH = 300
"""Characters of each reason."""
# The record of a running step lacks the failure of its last attempt, but an event may have it.
_REASON = """SELECT id, CASE status
    WHEN 'retrying' THEN error
    WHEN 'running' THEN (SELECT note FROM event WHERE object = {0} AND action = 'retried'
        ORDER BY id DESC LIMIT 1)
    ELSE (SELECT 'held by a limit' FROM held_call WHERE call_id = {0} AND reason || '' = 'limit'
        LIMIT 1)
END FROM "call" WHERE id = {0}"""
_NOTES = f"SELECT id, note FROM event WHERE object = {{0}} AND action = '{_OVERDUE}'"


def note_reasons(
    rows: CanvasRows, canvas: Canvas, deadline: Path, parts: Iterable[tuple[Canvas, Path]]
) -> None:
    """Keep the reasons of the steps in the parts that a deadline closes."""
    database = rows.database
    steps = [(node_id(tree.id, path),) for tree, part in parts for path in rows.steps(tree, part)]
    reasons = {one_line(text, _LENGTH) for _, text in look_up(database, _REASON, steps) if text}
    if not reasons:
        return

    event = Event(
        id=0,
        at=database.clock.now(),
        kind="call",
        object=node_id(canvas.id, deadline),
        action=_OVERDUE,
        note=first_of(sorted(reasons)),
        network=canvas.network,
        run_id=canvas.run_id,
    )
    write_events(database, [event])


def last_reasons(database: Database, canvas: Canvas, deadline: Path) -> str:
    """Return what `note_reasons` has kept; empty if no step had a reason."""
    notes = look_up(database, _NOTES, [(node_id(canvas.id, deadline),)])
    return str(max(notes)[1]) if notes else ""
