"""The deadlines of parts of compositions, which the scheduler enforces.

A deadline is the `due_at` of its pattern. It concerns only steps that are left to run: a part that
has failed before stays open to a retry, with which the deadline begins again.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from math import inf

from peewee import SQL

from flowctl.model.calls.canvas import Canvas, Deadline, moment_of, node_id
from flowctl.model.calls.messages import Message
from flowctl.model.calls.pointers import Path, Pointer, path_text, read_path, read_pointer
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at
from flowctl.state.calls.canvas_closing import Closing, has_succeeded
from flowctl.state.calls.canvas_rows import AFTER_DEADLINE, CanvasRows, LockedCanvas
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasNodeRow, CanvasRow
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.rows import select, server_time, update
from flowctl.state.db.traffic_tables import CallRow

_BATCH = 200
"""Deadlines that are enforced in one transaction."""
_HAS_DEADLINE = SQL("due_at IS NOT NULL")
"""The condition of their index."""


class Deadlines(Repository):
    """The deadlines that have not been enforced."""

    @reading
    def seconds_left(self) -> float:
        """Return the seconds until the earliest one; infinity without any."""
        fields = [CanvasNodeRow.due_at]
        rows = select(self.database, fields, _HAS_DEADLINE, order=fields, limit=1)
        return (rows[0][0] - server_time(self.database)).total_seconds() if rows else inf

    @reading
    def of_patterns(self, canvases: Sequence[CallId]) -> dict[CallId, datetime]:
        """Return the deadlines in these canvases, by the calls of their patterns."""
        return {
            node_id(id_, path): due
            for some in chunks(canvases)
            for id_, path, due in self._in_canvases(some)
        }

    def of_messages(self, messages: Iterable[Message]) -> dict[CallId, datetime]:
        """Return the earliest deadline that would end each of their calls, at any depth."""
        pointers = {message.id: read_pointer(message.canvas) for message in messages}
        steps = {id_: step for id_, step in pointers.items() if step and _may_be_ended(step)}
        return self._of_steps(steps) if steps else {}

    @reading
    def _of_steps(self, steps: Mapping[CallId, Pointer]) -> dict[CallId, datetime]:
        earliest: dict[CallId, datetime] = {}
        while steps := {id_: step for id_, step in steps.items() if _may_be_ended(step)}:
            outer: dict[CallId, Pointer | None] = {}
            deadlines = defaultdict[CallId, dict[Path, datetime]](dict)
            for some in chunks(sorted({step.canvas for step in steps.values()})):
                fields = [CanvasRow.id, CanvasRow.outer_step]
                rows = select(self.database, fields, CanvasRow.id.in_(some))
                outer |= {id_: read_pointer(text) for id_, text in rows}
                for id_, path, due in self._in_canvases(some):
                    deadlines[id_][path] = due

            for id_, step in steps.items():
                for path, due in deadlines[step.canvas].items():
                    if step.path[: len(path)] == path:
                        earliest[id_] = min(due, earliest.get(id_, due))

            steps = {id_: up for id_, step in steps.items() if (up := outer.get(step.canvas))}
        return earliest

    def _in_canvases(self, ids: Sequence[CallId]) -> list[tuple[CallId, Path, datetime]]:
        row = CanvasNodeRow
        fields = [row.canvas, row.path, row.due_at]
        rows = select(self.database, fields, row.canvas.in_(ids), row.due_at.is_null(False))
        return [(id_, read_path(text) or (), due) for id_, text, due in rows if due]

    @writing
    def enforce(self) -> int:
        """Close the parts of some that have passed; return their number."""
        row = CanvasNodeRow
        is_due = [_HAS_DEADLINE, row.due_at <= server_time(self.database)]
        fields = (row.canvas, row.path)
        due = select(self.database, fields, *is_due, order=[row.due_at], limit=_BATCH)
        rows = CanvasRows(self.database)
        locked = rows.lock({id_ for id_, _ in due})
        canvases = {id_: one for id_, one in locked.items() if not has_succeeded(rows, one)}
        for id_, text in due:
            path = read_path(text) or ()
            is_pending = update(self.database, row, [*_is_at(id_, path), *is_due], due_at=None)
            if is_pending and id_ in canvases and _is_running(rows, canvases[id_], path):
                Closing(rows, AFTER_DEADLINE).after_deadline(canvases[id_], path)
        return len(due)


def _may_be_ended(step: Pointer) -> bool:
    return step.has_deadline and not step.is_handler


def _is_running(rows: CanvasRows, canvas: LockedCanvas, path: Path) -> bool:
    """Return whether the pattern at a position waits for a step that is not dropped already."""
    id_ = canvas.tree.id
    is_waiting = [CallRow.id == node_id(id_, path), CallRow.status == CallStatus.WAITING]
    if canvas.is_closed_at(path) or not select(rows.database, [CallRow.id], *is_waiting):
        return False
    return rows.has_open_steps(id_, path)


def renew_deadlines(rows: CanvasRows, canvas: Canvas, steps: Sequence[Path]) -> None:
    """Let the deadlines around reopened steps begin again, unless other steps are open there."""
    database = rows.database
    now = database.clock.now()
    reopened = Counter(step[:depth] for step in steps for depth in range(len(step)))
    for path, count in sorted(reopened.items()):
        node = at(canvas.program, path)
        if isinstance(node, Deadline) and rows.running_branches(canvas.id, path) <= count:
            renewed = moment_of(node.at, now) + server_offset(database)
            update(database, CanvasNodeRow, _is_at(canvas.id, path), due_at=renewed)
            database.announce_due()


def server_offset(database: Database) -> timedelta:
    """Return what to add to a deadline for the clock of the database server, which hosts share."""
    now = database.clock.now()
    return server_time(database) - now if database.driver.now else timedelta()


def _is_at(canvas: CallId, path: Path) -> list[object]:
    return [CanvasNodeRow.canvas == canvas, CanvasNodeRow.path == path_text(path)]
