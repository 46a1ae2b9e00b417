"""Ends the steps of closed parts that no worker holds, so that no part waits for a backlog.

All workers must have confirmed the cancellations: then none of these steps can start. Their
messages stay in their queues until a worker drops them.
"""

from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime

from msgspec import structs
from peewee import SQL

from flowctl.model.addresses import QueueName, split_queue
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, node_id
from flowctl.model.calls.commits import Committed
from flowctl.model.calls.messages import REMOVED, Failure
from flowctl.model.calls.pointers import Path, Pointer, read_path
from flowctl.model.calls.values import NULL
from flowctl.model.ids import CallId, steps_of
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import pointer_of
from flowctl.planning.canvas_transaction import StepEnd
from flowctl.state.calls.call_rows import write_calls
from flowctl.state.calls.canvas import KEEP_ROW, Canvases
from flowctl.state.calls.canvas_closing import REASONS
from flowctl.state.calls.canvas_rows import CanvasRows
from flowctl.state.calls.dropped import cancelled_names
from flowctl.state.calls.run_rows import close_recorded, count_finished
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.networks.call_ends import record_cancelled

_QUEUED = "SELECT call_id, queue FROM queued_call WHERE run_id = {0} AND call_id = {1}"
_HAS_NO_WORKER = SQL(
    "(status IN ('queued', 'retrying') OR status = 'waiting' AND started_at IS NULL"
    f" OR status = 'cancelled' AND substr(error, 1, {len(REMOVED) + 1}) = '{REMOVED}:')"
)
"""The condition for the record of a step whose message is queued, delayed or held."""


class DroppedSteps(Repository):
    """Steps that are queued, delayed or held in closed parts."""

    @reading
    def find(self, keys: Sequence[str]) -> dict[CallId, list[Path]]:
        """Return the positions that these keys of `dropped` close, by their canvases."""
        rows = CanvasRows(self.database)
        fields = (CanvasRow.canvas, CanvasRow.closed)
        steps = defaultdict[CallId, set[Path]](set)
        for names in cancelled_names(keys):
            for some in chunks(names.canvases):
                for tree, closed in select(self.database, fields, CanvasRow.id.in_(some)):
                    if names.network not in ("", tree.network):
                        continue
                    # Workers may not know yet of a part that was closed after these keys.
                    texts = [text for text in closed if steps_of(tree.id, text) in names.keys]
                    for text in texts:
                        steps[tree.id].update(rows.steps(tree, read_path(text) or ()))
        return {id_: sorted(paths) for id_, paths in steps.items()}

    @writing
    def end(self, id_: CallId, paths: Sequence[Path]) -> Committed:
        """Cancel the steps at these positions that wait for a worker; return what follows."""
        canvases = Canvases(self.database)
        canvas = canvases.rows.lock([id_]).get(id_)
        if canvas is None:
            return Committed(set())
        pointers = [pointer_of(canvas.tree, path) for path in paths]
        steps = [pointer for pointer in pointers if not pointer.is_handler]
        ends = []
        for kind, reason in REASONS.items():
            closed = [step for step in steps if canvas.closing_kind(step.path) == kind]
            ends += self._record(canvas.tree, closed, reason) if closed else []
        committed = canvases.end_steps(ends)
        count_finished(self.database, (), canvases.finished.elements())
        return committed

    def _record(self, canvas: Canvas, steps: Sequence[Pointer], reason: Failure) -> list[StepEnd]:
        database = self.database
        now = database.clock.now()
        by_id = {node_id(canvas.id, step.path): step for step in steps}
        queued = look_up(database, _QUEUED, [(canvas.run_id, id_) for id_ in by_id])
        calls = [_record_of(canvas, by_id[id_], queue, reason, now) for id_, queue in queued]
        close_recorded(database, calls)
        ended = write_calls(database, calls, KEEP_ROW)
        is_waiting = [CallRow.id.in_(sorted(by_id.keys() - ended)), _HAS_NO_WORKER]
        if recorded := [id_ for (id_,) in select(database, [CallRow.id], *is_waiting, locked=True)]:
            record_cancelled(database, [CallRow.id.in_(recorded)], reason)
        ended.update(recorded)
        return [StepEnd(step, id_, id_, reason) for id_, step in by_id.items() if id_ in ended]


def _record_of(
    canvas: Canvas, step: Pointer, queue: QueueName, reason: Failure, now: datetime
) -> Call:
    parent = canvas.message(step.path[:-1])
    message = parent.child(node_id(canvas.id, step.path), NULL, canvas=step.text())
    network, socket = split_queue(queue)
    call = call_of(
        message,
        network=network,
        socket=socket,
        status=CallStatus.CANCELLED,
        worker="",
        agent="",
        outputs=0,
    )
    return structs.replace(call, finished_at=now, failure=reason)
