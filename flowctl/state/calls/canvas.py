"""Progress of canvases, computed in the transaction that records the outcomes of their steps.

The canvas is locked meanwhile, so of two workers that finish the last two branches one sees that
the canvas is complete. Each message belongs to the call that caused it, so a redelivery of that
call sends it again.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from datetime import datetime
from functools import cached_property
from itertools import compress

from peewee import fn

from flowctl.model.calls.calls import Event
from flowctl.model.calls.canvas import (
    Canvas,
    Follow,
    Funnel,
    Launch,
    Path,
    Pipeline,
    Pointer,
    answer_of,
    around,
    complaint_of,
    nodes,
    path_text,
    place_id,
    read_path,
    read_pointer,
)
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.calls.values import NULL, Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at, complete_child, complete_list, enter, fail_child
from flowctl.planning.canvas_transaction import Arrival, CanvasChanges, Place
from flowctl.state.calls.commit import BEGINNING, COLUMNS, CommitRepository, call_row
from flowctl.state.calls.outbox import Outbox, put
from flowctl.state.db.bulk_sql import chunks, insert_new, upsert
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow, CanvasRow, CanvasSlotRow
from flowctl.state.db.database import Database, idempotent_writing
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import delete, select, update, write_events
from flowctl.state.db.traffic_tables import CallRow

_KEEP = "ON CONFLICT (id) DO NOTHING"
_REMEMBERED = 64
"""Canvas trees cached per process: they never change, and parsing one for each call is slow."""


class Canvases(CommitRepository, Outbox):
    """Recording of outcomes for steps of canvases."""

    @cached_property
    def _known(self) -> dict[CallId, Canvas]:
        """The cache of recently used canvases."""
        return {}

    def _trees(self, ids: Iterable[CallId]) -> dict[CallId, Canvas]:
        """Return canvases by id, from the cache if possible."""
        wanted = set(ids)
        found = {id_: canvas for id_ in wanted if (canvas := self._known.get(id_))}
        for some in chunks(sorted(wanted - found.keys())):
            rows = select(self.database, [CanvasRow.id, CanvasRow.canvas], CanvasRow.id.in_(some))
            found |= {CallId(id_): canvas for id_, canvas in rows}
        self._known.update(found)
        for old in list(self._known)[: max(0, len(self._known) - _REMEMBERED)]:
            self._known.pop(old, None)
        return found

    def conclude(self, batch: Sequence[Finished], *, sent: Sequence[Outgoing] = ()) -> Follow:
        """Do as `commit` does, and move the canvases on that these calls are steps of, or begin.

        Returned is for each call that won what is to be sent beside its own outputs. Nothing is returned
        for a canvas that another send with the same key began.
        """
        follow = (
            self._next_steps(batch[0], sent) if len(batch) == 1 and self._tries_fresh() else None
        )
        return follow or self._conclude(batch, sent)

    def _next_steps(self, step: Finished, sent: Sequence[Outgoing]) -> Follow | None:
        """Record a step in one statement if only messages follow from it, as within a pipeline."""
        pointer = None if step.launch else read_pointer(step.pointer)
        canvas = self._known.get(pointer.canvas) if pointer else None
        if pointer is None or canvas is None or step.call.status is not CallStatus.FINISHED:
            return None
        turn = CanvasChanges(self.database.clock.now())
        self._advance(turn, canvas, pointer, step, is_failed=False)
        if not turn.only_sends() or not self._commit_fresh([step], sent, canvas.id, turn.outgoing):
            return None
        return Follow({step.call.id: tuple(outgoing for _, outgoing in turn.outgoing)})

    @idempotent_writing
    def _conclude(self, batch: Sequence[Finished], sent: Sequence[Outgoing]) -> Follow:
        begun = self._begin([outcome.launch for outcome in batch if outcome.launch])
        is_new = [outcome.launch is None or outcome.launch.canvas.id in begun for outcome in batch]
        told, won = self._commit(list(compress(batch, is_new)), sent)
        won |= self._sent_before(
            [outcome for outcome, new in zip(batch, is_new, strict=True) if not new]
        )
        turn = CanvasChanges(self.database.clock.now())
        launches = [outcome.launch for outcome in told if outcome.launch]
        for launch in launches:
            moves = enter(launch.canvas.program, (), launch.input)
            turn.follow(launch.canvas, moves, launch.canvas.id)
        if ended := begun - {launch.canvas.id for launch in launches}:
            forget_canvases(self.database, sorted(ended))
        self._settle(turn, told)
        self._work_off(turn, {launch.canvas.id: launch.canvas for launch in launches})
        self._write(turn)
        follow: dict[CallId, list[Outgoing]] = defaultdict(list)
        for cause, outgoing in turn.outgoing:
            follow[cause].append(outgoing)
        known = self._left(batch, {outcome.call.id for outcome in told})
        more = {id_: tuple(follow.get(id_, known.get(id_, ()))) for id_ in won}
        return Follow(more, turn.answers)

    def _left(self, batch: Sequence[Finished], new: set[CallId]) -> dict[CallId, list[Outgoing]]:
        """Return the canvas messages that earlier commits of the same calls left unsent."""
        repeated = {outcome.call.id: outcome for outcome in batch if outcome.call.id not in new}
        if not repeated:
            return {}
        return {
            CallId(id_): [
                message for message in left if message not in repeated[CallId(id_)].outgoing
            ]
            for id_, left in self._unsent_of(sorted(repeated)).items()
        }

    def _begin(self, launches: Sequence[Launch]) -> set[CallId]:
        """Store canvases; return the new ones."""
        if not launches:
            return set()
        known = {launch.canvas.id: launch for launch in launches}
        rows = [(id_, False, encode(known[id_].canvas)) for id_ in sorted(known)]
        names = ("id", "failed", "canvas")
        return {CallId(id_) for id_ in upsert(self.database, "canvas", names, rows, _KEEP)}

    def _sent_before(self, launches: Sequence[Finished]) -> set[CallId]:
        """Return the canvases already started by these messages, if an answer was lost."""
        sent_at = {launch.call.id: launch.call.sent_at for launch in launches}
        if not sent_at:
            return set()
        waiting = [CallRow.id.in_(sorted(sent_at)), CallRow.status == CallStatus.WAITING]
        rows = select(self.database, [CallRow.id, CallRow.sent_at], *waiting)
        return {CallId(id_) for id_, at in rows if at == sent_at[CallId(id_)]}

    def _settle(self, turn: CanvasChanges, told: Sequence[Finished]) -> None:
        """Apply the outcomes of steps."""
        steps = [
            (pointer, outcome)
            for outcome in told
            if outcome.pointer and (pointer := read_pointer(outcome.pointer)) is not None
        ]
        found = self._locked({pointer.canvas for pointer, _ in steps})
        for pointer, step in steps:
            if pointer.canvas in found:
                canvas, is_failed = found[pointer.canvas]
                self._advance(turn, canvas, pointer, step, is_failed=is_failed)

    def _advance(
        self,
        turn: CanvasChanges,
        canvas: Canvas,
        pointer: Pointer,
        step: Finished,
        *,
        is_failed: bool,
    ) -> None:
        call, program = step.call, canvas.program
        if call.status is CallStatus.FINISHED:
            if is_failed:
                self._clear_failures(canvas, [pointer.path])
            turn.follow(canvas, complete_child(program, pointer.path, step.result or NULL), call.id)
        elif call.status in (CallStatus.FAILED, CallStatus.CANCELLED) and call.failure:
            # A cancelled step fails its canvas; a canvas that was cancelled as a whole is already deleted.
            turn.follow(canvas, fail_child(program, pointer.path, call.failure), call.id)

    def _locked(self, ids: Iterable[CallId]) -> dict[CallId, tuple[Canvas, bool]]:
        """Lock and return running canvases, each with whether a branch has failed."""
        wanted = sorted(ids)
        if not wanted:
            return {}
        fields, order = (CanvasRow.id, CanvasRow.failed), (CanvasRow.id,)
        mine = CanvasRow.id.in_(wanted)
        rows = select(self.database, fields, mine, order=order, locked=True)
        flags = {CallId(id_): bool(flag) for id_, flag in rows}
        trees = self._trees(flags)
        return {id_: (trees[id_], flag) for id_, flag in flags.items()}

    def _work_off(self, turn: CanvasChanges, begun: dict[CallId, Canvas]) -> None:
        """Complete full lists until none leads to another."""
        self._write_nodes(turn)
        while turn.arrivals:
            arrivals, turn.arrivals = turn.arrivals, defaultdict(list)
            # A sender whose payloads are hidden would read its canvas without the arguments.
            trees = begun | self._trees({canvas for canvas, _ in arrivals} - begun.keys())
            for (canvas, path), cause in self._fill(arrivals):
                bodies = self._drain(canvas, path)
                turn.follow(
                    trees[canvas], complete_list(trees[canvas].program, path, bodies), cause
                )
            self._write_nodes(turn)

    def _write_nodes(self, turn: CanvasChanges) -> None:
        rows, turn.nodes = [(*node, 0) for node in turn.nodes], []
        insert_new(self.database, "canvas_node", ("canvas", "path", "total", "arrived"), rows)

    def _fill(self, arrivals: dict[Place, list[Arrival]]) -> list[tuple[Place, CallId]]:
        """Store values; return the lists that are full now, with the call that completed each."""
        rows, owners = [], {}
        for place, values in arrivals.items():
            canvas, path = place[0], path_text(place[1])
            for value in values:
                id_ = f"{canvas}:{path}:{value.index}"
                owners[id_] = place
                rows.append((id_, canvas, path, value.index, value.body))
        names = ("id", "canvas", "path", "position", "body")
        new = Counter(
            owners[id_] for id_ in upsert(self.database, "canvas_slot", names, rows, _KEEP)
        )
        return [
            (place, arrivals[place][-1].cause)
            for place, count in sorted(new.items())
            if self._count(place, count)
        ]

    def _count(self, place: Place, count: int) -> bool:
        """Count values; return whether they were the last missing ones of a list."""
        where = [CanvasNodeRow.canvas == place[0], CanvasNodeRow.path == path_text(place[1])]
        update(self.database, CanvasNodeRow, where, arrived=CanvasNodeRow.arrived + count)
        rows = select(self.database, [CanvasNodeRow.arrived, CanvasNodeRow.total], *where)
        return any(arrived == total for arrived, total in rows)

    def _drain(self, canvas: CallId, path: Path) -> list[bytes]:
        where = [CanvasSlotRow.canvas == canvas, CanvasSlotRow.path == path_text(path)]
        order = (CanvasSlotRow.position,)
        rows = select(self.database, [CanvasSlotRow.body], *where, order=order)
        delete(self.database, CanvasSlotRow, *where)
        return [body for (body,) in rows]

    def _write(self, turn: CanvasChanges) -> None:
        for canvas, path, cause, failure in turn.broken:
            if self._break(canvas, path, cause, failure, turn.now):
                turn.exit_broken(canvas, cause, failure)
                turn.answers.append(complaint_of(canvas, failure))
        put(self.database, turn.outgoing)
        rows = [call_row(self.database, turn.opened[id_]) for id_ in sorted(turn.opened)]
        upsert(self.database, "call", COLUMNS, rows, BEGINNING)
        for id_, starts in turn.roots.items():
            update(self.database, CallRow, [CallRow.id == id_], outputs=starts)
        for status, ids in turn.closed.items():
            close_patterns(self.database, ids, status, turn.now)
        for canvas, value in turn.ended:
            self._end(turn, canvas, value)

    def _end(self, turn: CanvasChanges, canvas: Canvas, value: Value) -> None:
        now = turn.now
        row = (canvas.id, value.content_type, value.body)
        insert_new(self.database, "result", ("call_id", "content_type", "body"), [row])
        if any(getattr(node, "keep", False) for _, node in nodes(canvas.program)):
            close_patterns(
                self.database, patterns_of(self.database, [canvas.id]), CallStatus.CANCELLED, now
            )
        close_patterns(self.database, [canvas.id], CallStatus.FINISHED, now)
        turn.answers.append(answer_of(canvas, value))
        sent = CallRow.outputs + bool(canvas.exit)
        update(
            self.database, CallRow, [CallRow.id == canvas.id], size=len(value.body), outputs=sent
        )
        forget_canvases(self.database, [canvas.id])

    def _break(
        self, canvas: Canvas, path: Path, cause: CallId, failure: Failure, now: datetime
    ) -> bool:
        """Mark a canvas as failed, and return whether it had not failed before.

        Its running branches continue, in case the failed branch is retried.
        """
        row = (canvas.id, path_text(path), cause, encode(failure))
        insert_new(self.database, "canvas_failure", ("canvas", "path", "call_id", "failure"), [row])
        update(self.database, CanvasRow, [CanvasRow.id == canvas.id], failed=True)
        said = f"{failure.type}: {failure.message}"
        is_open = [CallRow.id == canvas.id, CallRow.status == CallStatus.WAITING]
        if not update(
            self.database, CallRow, is_open,
            status=CallStatus.FAILED, finished_at=now, failure=failure, error=said[:500],
            outputs=CallRow.outputs + bool(canvas.exit),
        ):  # fmt: skip
            return False
        event = Event(
            id=0, at=now, kind="call", object=canvas.id, action="failed", note=said[:500],
            network=canvas.network, run_id=canvas.run_id,
        )  # fmt: skip
        write_events(self.database, [event])
        self._expect_no_more(canvas, path)
        return True

    def _expect_no_more(self, canvas: Canvas, path: Path) -> None:
        """Record that the steps after a failed one will not start: runs wait for started ones only."""
        for depth, index in enumerate(path):
            node, call_id = at(canvas.program, path[:depth]), place_id(canvas.id, path[:depth])
            if isinstance(node, Pipeline | Funnel):
                last = index if isinstance(node, Pipeline) else max(index, len(node.branches) - 1)
                update(self.database, CallRow, [CallRow.id == call_id], outputs=last + 1)

    def _clear_failures(self, canvas: Canvas, paths: Sequence[Path]) -> None:
        """Remove the failures of branches; a pattern without failures is running again."""
        mine = CanvasFailureRow.canvas == canvas.id
        texts = [path_text(path) for path in paths]
        if not delete(self.database, CanvasFailureRow, mine, CanvasFailureRow.path.in_(texts)):
            return
        rows = select(self.database, [CanvasFailureRow.path], mine)
        left = [read_path(text) or () for (text,) in rows]
        whole = {near for path in paths for near in around(path)}
        whole.difference_update(near for path in left for near in around(path))
        ids = [place_id(canvas.id, path) for path in sorted(whole)]
        is_closed = [CallRow.id.in_(ids), CallRow.status == CallStatus.CANCELLED]
        update(
            self.database, CallRow, is_closed,
            status=CallStatus.WAITING, finished_at=None, duration=None,
        )  # fmt: skip
        if left:
            return
        update(self.database, CanvasRow, [CanvasRow.id == canvas.id], failed=False)
        is_failed = [CallRow.id == canvas.id, CallRow.status == CallStatus.FAILED]
        update(
            self.database, CallRow, is_failed,
            status=CallStatus.WAITING, finished_at=None, failure=None, error="",
        )  # fmt: skip

    def _reopen_canvases(self, ids: Sequence[str]) -> None:
        """Continue canvases whose failed steps are retried."""
        fields = (CanvasFailureRow.canvas, CanvasFailureRow.path)
        rows = select(self.database, fields, CanvasFailureRow.call_id.in_(list(ids)))
        paths: dict[CallId, list[Path]] = defaultdict(list)
        for canvas, path in rows:
            paths[CallId(canvas)].append(read_path(path) or ())
        for id_, (canvas, _) in self._locked(paths).items():
            self._clear_failures(canvas, paths[id_])


def patterns_of(database: Database, canvases: Sequence[str]) -> list[CallId]:
    """Return the ids of the started patterns of these canvases, except their roots."""
    fields = (CanvasNodeRow.canvas, CanvasNodeRow.path)
    rows = select(database, fields, CanvasNodeRow.canvas.in_(list(canvases)))
    return [place_id(CallId(id_), path) for id_, text in rows if (path := read_path(text))]


def forget_canvases(database: Database, ids: Sequence[str]) -> None:
    """Delete all data of canvases except the calls."""
    for table in (CanvasNodeRow, CanvasSlotRow, CanvasFailureRow):
        delete(database, table, table.canvas.in_(list(ids)))
    delete(database, CanvasRow, CanvasRow.id.in_(list(ids)))


def close_patterns(
    database: Database, ids: Sequence[CallId], status: CallStatus, now: datetime
) -> None:
    """Close waiting patterns; their duration is measured from their start."""
    for some in chunks(ids):
        where = [CallRow.id.in_(some), CallRow.status == CallStatus.WAITING]
        took = (micros(now) - fn.COALESCE(CallRow.started_at, micros(now))) / 1e6
        update(database, CallRow, where, status=status, finished_at=now, duration=took)
