"""Closes parts of canvases, after a cancellation, a deadline or a failure that gets no retry.

For example, a step of a `parallel` fails finally, so the other branches are closed. No further step
starts in a closed part, at any depth, and workers drop those that were sent. The part does not end
yet: each of these steps still has an outcome, and the commit of the last one ends the part
(`canvas_ends.py`). So nothing that follows the part overlaps with one of its steps.

Only the handlers of the guards that have started still run there, with all that they return.
"""

from collections.abc import Iterable, Sequence

from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.canvas import BODY, Canvas, Guard, node_id
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.pointers import Path, Pointer, path_text, read_pointer
from flowctl.model.ids import CallId, alone, steps_of, with_dropped_steps
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at, last_positions, omitted_item, part_of
from flowctl.state.calls.canvas_rows import (
    AFTER_DEADLINE,
    CANCELLED,
    FROM_OUTSIDE,
    WITH_OUTER,
    CanvasRows,
    LockedCanvas,
)
from flowctl.state.calls.dropped import drop
from flowctl.state.calls.kept_places import free_unless_needed
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.rows import bump_revision, select
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.networks.call_ends import record_cancelled
lazy from flowctl.state.calls import former_records, returning_steps, stopped_steps

ENDED_BY_BRANCH = Failure(
    type=BY_USER.type, message="another branch of its composition has failed or was cancelled"
)
REASONS = {
    CANCELLED: BY_USER,
    WITH_OUTER: ENDED_BY_BRANCH,
    AFTER_DEADLINE: Failure(type=BY_USER.type, message="a deadline of its composition has passed"),
}
"""What is recorded for the calls in a closed part, by the kind of its closing."""


class Closing:
    """Closes parts within one transaction."""

    def __init__(self, rows: CanvasRows, kind: str) -> None:
        """`kind` is why the canvases inside a closed part are closed: a key of `REASONS`."""
        self._rows = rows
        self._kind = kind
        self._closed_parts: list[tuple[Canvas, Path]] = []
        self._parts_with_one_branch: list[tuple[Canvas, Path]] = []
        """The parts that fail finally, but have no other branch to close."""
        self._changed_canvases: dict[CallId, LockedCanvas] = {}

    def cancel(self, canvas: LockedCanvas) -> None:
        """Close a whole canvas. That is a final failure for the canvases around it."""
        self._close_inner([canvas])
        if outer := self._outer_step(canvas):
            self._close_outwards(*outer, is_cancelled=True)
        self._store_closed()

    def after_final_failures(self, steps: Iterable[tuple[LockedCanvas, Path, bool]]) -> None:
        """Close the other branches, up to the parts that omit, keep or catch these failures.

        Each position comes with whether its failure is a cancellation.
        """
        for canvas, path, is_cancelled in steps:
            self._close_outwards(canvas, path, is_cancelled=is_cancelled)
        self._store_closed()

    def after_deadline(self, canvas: LockedCanvas, path: Path) -> None:
        """Close the steps below a deadline, and the branches that end with its failure."""
        part = part_of(canvas.tree.program, path)
        self._close_part(canvas, part, path)
        if not part and (outer := self._outer_step(canvas)):
            self._close_outwards(*outer)
        stopped_steps.note_reasons(self._rows, canvas.tree, path, self._closed_parts)
        self._store_closed()

    def drop_step(self, canvas: LockedCanvas, path: Path) -> None:
        """Keep a step from running if its message returns."""
        tree = canvas.tree
        keys = [with_dropped_steps(id_) for id_ in {tree.run_id, tree.nest or tree.id}]
        bump_revision(self._rows.database)
        drop(self._rows.database, [*sorted(keys), alone(node_id(tree.id, path))])

    def _close_outwards(
        self, canvas: LockedCanvas, path: Path, *, is_cancelled: bool = False
    ) -> None:
        while not canvas.is_closed_at(path):
            if is_cancelled and omitted_item(canvas.tree.program, path):
                return
            part = part_of(canvas.tree.program, path)
            if self._rows.active_branches(canvas.tree.id, part) > 1:
                self._close_part(canvas, part, path)
            else:
                self._parts_with_one_branch.append((canvas.tree, part))
            outer = None if part else self._outer_step(canvas)
            if outer is None:
                return
            canvas, path = outer

    def _outer_step(self, canvas: LockedCanvas) -> tuple[LockedCanvas, Path] | None:
        """Return the outer canvas of a canvas, and the position of the step in it."""
        pointer = canvas.tree.outer_pointer
        if pointer and (outer := self._rows.lock([pointer.canvas]).get(pointer.canvas)):
            return outer, pointer.path
        return None

    def _close_part(self, canvas: LockedCanvas, part: Path, cause: Path) -> None:
        """Close a part because of the node at `cause`; a canvas there ends by itself."""
        self._mark_closed(canvas, part, path_text(cause))
        positions = _inner_canvases(self._rows, canvas.tree.id, part)
        inner = [inner_id for inner_id, path in positions.items() if path != cause]
        self._close_inner(list(self._rows.lock(inner).values()))

    def _close_inner(self, canvases: list[LockedCanvas]) -> None:
        """Close whole canvases, and all that are inside them."""
        closed = []
        for canvas in canvases:  # it grows during the iteration
            # A cancellation prevails over a failure or deadline whose steps have yet to end.
            overrides_failure = self._kind == CANCELLED and has_final_failure(canvas)
            if overrides_failure or not canvas.is_closed_at(()):
                self._mark_closed(canvas, (), self._kind)
                closed.append(canvas.tree)
            canvases += self._rows.lock(_inner_canvases(self._rows, canvas.tree.id, ())).values()
        # No step will come back to end those that have failed before.
        free_unless_needed(self._rows, [tree.id for tree in closed if tree.keeps_place])
        # With handlers, their calls wait until these have run.
        if not any(canvas.tree.has_handlers for canvas in canvases):
            for tree in closed:
                self._record_end(tree.id)

    def _record_end(self, id_: CallId) -> None:
        database = self._rows.database
        is_waiting = [CallRow.id == id_, CallRow.status == CallStatus.WAITING]
        record_cancelled(database, is_waiting, REASONS[self._kind])
        self._rows.end_patterns(id_, (), CallStatus.CANCELLED, database.clock.now())

    def _mark_closed(self, canvas: LockedCanvas, part: Path, cause: str) -> None:
        canvas.closed[path_text(part)] = cause
        canvas.has_failures = True
        self._changed_canvases[canvas.tree.id] = canvas
        self._closed_parts.append((canvas.tree, part))

    def _store_closed(self) -> None:
        """Store the closed parts, and the keys by which workers drop their steps."""
        returning_steps.drop_within(
            self._rows.database, [*self._closed_parts, *self._parts_with_one_branch]
        )
        if not self._closed_parts:
            return
        for canvas in self._changed_canvases.values():
            self._rows.save(canvas)
        keys: list[str] = []
        for tree, part in self._closed_parts:
            keys += map(with_dropped_steps, (tree.run_id, tree.nest or tree.id))
            keys.append(steps_of(tree.id, path_text(part)))
        bump_revision(self._rows.database)
        drop(self._rows.database, [*dict.fromkeys(keys)])


def omitting_canvas(rows: CanvasRows, step: Pointer | None) -> LockedCanvas | None:
    """Return the canvas whose map omits an item if this step is cancelled, at any depth."""
    while step and (canvas := rows.lock([step.canvas]).get(step.canvas)):
        if item := omitted_item(canvas.tree.program, step.path):
            return None if canvas.is_closed_at(item) else canvas
        step = None if part_of(canvas.tree.program, step.path) else canvas.tree.outer_pointer
    return None


def has_final_failure(canvas: LockedCanvas) -> bool:
    """Return whether a failure or a deadline inside a canvas has closed it as a whole."""
    return canvas.closed.get("") not in (None, *FROM_OUTSIDE)


def has_succeeded(rows: CanvasRows, canvas: LockedCanvas) -> bool:
    """Return whether each open branch of a canvas waits only for the handler of its last `always`.

    It is too late to close it then: these handlers got no failure, so nothing would undo the work.
    """
    unread = [canvas.tree.id]
    while unread:
        id_ = unread.pop()
        locked = rows.lock([id_]).get(id_)
        inner = _last_canvases(rows, locked) if locked else None
        if inner is None:
            return False
        unread += inner
    return True


def _last_canvases(rows: CanvasRows, canvas: LockedCanvas) -> list[CallId] | None:
    """Return the canvases that the last steps of a canvas have returned.

    Returns None if anything is left besides these and the clean-up of successes.
    """
    tree = canvas.tree
    returned = {path: id_ for id_, path in _inner_canvases(rows, tree.id, ()).items()}
    inner = []
    bodies = []
    for path in last_positions(tree.program, rows.patterns(tree.id, ()), rows.arrived(tree.id)):
        body = (*path, BODY)
        if isinstance(at(tree.program, path), Guard) and not canvas.is_closed_at(body):
            bodies.append(node_id(tree.id, body))
        elif path in returned and not canvas.is_closed_at(path):
            inner.append(returned[path])
        else:
            return None
    # The held outcomes are payloads, which not every account may read.
    return inner if all(_have_finished(rows, some) for some in chunks(bodies)) else None


def _have_finished(rows: CanvasRows, ids: Sequence[CallId]) -> bool:
    records = select(rows.database, [CallRow.status], CallRow.id.in_(ids))
    return sum(status is CallStatus.FINISHED for (status,) in records) == len(ids)


def close_for_handlers(rows: CanvasRows, ids: Sequence[CallId]) -> set[CallId]:
    """Close the canvases of a run that have handlers; return the canvases that must stay.

    Nested canvases stay together, if one of them has handlers, cleans up or keeps a place in a
    limit. With a place, the next call must not start while one of the steps runs.
    """
    trees = rows.trees(ids).values()
    staying = [tree for tree in trees if tree.cleans_up or tree.keeps_place or tree.has_handlers]
    nests = {tree.nest or tree.id for tree in staying}
    kept = [tree for tree in trees if (tree.nest or tree.id) in nests]
    outermost = [tree.id for tree in kept if not (tree.nest or tree.cleans_up)]
    for canvas in rows.lock(outermost).values():
        if not has_succeeded(rows, canvas):
            Closing(rows, CANCELLED).cancel(canvas)
    return {tree.id for tree in kept}


def _inner_canvases(rows: CanvasRows, id_: CallId, part: Path) -> dict[CallId, Path]:
    """Return the canvases that are steps in a part, but no handlers, with their positions in it."""
    prefix = Pointer(id_, part).text()
    is_inner = CanvasRow.outer_step >= prefix, CanvasRow.outer_step < f"{prefix}~"
    texts = dict(select(rows.database, [CanvasRow.id, CanvasRow.outer_step], *is_inner))
    texts |= former_records.inner_canvases(rows, id_, part)
    pointers = {inner: read_pointer(text) for inner, text in texts.items()}
    return {
        inner: pointer.path
        for inner, pointer in pointers.items()
        if pointer and pointer.canvas == id_ and pointer.path[: len(part)] == part
        if not pointer.is_handler
    }
