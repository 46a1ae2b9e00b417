"""The stored failures of canvases: where they are, and their removal when a step is retried.

A row of `canvas_failure` has the position at which a canvas has failed, and the call that caused
it. The `exit` of the canvas receives the failure as a message; `reports_of` finds the calls of
these messages.
"""

from collections import defaultdict
from collections.abc import Sequence
from functools import cache

from peewee import SQL

from flowctl.model.addresses import has_short_name
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.canvas import COMPLETE, Breakage, Canvas, around, children, node_id
from flowctl.model.calls.pointers import Path, Pointer, path_text, read_path, read_pointer
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import pointer_of
from flowctl.state.calls.canvas_closing import Closing, has_final_failure, omitting_canvas
from flowctl.state.calls.canvas_deadlines import renew_deadlines
from flowctl.state.calls.canvas_rows import CANCELLED, CanvasRows, LockedCanvas
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, delete, select, update
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.networks.call_ends import record_reopened
lazy from flowctl.state.calls import former_records


class CanvasFailures:
    """Reads and removes the failures of canvases within one transaction."""

    def __init__(self, rows: CanvasRows) -> None:
        self._rows = rows
        self._database = rows.database

    def breakages(self, canvases: Sequence[str], causes: Sequence[str]) -> list[Breakage]:
        """Return where these canvases have failed, and where these calls have failed a canvas."""
        fields = (CanvasFailureRow.canvas, CanvasFailureRow.path, CanvasFailureRow.call_id)
        conditions = [among(self._database, fields[0], some) for some in chunks(canvases)]
        conditions += [among(self._database, fields[2], some) for some in chunks(causes)]
        return [
            Breakage(Pointer(canvas, read_path(path) or ()), cause)
            for condition in conditions
            for canvas, path, cause in select(self._database, fields, condition, order=fields[:2])
        ]

    def carriers(self, ids: Sequence[CallId], causes: Sequence[str]) -> dict[CallId, Canvas]:
        """Return the calls that carry the failure of these canvases or steps outwards.

        These are the tasks that have returned the canvases, and the reports, at all levels. Each
        has its canvas.
        """
        by_call: dict[CallId, Canvas] = {}
        while ids or causes:
            broken = [breakage.pointer.canvas for breakage in self.breakages((), causes)]
            level: dict[CallId, Canvas] = {}
            for canvas in self._rows.trees([*ids, *broken]).values():
                level |= dict.fromkeys(
                    reports_of(self._database, canvas, CallStatus.FAILED), canvas
                )
                if canvas.is_returned:
                    level[canvas.id] = canvas
            ids = ()
            causes = sorted(level.keys() - by_call.keys())
            by_call |= level
        return by_call

    def reopen(self, steps: Sequence[str]) -> None:
        """Continue the canvases of failed steps that are retried, and all canvases around them."""
        while steps:
            paths: dict[CallId, list[Path]] = defaultdict(list)
            for breakage in self.breakages((), steps):
                paths[breakage.pointer.canvas].append(breakage.pointer.path)
            locked = self._rows.lock(paths)
            steps = [call for id_ in locked for call in self._clear(locked[id_], paths[id_])]

    def is_taken(self, canvas: LockedCanvas, path: Path) -> bool:
        """Return whether a handler has a failure that has closed a part, which will end with it.

        The failure stays, and a retry runs only the handler, as it does once the part has ended.
        """
        is_cause = path_text(path) in canvas.closed.values()
        if not (is_cause and pointer_of(canvas.tree, path).is_handler):
            return False
        return self._rows.has_failure(canvas.tree.id, path)

    def replace(self, canvas: LockedCanvas, path: Path) -> None:
        """Remove the failure of a step, if any, because the step has a new outcome."""
        self.reopen(self._clear(canvas, [path]))

    def abandon(self, id_: CallId) -> str:
        """Close the reports of a canvas that starts again as another call.

        Return its pointer in an outer canvas.
        """
        canvas = self._rows.trees([id_]).get(id_)
        if canvas is None:
            return ""
        self.reopen(self._supersede_reports(canvas))
        return canvas.outer

    def omitted_steps(self, calls: Sequence[str]) -> list[Breakage]:
        """Return where those of these failed calls are whose map omits them if they are cancelled.

        A map that is itself among the calls ends with them instead.
        """
        ending = set(calls)
        return [
            breakage
            for breakage in self.breakages((), calls)
            if (canvas := omitting_canvas(self._rows, breakage.pointer))
            and canvas.tree.id not in ending
            and not self._rows.has_failure(breakage.cause, ())  # it only fails with its own steps
        ]

    def give_up(self, steps: Sequence[str]) -> None:
        """End the other branches of running canvases, since these failed steps get no retry."""
        is_running = cache(self._rows.has_open_steps)  # closing ends no branch
        failed = []
        for breakage in self.breakages((), steps):
            pointer: Pointer | None = breakage.pointer
            while pointer and (canvas := self._rows.lock([pointer.canvas]).get(pointer.canvas)):
                if is_running(pointer.canvas):
                    position = _at_position(canvas.tree, [pointer.path])
                    update(self._database, CanvasFailureRow, position, failure=BY_USER)
                    failed.append((canvas, pointer.path, True))
                    break
                pointer = read_pointer(canvas.tree.outer)
        Closing(self._rows, CANCELLED).after_final_failures(failed)

    def _clear(self, canvas: LockedCanvas, paths: Sequence[Path]) -> list[CallId]:
        """Remove failures; return the calls that no longer carry a failure outwards."""
        tree = canvas.tree
        paths = [path for path in paths if not self.is_taken(canvas, path)]
        deleted = sum(
            delete(self._database, CanvasFailureRow, *_at_position(tree, some))
            for some in chunks(paths)
        )
        if not deleted or has_final_failure(canvas):  # its error plugs get that only once
            return []

        if not (canvas.closed or self._rows.has_failure(tree.id, ())):
            canvas.has_failures = False
            self._rows.save(canvas)
        renew_deadlines(self._rows, tree, paths)

        patterns = {node_id(tree.id, near) for path in paths for near in around(path)}
        has_ended = CallRow.status.in_([CallStatus.CANCELLED, CallStatus.FAILED])
        for some in chunks(sorted(patterns)):
            where = [CallRow.id.in_(some), has_ended]
            record_reopened(self._database, where, CallStatus.WAITING, duration=None)

        has_failed = [CallRow.id == tree.id, CallRow.status == CallStatus.FAILED]
        if not record_reopened(self._database, has_failed, CallStatus.WAITING):
            return []
        return [tree.id, *self._supersede_reports(tree)]

    def _supersede_reports(self, canvas: Canvas) -> list[CallId]:
        if reports := reports_of(self._database, canvas, CallStatus.FAILED):
            where = [CallRow.id.in_(reports)]
            update(
                self._database, CallRow, where, status=CallStatus.SUPERSEDED, failure=None, error=""
            )
        return reports


def _at_position(canvas: Canvas, paths: Sequence[Path]) -> list[object]:
    texts = [path_text(path) for path in paths]
    return [CanvasFailureRow.canvas == canvas.id, CanvasFailureRow.path.in_(texts)]


def reports_of(database: Database, canvas: Canvas, status: CallStatus) -> list[CallId]:
    """Return the reports with a status, while the canvas has no result."""
    if not canvas.exit:
        return []
    if canvas.is_returned:
        return former_records.relays_of(database, canvas.id, status)
    where = [SQL("parent <> ''"), CallRow.parent == canvas.id, CallRow.status == status]
    rows = select(database, [CallRow.id, CallRow.socket], *where)
    named = [id_ for id_, socket in rows if has_short_name(socket, COMPLETE)]
    if not named:
        return []
    # A step may be a socket of the same name.
    is_root = [CanvasNodeRow.canvas == canvas.id, CanvasNodeRow.path == ""]
    totals = select(database, [CanvasNodeRow.total], *is_root)
    count = max([len(children(canvas.program)), *(total for (total,) in totals)])
    steps = {node_id(canvas.id, (index,)) for index in range(count)}
    return [id_ for id_ in named if id_ not in steps]
