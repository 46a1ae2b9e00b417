"""Progress of canvases, computed in the transaction that records the outcomes of their steps.

The canvas is locked meanwhile, so of two workers that finish the last two branches one sees that
the canvas is complete. Each message belongs to a call of the commit (`owner`), so a redelivery of
that call sends the message again.

A failed step does not end its part at once (`canvas_parts.py`). The end of a canvas may be the
outcome of a step in another one, so a commit goes on in passes until nothing follows.

A task that returns a call of itself as its last step forms a loop. The canvas of each round
replaces the canvas of the round before, as a step of the first round.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import timedelta

from msgspec import UNSET, structs

from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.canvas import Canvas, Guard
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.calls.messages import (
    BROKER_REASONS,
    PURGED,
    REJECTED,
    REMOVED,
    Failure,
    Message,
    Outgoing,
)
from flowctl.model.calls.pointers import path_text, read_pointer
from flowctl.model.calls.values import NULL, Value
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import (
    Arrive,
    Break,
    at,
    complete_child,
    complete_list,
    completed_branch,
    enter,
    omitted_item,
    part_of,
    pointer_of,
)
from flowctl.planning.canvas_transaction import CanvasChanges, StepEnd
from flowctl.state.calls.call_rows import PROGRESS, error_of, write_calls
from flowctl.state.calls.canvas_closing import ENDED_BY_BRANCH, REASONS, Closing
from flowctl.state.calls.canvas_deadlines import server_offset
from flowctl.state.calls.canvas_ends import CanvasEnds
from flowctl.state.calls.canvas_failures import CanvasFailures
from flowctl.state.calls.canvas_guards import after_handler, hold
from flowctl.state.calls.canvas_lists import CanvasLists
from flowctl.state.calls.canvas_parts import FailedParts
from flowctl.state.calls.canvas_rows import (
    CANCELLED,
    FROM_OUTSIDE,
    WITH_OUTER,
    CanvasCache,
    CanvasRows,
    LockedCanvas,
    inside,
)
from flowctl.state.calls.outbox import load_unsent, put
from flowctl.state.calls.part_counts import PartCounter
from flowctl.state.calls.run_rows import finished_runs
from flowctl.state.db.bulk_sql import chunks, insert_new, upsert
from flowctl.state.db.canvas_tables import CanvasNodeRow, CanvasSlotRow
from flowctl.state.db.database import Database
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import delete, select, update
from flowctl.state.db.traffic_tables import CallRow
lazy from flowctl.state.calls import former_records, resumed_canvases, returning_steps

KEEP_ROW = "ON CONFLICT (id) DO NOTHING"
_FINAL_FAILURES = (REJECTED, BY_USER.type)
"""The types of the failures that no retry can repair."""


def are_sent_canvases(batch: Sequence[Finished]) -> bool:
    """Return whether a batch only starts the canvases of a sender.

    Their records are new, and are written with `KEEP_ROW`. A rule that can replace a record needs
    the privilege to read its payloads, which a sender may lack.
    """
    return all(outcome.launch and not outcome.call.worker for outcome in batch)


class Canvases:
    """Starts and advances canvases within one transaction."""

    def __init__(self, database: Database, cache: CanvasCache | None = None) -> None:
        self._database = database
        self.rows = CanvasRows(database, cache)
        self._parts = PartCounter()
        self._created: dict[CallId, Canvas] = {}
        self._former_rounds: dict[CallId, Canvas] = {}
        """The rounds of loops that new canvases replace, by the IDs of the new canvases."""

    @property
    def finished(self) -> Counter[RunId]:
        """The numbers of the patterns and roots that have finished, by their runs."""
        return self.rows.finished

    def supersede_outdated(self, reports: Sequence[Finished]) -> None:
        """Let failure reports send nothing if their canvases continued while they were queued."""
        ids = sorted({report.failed_canvas for report in reports if report.failed_canvas})
        self.rows.lock(ids)
        has_continued = CallRow.status.in_([CallStatus.WAITING, CallStatus.FINISHED])
        rows = select(self._database, [CallRow.id], CallRow.id.in_(ids), has_continued)
        continued = {id_ for (id_,) in rows}
        for report in (report for report in reports if report.failed_canvas in continued):
            status = CallStatus.SUPERSEDED
            report.call = structs.replace(report.call, status=status, failure=None, outputs=0)
            report.outgoing = ()
            report.sent = ()
            report.events = ()
            report.pointer = ""

    # The start of canvases

    def create(self, batch: Sequence[Finished]) -> tuple[list[Finished], set[CallId]]:
        """Store the canvases that start with a batch; return the batch without those that exist.

        The set has the existing canvases that an earlier try of this batch has started, whose
        answer was lost. Another send with the same key has started the other existing canvases.
        """
        for outcome in batch:
            if outcome.launch and outcome.launch.resumes:
                resumed_canvases.resume(self._database, outcome, outcome.launch)

        launched = [outcome.launch.canvas for outcome in batch if outcome.launch]
        outer = self._lock_outer(batch, launched)
        trees = {canvas.id: self._nested(canvas, outer) for canvas in launched}
        rows = [(id_, False, encode(tree), tree.outer) for id_, tree in sorted(trees.items())]
        columns = ("id", "failed", "canvas", "outer_step")
        written = upsert(self._database, "canvas", columns, rows, KEEP_ROW)
        self._created = {id_: tree for id_, tree in trees.items() if id_ in written}

        accepted = []
        sent_at = {}
        for outcome in batch:
            if outcome.launch and outcome.launch.canvas.id not in written:
                sent_at[outcome.call.id] = outcome.call.sent_at
                continue
            if outcome.launch and _starts_in_closed_part(outcome.launch.canvas, outer):
                self._cancel_launch(outcome, outcome.launch.canvas)
            accepted.append(outcome)

        if not sent_at:
            return accepted, set()
        is_waiting = [CallRow.id.in_(sorted(sent_at)), CallRow.status == CallStatus.WAITING]
        roots = select(self._database, [CallRow.id, CallRow.sent_at], *is_waiting)
        return accepted, {id_ for id_, time in roots if time == sent_at[id_]}

    def _lock_outer(
        self, batch: Sequence[Finished], launched: Sequence[Canvas]
    ) -> dict[CallId, LockedCanvas]:
        """Lock the canvases in which others start, so that none of them is closed meanwhile."""
        texts = [canvas.outer for canvas in launched if canvas.outer]
        if not texts:
            return {}
        texts += [outcome.pointer for outcome in batch]  # all at once, in the order of their locks
        return self.rows.lock({pointer.canvas for pointer in map(read_pointer, texts) if pointer})

    def _nested(self, canvas: Canvas, outer: dict[CallId, LockedCanvas]) -> Canvas:
        """Return a new canvas with its `nest`; a round gets the `outer` of the round before."""
        pointer = read_pointer(canvas.outer)
        if pointer is None or pointer.canvas not in outer:
            return canvas
        around = outer[pointer.canvas].tree
        canvas = structs.replace(canvas, nest=around.nest or around.id)
        is_later_round = canvas.round and around.round
        if not is_later_round or outer[pointer.canvas].has_failures:
            return canvas
        self._former_rounds[canvas.id] = around
        return structs.replace(canvas, outer=around.outer)

    def _cancel_launch(self, outcome: Finished, canvas: Canvas) -> None:
        """Let a step end as cancelled, instead of starting the canvas that it has returned."""
        now = self._database.clock.now()
        outcome.call = structs.replace(
            outcome.call, status=CallStatus.CANCELLED, failure=BY_USER, finished_at=now
        )
        outcome.pointer = canvas.outer
        outcome.launch = None

    def _launch(self, changes: CanvasChanges, outcomes: Sequence[Finished]) -> None:
        """Enter the canvases of these outcomes, and delete those whose calls had ended before."""
        unused = dict(self._created)
        for launch in (outcome.launch for outcome in outcomes if outcome.launch):
            canvas = self.rows.add(unused.pop(launch.canvas.id)).tree
            changes.follow(canvas, enter(canvas.program, (), launch.input), canvas.id, canvas.id)
            if former := self._former_rounds.get(canvas.id):
                CanvasEnds(self.rows, changes).end_round(former)
        if unused:
            self.rows.forget(sorted(unused))

    # The progress of canvases

    def advance(
        self, batch: Sequence[Finished], new: Sequence[Finished], won: set[CallId]
    ) -> Committed:
        """Apply the outcomes that are `new` on record; return what the calls that `won` send."""
        on_conflict = KEEP_ROW if are_sent_canvases(batch) else PROGRESS
        changes = CanvasChanges(self._database.clock.now())
        self._launch(changes, new)
        changes.steps += filter(None, map(_step_end, new))
        outgoing, answers = self._follow(changes, on_conflict)
        sent = _by_owner(outgoing)
        unsent = self._unsent_messages(batch, {outcome.call.id for outcome in new})
        next_steps = {id_: tuple(sent.get(id_, unsent.get(id_, ()))) for id_ in won}
        return Committed(won, next_steps, answers, [step for _, step in outgoing if step.delay])

    def end_steps(self, steps: Sequence[StepEnd]) -> Committed:
        """Apply the ends of steps whose records are written already; return what they send."""
        changes = CanvasChanges(self._database.clock.now(), steps=list(steps))
        outgoing, answers = self._follow(changes, PROGRESS)
        return Committed({step.call for step in steps}, _by_owner(outgoing), answers)

    def end_stalled(self, id_: CallId) -> None:
        """End the parts of a canvas in which no step is left; the outbox gets their messages."""
        self._follow(former_records.unchecked_failures(self.rows, id_), PROGRESS)

    def _follow(
        self, changes: CanvasChanges, on_conflict: str
    ) -> tuple[list[tuple[CallId, Outgoing]], list[tuple[Message, Answer]]]:
        """Write changes and all that follows; return messages with their owners, and replies."""
        outgoing: list[tuple[CallId, Outgoing]] = []
        answers: list[tuple[Message, Answer]] = []
        while changes.has_work:
            self._apply_steps(changes)
            self._complete_lists(changes)
            self._write_changes(changes, on_conflict)
            following = CanvasChanges(changes.now)
            self._end_finished_and_failed(changes, following)
            outgoing += changes.outgoing
            answers += changes.answers
            changes = following
        self._parts.write(self._database)
        put(self._database, outgoing)
        return outgoing, answers

    def _unsent_messages(
        self, batch: Sequence[Finished], new: set[CallId]
    ) -> dict[CallId, list[Outgoing]]:
        """Return the canvas messages that earlier commits of the same calls left unsent."""
        repeated = {outcome.call.id: outcome for outcome in batch if outcome.call.id not in new}
        return {
            id_: [message for message in unsent if message not in repeated[id_].outgoing]
            for id_, unsent in load_unsent(self._database, sorted(repeated)).items()
        }

    def _apply_steps(self, changes: CanvasChanges) -> None:
        locked = self.rows.lock({step.pointer.canvas for step in changes.steps})
        steps = [
            end
            for step in changes.steps
            if (canvas := locked.get(step.pointer.canvas))
            and (end := self._effective_end(canvas, step))
        ]

        # First, so that the other steps of this commit start nothing in the closed parts.
        Closing(self.rows, WITH_OUTER).after_final_failures(
            (locked[step.pointer.canvas], step.pointer.path, _has_failed_with(step, BY_USER.type))
            for step in steps
            if _is_final(locked[step.pointer.canvas], step)
        )

        dropped = defaultdict[str, list[CallId]](list)
        for step in steps:
            canvas = locked[step.pointer.canvas]
            if kind := _closing_that_dropped(canvas, step):
                dropped[kind].append(step.call)
            self._apply_step(changes, canvas, step)

        for kind, ids in dropped.items():
            self._explain_dropped(ids, REASONS[kind])

    def _effective_end(self, canvas: LockedCanvas, step: StepEnd) -> StepEnd | None:
        """Return the end that follows from the outcome of a step; None if it changes nothing."""
        if isinstance(step.outcome, Failure) and not self._accepts_failure(canvas, step):
            return None
        if canvas.has_failures:
            failures = CanvasFailures(self.rows)
            if failures.is_taken(canvas, step.pointer.path):
                return None
            failures.replace(canvas, step.pointer.path)
        if step.pointer.is_handler and isinstance(step.outcome, Value):
            return after_handler(self._database, canvas.tree, step)
        return step

    def _accepts_failure(self, canvas: LockedCanvas, step: StepEnd) -> bool:
        """Return whether a failure counts now; the message of a caught one can no longer run."""
        pointer = step.pointer
        is_omitted = pointer.keep and not pointer.is_caught
        if (
            is_omitted
            and canvas.tree.nest
            and _has_failed_with(step, PURGED, REMOVED, *BROKER_REASONS)
        ):
            returning_steps.note(self._database, canvas.tree.run_id)

        part = part_of(canvas.tree.program, pointer.path)
        if part and self.rows.has_ended(pointer.canvas, part):
            return False

        is_cancelled = canvas.closed.get("") in FROM_OUTSIDE
        if _has_failed_with(step, REMOVED) and pointer.is_handler and is_cancelled:
            return False  # the canvas would end as cancelled, as if its handler had run
        if _has_failed_with(step, REMOVED) and _is_in_caught_part(canvas, step):
            # Its message stays, and may be given to another task.
            return canvas.is_closed_at(pointer.path)

        if pointer.is_caught and _has_failed_with(step, PURGED, *BROKER_REASONS):
            Closing(self.rows, WITH_OUTER).drop_step(canvas, pointer.path)
        return True

    def _apply_step(self, changes: CanvasChanges, canvas: LockedCanvas, step: StepEnd) -> None:
        tree = canvas.tree
        path = step.pointer.path
        changes.touch(tree, path, step.owner)

        item = omitted_item(tree.program, path) if _has_failed_with(step, BY_USER.type) else None
        if item and not canvas.is_closed_at(item):
            self.rows.end_patterns(tree.id, item, CallStatus.CANCELLED, changes.now)
            for table in (CanvasNodeRow, CanvasSlotRow):
                delete(self._database, table, *inside(table, tree.id, item))
            omission = Arrive(item[:-1], item[-1], Value(b""))
            changes.follow(tree, [omission], step.call, step.owner)
        elif isinstance(step.outcome, Failure):
            failure = step.outcome
            if not tree.is_composition:
                failure = structs.replace(failure, step=UNSET)
            changes.follow(tree, [Break(path, failure)], step.call, step.owner)
        elif canvas.is_closed_at(path):
            branch = completed_branch(tree.program, path)
            if branch and canvas.is_closed_at(branch[:-1]):  # nothing arrives in that list any more
                self._parts.end(tree, branch, has_failed=False)
            changes.follow(tree, [Break(path, ENDED_BY_BRANCH)], step.call, step.owner)
        else:
            moves = complete_child(tree.program, path, step.outcome)
            changes.follow(tree, moves, step.call, step.owner)

    def _explain_dropped(self, ids: Sequence[CallId], reason: Failure) -> None:
        """Correct the records of dropped steps: a worker does not know why it drops one."""
        for some in chunks(ids):
            where = [CallRow.id.in_(some), CallRow.status == CallStatus.CANCELLED]
            update(self._database, CallRow, where, failure=reason, error=error_of(reason))

    def _complete_lists(self, changes: CanvasChanges) -> None:
        """Complete full lists until none leads to another."""
        if changes.nodes or changes.held:
            self._write_nodes(changes)

        while changes.arrivals:
            arrivals = changes.arrivals
            changes.arrivals = defaultdict(list)
            locked = self.rows.lock({canvas for canvas, _ in arrivals})
            lists = CanvasLists(self._database, locked, self._parts)
            for (canvas, path), value in sorted(lists.add(arrivals).items()):
                tree = locked[canvas].tree
                last = arrivals[canvas, path][-1]
                moves = complete_list(tree.program, path, value)
                changes.follow(tree, moves, last.cause, last.owner)
            self._write_nodes(changes)

        for started in changes.lists:
            self._parts.start(*started)

    def _write_nodes(self, changes: CanvasChanges) -> None:
        has_deadlines = any(deadline for *_, deadline in changes.nodes)
        offset = server_offset(self._database) if has_deadlines else timedelta()
        rows = [
            (*node, 0, deadline and micros(deadline + offset)) for *node, deadline in changes.nodes
        ]
        changes.nodes = []
        columns = ("canvas", "path", "total", "arrived", "due_at")
        insert_new(self._database, "canvas_node", columns, rows)
        if has_deadlines:
            self._database.announce_due()
        if changes.held:
            hold(self._database, changes.held)
            changes.held = []

    def _write_changes(self, changes: CanvasChanges, on_conflict: str) -> None:
        rows = [
            (canvas, path_text(path), cause, encode(failure))
            for canvas, path, cause, failure in changes.broken
        ]
        insert_new(self._database, "canvas_failure", ("canvas", "path", "call_id", "failure"), rows)
        for canvas in self.rows.lock({id_ for id_, *_ in changes.broken}).values():
            if not canvas.has_failures:
                canvas.has_failures = True
                self.rows.save(canvas)
        if opened := changes.opened:
            written = write_calls(self._database, opened.values(), on_conflict)
            self.rows.finished.update(finished_runs(opened[CallId(id_)] for id_ in written))
        if changes.finished:
            self.rows.finish_calls(changes.finished, changes.now)

    # The ends of canvases

    def _end_finished_and_failed(self, changes: CanvasChanges, following: CanvasChanges) -> None:
        """End the canvases that have a result, and the parts in which no step is left to run."""
        ends = CanvasEnds(self.rows, following)
        if changes.ended:
            ends.finish(changes.ended)
        ended = {tree.id for tree, _, _ in changes.ended}
        for id_, canvas in self.rows.lock(changes.touched.keys() - ended).items():
            if canvas.has_failures:
                FailedParts(self.rows, ends, following, canvas).end(changes.touched[id_])


def _by_owner(outgoing: Sequence[tuple[CallId, Outgoing]]) -> dict[CallId, tuple[Outgoing, ...]]:
    """Return the messages to publish; the delayed ones have become timers."""
    sent = defaultdict[CallId, list[Outgoing]](list)
    for owner, message in outgoing:
        if not message.delay:
            sent[owner].append(message)
    return {owner: tuple(messages) for owner, messages in sent.items()}


def _starts_in_closed_part(canvas: Canvas, outer: dict[CallId, LockedCanvas]) -> bool:
    """Return whether a new canvas is a step of a closed part, or of a canvas that is gone."""
    pointer = canvas.outer_pointer
    if pointer is None or pointer.is_handler:
        return False
    return pointer.canvas not in outer or outer[pointer.canvas].is_closed_at(pointer.path)


def _step_end(outcome: Finished) -> StepEnd | None:
    """Return the end of the step that an outcome is, if it is one."""
    pointer = read_pointer(outcome.pointer) if outcome.pointer else None
    if pointer is None:
        return None
    call = outcome.call
    if call.status is CallStatus.FINISHED:
        return StepEnd(pointer, call.id, call.id, outcome.result or NULL, outcome.reraises)
    if call.status not in (CallStatus.FAILED, CallStatus.CANCELLED) or call.failure is None:
        return None
    # A canvas fails with a failed step; without a result of a cancelled one, it fails itself.
    step = (call.failed_step or call.id) if call.status is CallStatus.FAILED else UNSET
    failure = structs.replace(outcome.canvas_failure or call.failure, step=step)
    return StepEnd(pointer, call.id, call.id, failure)


def _has_failed_with(step: StepEnd, *types: str) -> bool:
    return isinstance(step.outcome, Failure) and step.outcome.reason in types


def _is_final(canvas: LockedCanvas, step: StepEnd) -> bool:
    """Return whether a step has failed, and no retry can repair that."""
    if not isinstance(step.outcome, Failure):
        return False
    is_passed_on = isinstance(at(canvas.tree.program, step.pointer.path), Guard)
    return (
        is_passed_on or _has_failed_with(step, *_FINAL_FAILURES) or _is_in_caught_part(canvas, step)
    )


def _is_in_caught_part(canvas: LockedCanvas, step: StepEnd) -> bool:
    """Return whether a task gets the failure of a step; the pointer of a handler hides that."""
    return pointer_of(canvas.tree, step.pointer.path).is_caught


def _closing_that_dropped(canvas: LockedCanvas, step: StepEnd) -> str | None:
    """Return the kind of the closing that has dropped a step, unless a user has cancelled it."""
    path = step.pointer.path
    if step.pointer.is_handler or not _has_failed_with(step, BY_USER.type):
        return None
    is_cause = canvas.closing_cause(path) in (CANCELLED, path_text(path))
    return None if is_cause else canvas.closing_kind(path)
