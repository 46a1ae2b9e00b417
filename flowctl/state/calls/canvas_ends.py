"""Ends a canvas, in the commit of the last step that was left to run.

The call that waited for the canvas gets its outcome. If that call is a step, the outer canvas
continues in the same transaction; otherwise the outcome goes over the plugs of its task.

The canvas of a recipe sends its outcome to its socket `complete` instead. So does a composition
whose task was removed: the message waits in the queue of that task until a user moves it.
"""

from collections import defaultdict
from collections.abc import Sequence

from msgspec import structs

from flowctl.base.text.approval_links import hide_links, hide_links_in_body
from flowctl.model.addresses import QueueName, processor_of, split_queue
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Event
from flowctl.model.calls.canvas import Canvas, answer_of, complaint_of, nodes
from flowctl.model.calls.failed_tickets import Aftermath
from flowctl.model.calls.inputs import restore_shown
from flowctl.model.calls.messages import REJECTED, Failure
from flowctl.model.calls.plug_messages import delayed_targets, with_task_input, without_large_input
from flowctl.model.calls.pointers import Pointer, read_pointer
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import PlugKind
from flowctl.model.states import CallStatus
from flowctl.planning.canvas_transaction import CanvasChanges, PatternEnd, StepEnd
from flowctl.planning.composition_ends import Exits
from flowctl.state.calls.call_rows import FIRST, error_of, write_calls
from flowctl.state.calls.canvas_failures import reports_of
from flowctl.state.calls.canvas_rows import CanvasRows, close_patterns, patterns_of
from flowctl.state.calls.kept_places import free_unless_needed
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database
from flowctl.state.db.fields import encode
from flowctl.state.db.rows import select, update, write_events
from flowctl.state.db.tables import CounterRow, PlugRow, ProcessorRow, SocketRow
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.db.unsettled_calls import FINAL_MARK
from flowctl.state.networks.call_ends import record_cancelled
from flowctl.state.networks.collectors import read_collectors
lazy from flowctl.planning import composition_ends
lazy from flowctl.state.networks import flow_queries, name_changes, network_links


class CanvasEnds:
    """Ends canvases; what they send and complete is added to `changes`.

    The `owner` of each end is the call in whose commit it happens.
    """

    def __init__(self, rows: CanvasRows, changes: CanvasChanges) -> None:
        self._rows = rows
        self._database = rows.database
        self._changes = changes
        self._now = changes.now
        self._has_read_revision = False

    def finish(self, ended: Sequence[tuple[Canvas, Value, CallId]]) -> None:
        """End canvases, each with its result and the owner."""
        rows = [
            (canvas.id, result.content_type, hide_links_in_body(result.body))
            for canvas, result, _ in ended
        ]
        insert_new(self._database, "result", ("call_id", "content_type", "body"), rows)
        ends = []
        for canvas, result, owner in ended:
            outputs = self._pass_on_result(canvas, result, owner)
            ends.append(PatternEnd(canvas.id, RunId(canvas.run_id), len(result.body), outputs))
            self._changes.answers.append(answer_of(canvas, result))
        self._end_left_patterns([canvas for canvas, _, _ in ended])
        self._rows.finish_calls(ends, self._now)
        self._rows.forget([end.id for end in ends])

    def _pass_on_result(self, canvas: Canvas, result: Value, owner: CallId) -> int:
        """Pass the result to the outer canvas or the exit; return the number of new calls."""
        if pointer := _outer_step(canvas):
            self._changes.steps.append(StepEnd(pointer, canvas.id, owner, result))
            return 0
        if exits := self._exits(canvas):
            aftermath = composition_ends.after_result(exits, canvas, result, self._now)
            return self._send(aftermath, owner)
        if not canvas.exit:
            return 0
        self._changes.report_result(canvas, result, owner)
        return 1

    def _end_left_patterns(self, canvases: Sequence[Canvas]) -> None:
        """End the patterns around kept failures, which workers of 0.6.0 have left waiting."""
        by_status = defaultdict[CallStatus, list[CallId]](list)
        for canvas in canvases:
            if any(getattr(node, "keep", False) for _, node in nodes(canvas.program)):
                by_status[_status_of_patterns(canvas)].append(canvas.id)
        for status, ids in by_status.items():
            close_patterns(self._database, patterns_of(self._database, ids), status, self._now)

    def fail(self, canvas: Canvas, failure: Failure, cause: CallId, owner: CallId) -> None:
        """End a canvas with the failure of the call `cause`.

        The canvas is kept for a retry, unless its failure is caught.
        """
        if canvas.keeps_place:
            free_unless_needed(self._rows, [canvas.id])

        recorded = without_large_input(failure).without_original()
        error = hide_links(error_of(recorded))[:500]
        is_waiting = [CallRow.id == canvas.id, CallRow.status == CallStatus.WAITING]
        alert_mark = FINAL_MARK if _needs_alert(canvas, failure) else ""
        if not update(
            self._database,
            CallRow,
            is_waiting,
            status=CallStatus.FAILED,
            finished_at=self._now,
            failure=hide_links(encode(recorded)),
            error=error + alert_mark,
        ):
            # Its call had ended before, but a restored step has reopened the patterns around it.
            self._rows.end_patterns(canvas.id, (), CallStatus.CANCELLED, self._now)
            return

        status = CallStatus.FAILED if failure.is_of_step else CallStatus.CANCELLED
        self._rows.end_patterns(canvas.id, (), status, self._now)
        is_caught = (pointer := canvas.outer_pointer) is not None and pointer.is_caught
        if not (failure.is_of_step or is_caught):
            write_events(self._database, [self._failure_event(canvas, error)])

        self._changes.answers.append(complaint_of(canvas, recorded))
        if outputs := self._pass_on_failure(canvas, failure, cause, owner):
            self._update(canvas, outputs=CallRow.outputs + outputs)

        # Otherwise the retry of a handler would continue a canvas that was omitted.
        if is_caught or (canvas.is_tolerated and canvas.has_handlers):
            self._rows.forget([canvas.id])

    def _pass_on_failure(
        self, canvas: Canvas, failure: Failure, cause: CallId, owner: CallId
    ) -> int:
        """Pass the failure to the outer canvas or the exit; return the number of new calls."""
        if pointer := _outer_step(canvas):
            of_step = structs.replace(failure, step=failure.step or canvas.id)
            self._changes.steps.append(StepEnd(pointer, canvas.id, owner, of_step))
            return 0

        if exits := self._exits(canvas):
            task_input = self._input(canvas) if exits.of_kind(PlugKind.ERROR) else None
            aftermath = composition_ends.after_failed_step(
                exits, canvas, failure, task_input, self._now
            )
            call = composition_ends.task_call(exits, canvas, CallStatus.FAILED, self._now)
            write_events(self._database, aftermath.events(call))
            return self._send(aftermath, owner)

        if not canvas.exit:
            return 0

        if canvas.is_returned:  # its task was removed, and reports the failure if it returns
            failure = with_task_input(failure, self._input(canvas))
        earlier = reports_of(self._database, canvas, CallStatus.SUPERSEDED)
        self._changes.report_failure(canvas, failure, cause, len(earlier), owner)
        return 1

    def end_cancelled(self, canvas: Canvas, owner: CallId) -> None:
        """End a canvas that was cancelled, after all its steps have come back."""
        is_waiting = [CallRow.id == canvas.id, CallRow.status == CallStatus.WAITING]
        record_cancelled(self._database, is_waiting, BY_USER)
        self._rows.end_patterns(canvas.id, (), CallStatus.CANCELLED, self._now)
        if pointer := read_pointer(canvas.outer):
            self._changes.steps.append(StepEnd(pointer, canvas.id, owner, BY_USER))
        elif canvas.exit and (exits := self._read_cached_exits(canvas.exit)):
            aftermath = composition_ends.after_cancelled(exits, canvas, self._now)
            self._update(canvas, outputs=CallRow.outputs + self._send(aftermath, owner))
        self._rows.forget([canvas.id])

    def end_round(self, canvas: Canvas) -> None:
        """End a round of a loop without a result: the next round has replaced it."""
        ids = [*self._rows.pattern_ids(canvas.id, ()), canvas.id]
        self._rows.finish_calls([PatternEnd(id_, RunId(canvas.run_id)) for id_ in ids], self._now)
        self._rows.forget([canvas.id])

    def _send(self, aftermath: Aftermath, owner: CallId) -> int:
        """Send what follows from an end; return the number of calls that result from it."""
        if aftermath.records:
            write_calls(self._database, aftermath.records, FIRST)
        self._changes.outgoing += [(owner, outgoing) for outgoing in aftermath.outgoing]
        return aftermath.outputs

    def _update(self, canvas: Canvas, **values: object) -> None:
        update(self._database, CallRow, [CallRow.id == canvas.id], **values)

    def _input(self, canvas: Canvas) -> Value | None:
        fields = [CallRow.input, CallRow.input_type]
        rows = select(self._database, fields, CallRow.id == canvas.id)
        return restore_shown(*rows[0]) if rows else None

    def _failure_event(self, canvas: Canvas, error: str) -> Event:
        return Event(
            id=0,
            at=self._now,
            kind="call",
            object=canvas.id,
            action="failed",
            note=error,
            network=canvas.network,
            run_id=canvas.run_id,
        )

    def _exits(self, canvas: Canvas) -> Exits | None:
        """Return the exits of the task that has returned a canvas, if it still exists."""
        return self._read_cached_exits(canvas.exit) if canvas.is_returned else None

    def _read_cached_exits(self, queue: QueueName) -> Exits | None:
        cache = self._rows.cache
        if not self._has_read_revision:
            [(revision,)] = select(
                self._database, [CounterRow.value], CounterRow.name == "revision"
            )
            if revision != cache.revision:
                cache.exits.clear()
                cache.revision = revision
            self._has_read_revision = True
        if queue not in cache.exits:
            cache.exits[queue] = _read_exits(self._database, queue)
        return cache.exits[queue]


def _needs_alert(canvas: Canvas, failure: Failure) -> bool:
    """Return whether a composition has failed itself, and not by the decision of a person."""
    is_decided = failure.reason in (BY_USER.type, REJECTED)
    return canvas.is_composition and not (failure.is_of_step or is_decided or canvas.is_tolerated)


def _outer_step(canvas: Canvas) -> Pointer | None:
    """Return the step that the end of a canvas completes directly."""
    return read_pointer(canvas.outer) if canvas.is_returned else None


def _status_of_patterns(canvas: Canvas) -> CallStatus:
    return CallStatus.FAILED if canvas.is_composition else CallStatus.CANCELLED


def _read_exits(database: Database, former_queue: QueueName) -> Exits | None:
    queue = name_changes.history(database).present(former_queue)
    network, socket = split_queue(queue)
    is_processor = ProcessorRow.network == network, ProcessorRow.name == processor_of(socket)
    processors = select(database, [ProcessorRow.spec], *is_processor)
    if not (processors and select(database, [SocketRow.name], SocketRow.queue == queue)):
        return None

    plugs = flow_queries.plugs(database, PlugRow.network == network, PlugRow.source == socket)
    plugs += network_links.from_network(database, network)
    # The column `source` of a plug from another network has its target.
    plugs = [plug for plug in plugs if plug.spec.source == socket]

    [(spec,)] = processors
    return Exits(
        queue=queue,
        plugs=plugs,
        collectors=read_collectors(database, network),
        delayed_targets=delayed_targets(network, plugs, spec.track),
    )
