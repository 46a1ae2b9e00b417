"""Progress of canvases, computed in the transaction that records the outcomes of their steps.

The canvas is locked meanwhile, so of two workers that finish the last two branches one sees that
the canvas is complete. Each message belongs to the call that caused it, so a redelivery of that
call sends it again.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from datetime import datetime

from msgspec import UNSET, structs
from peewee import SQL, fn

from flowctl.model.addresses import has_short_name
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.canvas import (
    COMPLETE,
    STEP_FAILED,
    Breakage,
    Canvas,
    Funnel,
    Node,
    Path,
    Pipeline,
    Pointer,
    answer_of,
    around,
    children,
    complaint_of,
    nodes,
    path_text,
    place_id,
    read_path,
    read_pointer,
)
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.calls.messages import RESULT_PLUG, Failure, Outgoing
from flowctl.model.calls.plug_messages import without_large_input
from flowctl.model.calls.values import NULL, Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at, complete_child, complete_list, enter, fail_child
from flowctl.planning.canvas_transaction import Arrival, CanvasChanges, Place
from flowctl.state.calls.call_rows import PROGRESS, error_of, write_calls
from flowctl.state.calls.outbox import load_unsent, put
from flowctl.state.db.bulk_sql import chunks, insert_new, upsert
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow, CanvasRow, CanvasSlotRow
from flowctl.state.db.database import Database
from flowctl.state.db.deferred_writes import DeferredWrites
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import delete, select, update, write_events
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.networks import canvas_deletion
from flowctl.text.approval_links import hide_links, hide_links_in_body

KEEP_ROW = "ON CONFLICT (id) DO NOTHING"
_CACHED = 64
"""Canvas trees cached per process: they never change, and parsing one for each call is slow."""


def are_sent_canvases(batch: Sequence[Finished]) -> bool:
    """Return whether a batch only starts the canvases of a sender.

    Their records are new, and are written with `KEEP_ROW`. A rule that can replace a record needs
    the privilege to read its payloads, which a sender may lack.
    """
    return all(outcome.launch and not outcome.call.worker for outcome in batch)


class Canvases:
    """Changes canvases within one transaction."""

    def __init__(self, database: Database, cache: dict[CallId, Canvas] | None = None) -> None:
        self._database = database
        self._cache = {} if cache is None else cache
        self._created: set[CallId] = set()

    def create(self, batch: Sequence[Finished]) -> tuple[list[Finished], set[CallId]]:
        """Store the canvases that start with a batch; return the batch without those that exist.

        The set contains those of them that this very batch has started, if its answer was lost.
        Another send with the same key has started the others.
        """
        trees = {item.launch.canvas.id: item.launch.canvas for item in batch if item.launch}
        rows = [(id_, False, encode(trees[id_])) for id_ in sorted(trees)]
        written = upsert(self._database, "canvas", ("id", "failed", "canvas"), rows, KEEP_ROW)
        self._created = set(map(CallId, written))
        accepted = []
        sent_at = {}
        for outcome in batch:
            if outcome.launch is None or outcome.launch.canvas.id in written:
                accepted.append(outcome)
            else:
                sent_at[outcome.call.id] = outcome.call.sent_at
        if not sent_at:
            return accepted, set()
        is_waiting = [CallRow.id.in_(sorted(sent_at)), CallRow.status == CallStatus.WAITING]
        roots = select(self._database, [CallRow.id, CallRow.sent_at], *is_waiting)
        return accepted, {id_ for id_, time in roots if time == sent_at[id_]}

    def advance(
        self, batch: Sequence[Finished], new: Sequence[Finished], won: set[CallId]
    ) -> Committed:
        """Apply the outcomes that are `new` on record; return what the calls that `won` send."""
        changes = CanvasChanges(self._database.clock.now())
        launches = [outcome.launch for outcome in new if outcome.launch]
        for launch in launches:
            moves = enter(launch.canvas.program, (), launch.input)
            changes.follow(launch.canvas, moves, launch.canvas.id)
        started = {launch.canvas.id: launch.canvas for launch in launches}
        if ended := self._created - started.keys():
            canvas_deletion.forget_canvases(self._database, sorted(ended))
        self._apply_steps(changes, new)
        self._complete_lists(changes, started)
        self._write(changes, KEEP_ROW if are_sent_canvases(batch) else PROGRESS)
        steps: dict[CallId, list[Outgoing]] = defaultdict(list)
        for cause, outgoing in changes.outgoing:
            steps[cause].append(outgoing)
        unsent = self._unsent_messages(batch, {outcome.call.id for outcome in new})
        next_steps = {id_: tuple(steps.get(id_, unsent.get(id_, ()))) for id_ in won}
        return Committed(won, next_steps, changes.answers)

    def reopen(self, steps: Sequence[str]) -> None:
        """Continue canvases whose failed steps are retried."""
        fields = (CanvasFailureRow.canvas, CanvasFailureRow.path)
        rows = select(self._database, fields, CanvasFailureRow.call_id.in_(list(steps)))
        paths: dict[CallId, list[Path]] = defaultdict(list)
        for canvas, path in rows:
            paths[CallId(canvas)].append(read_path(path) or ())
        for id_, (canvas, _) in self._lock(paths).items():
            self._clear_failures(canvas, paths[id_])

    def supersede_outdated(self, reports: Sequence[Finished]) -> None:
        """Let failure reports send nothing if their canvases continued while they were queued."""
        ids = sorted({report.failed_canvas for report in reports if report.failed_canvas})
        self._lock(ids)
        goes_on = CallRow.status.in_([CallStatus.WAITING, CallStatus.FINISHED])
        rows = select(self._database, [CallRow.id], CallRow.id.in_(ids), goes_on)
        continued = {id_ for (id_,) in rows}
        for report in (report for report in reports if report.failed_canvas in continued):
            status = CallStatus.SUPERSEDED
            report.call = structs.replace(report.call, status=status, failure=None, outputs=0)
            report.outgoing = ()
            report.sent = ()
            report.events = ()
            report.pointer = ""

    def breakages(self, canvases: Sequence[str], causes: Sequence[str]) -> list[Breakage]:
        """Return where these canvases have failed, and where these calls have failed a canvas."""
        fields = (CanvasFailureRow.canvas, CanvasFailureRow.path, CanvasFailureRow.call_id)
        conditions = [CanvasFailureRow.canvas.in_(some) for some in chunks(canvases)]
        conditions += [CanvasFailureRow.call_id.in_(some) for some in chunks(causes)]
        return [
            Breakage(Pointer(canvas, read_path(path) or ()), cause)
            for condition in conditions
            for canvas, path, cause in select(self._database, fields, condition, order=fields[:2])
        ]

    def failure_reports(self, ids: Sequence[CallId], causes: Sequence[str]) -> dict[CallId, Canvas]:
        """Return the canvas of each call that reports the failure of these canvases or steps.

        That includes the reports in outer canvases.
        """
        by_report: dict[CallId, Canvas] = {}
        while ids or causes:
            broken = [breakage.pointer.canvas for breakage in self.breakages((), causes)]
            reports = {
                report: canvas
                for canvas in self._trees([*ids, *broken]).values()
                for report in self._reports(canvas, CallStatus.FAILED)
            }
            ids = ()
            causes = sorted(reports.keys() - by_report.keys())
            by_report |= reports
        return by_report

    def abandon(self, id_: CallId) -> str:
        """Close the reports of a canvas that starts again as another call.

        Return its pointer in an outer canvas.
        """
        canvas = self._trees([id_]).get(id_)
        if canvas is None:
            return ""
        self._close_reports(canvas)
        return canvas.outer

    def _reports(self, canvas: Canvas, status: CallStatus) -> list[CallId]:
        """Return the calls of `complete` with a status, while the canvas has no result."""
        if not canvas.exit:
            return []
        where = [SQL("parent <> ''"), CallRow.parent == canvas.id, CallRow.status == status]
        if canvas.is_returned:
            reports = select(self._database, [CallRow.id], *where, CallRow.plug == RESULT_PLUG)
            return [id_ for (id_,) in reports]
        rows = select(self._database, [CallRow.id, CallRow.socket], *where)
        named = [id_ for id_, socket in rows if has_short_name(socket, COMPLETE)]
        if not named:
            return []
        # A step may be a socket of the same name.
        is_root = [CanvasNodeRow.canvas == canvas.id, CanvasNodeRow.path == ""]
        totals = select(self._database, [CanvasNodeRow.total], *is_root)
        count = max([len(children(canvas.program)), *(total for (total,) in totals)])
        steps = {place_id(canvas.id, (index,)) for index in range(count)}
        return [id_ for id_ in named if id_ not in steps]

    def _close_reports(self, canvas: Canvas) -> None:
        """Supersede the calls that reported a canvas's failure, and continue the outer canvas."""
        if reports := self._reports(canvas, CallStatus.FAILED):
            update(
                self._database,
                CallRow,
                [CallRow.id.in_(reports)],
                status=CallStatus.SUPERSEDED,
                failure=None,
                error="",
            )
            self.reopen(reports)

    def _trees(self, ids: Iterable[CallId]) -> dict[CallId, Canvas]:
        """Return canvases by id, from the cache if possible."""
        selected = set(ids)
        trees = {id_: canvas for id_ in selected if (canvas := self._cache.get(id_))}
        for some in chunks(sorted(selected - trees.keys())):
            rows = select(self._database, [CanvasRow.id, CanvasRow.canvas], CanvasRow.id.in_(some))
            trees |= {CallId(id_): canvas for id_, canvas in rows}
        self._cache.update(trees)
        for old in list(self._cache)[: max(0, len(self._cache) - _CACHED)]:
            self._cache.pop(old, None)
        return trees

    def _unsent_messages(
        self, batch: Sequence[Finished], new: set[CallId]
    ) -> dict[CallId, list[Outgoing]]:
        """Return the canvas messages that earlier commits of the same calls left unsent."""
        repeated = {outcome.call.id: outcome for outcome in batch if outcome.call.id not in new}
        return {
            id_: [message for message in unsent if message not in repeated[id_].outgoing]
            for id_, unsent in load_unsent(self._database, sorted(repeated)).items()
        }

    def _apply_steps(self, changes: CanvasChanges, outcomes: Sequence[Finished]) -> None:
        steps = [
            (pointer, outcome)
            for outcome in outcomes
            if outcome.pointer and (pointer := read_pointer(outcome.pointer)) is not None
        ]
        running = self._lock({pointer.canvas for pointer, _ in steps})
        for pointer, step in steps:
            if pointer.canvas not in running:
                continue
            (canvas, has_failed), call = running[pointer.canvas], step.call
            if has_failed:  # this outcome replaces an earlier one of the step
                self._clear_failures(canvas, [pointer.path])
                self._show_remaining_failure(canvas)
            if call.status is CallStatus.FINISHED:
                moves = complete_child(canvas.program, pointer.path, step.result or NULL)
                changes.follow(canvas, moves, call.id)
            elif call.status in (CallStatus.FAILED, CallStatus.CANCELLED) and call.failure:
                # A cancelled step fails its canvas; a canvas that was cancelled as a whole is
                # already deleted.
                failure = _as_failure_of(canvas, call, step.canvas_failure or call.failure)
                moves = fail_child(canvas.program, pointer.path, failure)
                changes.follow(canvas, moves, call.id)

    def _lock(self, ids: Collection[CallId]) -> dict[CallId, tuple[Canvas, bool]]:
        """Lock and return running canvases, each with whether a branch has failed."""
        if not ids:
            return {}
        if isinstance(self._database, DeferredWrites):
            self._database.assume_running(ids)
            failed = dict.fromkeys(ids, False)
        else:
            fields = (CanvasRow.id, CanvasRow.failed)
            order = (CanvasRow.id,)
            chosen = CanvasRow.id.in_(sorted(ids))
            failed = dict(select(self._database, fields, chosen, order=order, locked=True))
        trees = self._trees(failed)
        return {id_: (trees[id_], has_failed) for id_, has_failed in failed.items()}

    def _complete_lists(self, changes: CanvasChanges, started: dict[CallId, Canvas]) -> None:
        """Complete full lists until none leads to another."""
        self._write_nodes(changes)
        while changes.arrivals:
            arrivals = changes.arrivals
            changes.arrivals = defaultdict(list)
            # A sender whose payloads are hidden would read its canvas without the arguments.
            trees = started | self._trees({canvas for canvas, _ in arrivals} - started.keys())
            for (canvas, path), cause in self._fill(arrivals):
                bodies = self._drain(canvas, path)
                changes.follow(
                    trees[canvas], complete_list(trees[canvas].program, path, bodies), cause
                )
            self._write_nodes(changes)

    def _write_nodes(self, changes: CanvasChanges) -> None:
        rows = [(*node, 0) for node in changes.nodes]
        changes.nodes = []
        insert_new(self._database, "canvas_node", ("canvas", "path", "total", "arrived"), rows)

    def _fill(self, arrivals: dict[Place, list[Arrival]]) -> list[tuple[Place, CallId]]:
        """Store values; return the lists that are full now, with the call that completed each."""
        rows = []
        owners = {}
        for place, values in arrivals.items():
            canvas = place[0]
            path = path_text(place[1])
            for value in values:
                id_ = f"{canvas}:{path}:{value.index}"
                owners[id_] = place
                rows.append((id_, canvas, path, value.index, value.body))
        names = ("id", "canvas", "path", "position", "body")
        new = Counter(
            owners[id_] for id_ in upsert(self._database, "canvas_slot", names, rows, KEEP_ROW)
        )
        return [
            (place, arrivals[place][-1].cause)
            for place, count in sorted(new.items())
            if self._count(place, count)
        ]

    def _count(self, place: Place, count: int) -> bool:
        """Count values; return whether they were the last missing ones of a list."""
        where = [CanvasNodeRow.canvas == place[0], CanvasNodeRow.path == path_text(place[1])]
        update(self._database, CanvasNodeRow, where, arrived=CanvasNodeRow.arrived + count)
        rows = select(self._database, [CanvasNodeRow.arrived, CanvasNodeRow.total], *where)
        return any(arrived == total for arrived, total in rows)

    def _drain(self, canvas: CallId, path: Path) -> list[bytes]:
        where = [CanvasSlotRow.canvas == canvas, CanvasSlotRow.path == path_text(path)]
        order = (CanvasSlotRow.position,)
        rows = select(self._database, [CanvasSlotRow.body], *where, order=order)
        delete(self._database, CanvasSlotRow, *where)
        return [body for (body,) in rows]

    def _write(self, changes: CanvasChanges, rule: str = PROGRESS) -> None:
        for canvas, path, cause, failure in changes.broken:
            recorded = without_large_input(failure)
            if self._break(canvas, path, cause, recorded, changes.now):
                earlier = self._reports(canvas, CallStatus.SUPERSEDED)
                changes.exit_broken(canvas, cause, failure, len(earlier))
                changes.answers.append(complaint_of(canvas, recorded))
        put(self._database, changes.outgoing)
        write_calls(self._database, changes.opened.values(), rule)
        for id_, starts in changes.roots.items():
            update(self._database, CallRow, [CallRow.id == id_], outputs=CallRow.outputs + starts)
        for status, ids in changes.closed.items():
            close_patterns(self._database, ids, status, changes.now)
        for canvas, value in changes.ended:
            self._end(changes, canvas, value)

    def _end(self, changes: CanvasChanges, canvas: Canvas, value: Value) -> None:
        now = changes.now
        row = (canvas.id, value.content_type, hide_links_in_body(value.body))
        insert_new(self._database, "result", ("call_id", "content_type", "body"), [row])
        if any(getattr(node, "keep", False) for _, node in nodes(canvas.program)):
            status = CallStatus.FAILED if canvas.is_composition else CallStatus.CANCELLED
            close_patterns(self._database, patterns_of(self._database, [canvas.id]), status, now)
        close_patterns(self._database, [canvas.id], CallStatus.FINISHED, now)
        changes.answers.append(answer_of(canvas, value))
        sent = CallRow.outputs + bool(canvas.exit)
        update(
            self._database, CallRow, [CallRow.id == canvas.id], size=len(value.body), outputs=sent
        )
        canvas_deletion.forget_canvases(self._database, [canvas.id])

    def _break(
        self, canvas: Canvas, path: Path, cause: CallId, failure: Failure, now: datetime
    ) -> bool:
        """Mark a canvas as failed, and return whether it had not failed before.

        Its running branches continue, in case the failed branch is retried.
        """
        row = (canvas.id, path_text(path), cause, encode(failure))
        insert_new(
            self._database, "canvas_failure", ("canvas", "path", "call_id", "failure"), [row]
        )
        update(self._database, CanvasRow, [CanvasRow.id == canvas.id], failed=True)
        shown = _failure_columns(failure)
        is_open = [CallRow.id == canvas.id, CallRow.status == CallStatus.WAITING]
        if not update(
            self._database,
            CallRow,
            is_open,
            status=CallStatus.FAILED,
            finished_at=now,
            outputs=CallRow.outputs + bool(canvas.exit),
            **shown,
        ):
            return False
        event = Event(
            id=0,
            at=now,
            kind="call",
            object=canvas.id,
            action="failed",
            note=shown["error"],
            network=canvas.network,
            run_id=canvas.run_id,
        )
        if not failure.is_of_step:
            write_events(self._database, [event])
        self._expect_no_more(canvas, path)
        return True

    def _expect_no_more(self, canvas: Canvas, path: Path) -> None:
        """Record that the steps after a failed one will not start: runs await only started ones."""
        for depth, index in enumerate(path):
            if unstarted := _steps_after(at(canvas.program, path[:depth]), index):
                pattern = CallRow.id == place_id(canvas.id, path[:depth])
                update(self._database, CallRow, [pattern], outputs=CallRow.outputs - unstarted)

    def _expect_all(self, canvas: Canvas, paths: Collection[Path]) -> None:
        """Undo `_expect_no_more` for the patterns at these paths.

        The root also counts sends and reports.
        """
        for path in paths:
            if path and isinstance(node := at(canvas.program, path), Pipeline | Funnel):
                pattern = CallRow.id == place_id(canvas.id, path)
                update(self._database, CallRow, [pattern], outputs=len(children(node)))

    def _clear_failures(self, canvas: Canvas, paths: Sequence[Path]) -> None:
        """Remove the failures of branches; a pattern without failures is running again."""
        mine = CanvasFailureRow.canvas == canvas.id
        texts = [path_text(path) for path in paths]
        if not delete(self._database, CanvasFailureRow, mine, CanvasFailureRow.path.in_(texts)):
            return
        rows = select(self._database, [CanvasFailureRow.path], mine)
        left = [read_path(text) or () for (text,) in rows]
        whole = {near for path in paths for near in around(path)}
        whole.difference_update(near for path in left for near in around(path))
        ids = [place_id(canvas.id, path) for path in sorted(whole)]
        is_closed = [
            CallRow.id.in_(ids),
            CallRow.status.in_([CallStatus.CANCELLED, CallStatus.FAILED]),
        ]
        update(
            self._database,
            CallRow,
            is_closed,
            status=CallStatus.WAITING,
            finished_at=None,
            duration=None,
            failure=None,
            error="",
        )
        self._expect_all(canvas, whole)
        if left:
            return
        update(self._database, CanvasRow, [CanvasRow.id == canvas.id], failed=False)
        is_failed = [CallRow.id == canvas.id, CallRow.status == CallStatus.FAILED]
        unstarted = _steps_after(canvas.program, paths[0][0]) if paths[0] else 0
        update(
            self._database,
            CallRow,
            is_failed,
            outputs=CallRow.outputs + unstarted,
            status=CallStatus.WAITING,
            finished_at=None,
            failure=None,
            error="",
        )
        self._close_reports(canvas)

    def _show_remaining_failure(self, canvas: Canvas) -> None:
        """Give a failed canvas a failure that it still has; the first may have been repaired."""
        row = CanvasFailureRow
        rows = select(
            self._database, [row.failure], row.canvas == canvas.id, order=[row.path], limit=1
        )
        is_failed = [CallRow.id == canvas.id, CallRow.status == CallStatus.FAILED]
        for (failure,) in rows:
            update(self._database, CallRow, is_failed, **_failure_columns(failure))


def _failure_columns(failure: Failure) -> dict[str, str]:
    return {"failure": hide_links(encode(failure)), "error": hide_links(error_of(failure))[:500]}


def _as_failure_of(canvas: Canvas, step: Call, failure: Failure) -> Failure:
    """Return the failure of a step for its canvas; a composition's names the step that began it."""
    if canvas.is_composition and step.status is CallStatus.FAILED:
        return structs.replace(failure, step=step.failed_step or step.id)
    return structs.replace(failure, step=UNSET)


def _steps_after(node: Node, index: int) -> int:
    """Return how many steps of a pattern do not start if one of them fails."""
    if isinstance(node, Pipeline):
        return len(node.steps) - index - 1
    return int(isinstance(node, Funnel) and index < len(node.branches))


def patterns_of(database: Database, canvases: Sequence[str]) -> list[CallId]:
    """Return the ids of the started patterns of these canvases, except their roots."""
    fields = (CanvasNodeRow.canvas, CanvasNodeRow.path)
    rows = select(database, fields, CanvasNodeRow.canvas.in_(list(canvases)))
    return [place_id(CallId(id_), path) for id_, text in rows if (path := read_path(text))]


def close_patterns(
    database: Database, ids: Sequence[CallId], status: CallStatus, now: datetime
) -> None:
    """Close waiting patterns; their duration is measured from their start.

    A task that returned a composition keeps the duration of its function, which is what occupied an
    executor.
    """
    outcome: dict[str, object] = {"status": status, "finished_at": now}
    if status is CallStatus.FAILED:
        outcome |= {"failure": STEP_FAILED, "error": error_of(STEP_FAILED)}
    for some in chunks(ids):
        where = [CallRow.id.in_(some), CallRow.status == CallStatus.WAITING]
        took = (micros(now) - fn.COALESCE(CallRow.started_at, micros(now))) / 1e6
        duration = fn.COALESCE(CallRow.duration, took)
        update(database, CallRow, where, duration=duration, **outcome)
