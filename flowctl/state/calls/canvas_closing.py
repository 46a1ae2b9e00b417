"""Closes parts of canvases, after a cancellation or a failure that no retry can repair.

No further step starts in a closed part, at any depth, and workers drop those that were sent. The
part does not end yet: each of these steps still has an outcome, and the commit of the last one ends
the part (`canvas_ends.py`). So nothing that follows the part overlaps with one of its steps.

`canvas_rows.py` defines part, strand and nest.
"""

from __future__ import annotations

from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.canvas import (
    Canvas,
    Path,
    Pointer,
    path_text,
    place_id,
    read_pointer,
)
from flowctl.model.calls.messages import Failure
from flowctl.model.ids import CallId, alone, steps_of, with_dropped_steps
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import part_of
from flowctl.state.calls import previous_release
from flowctl.state.calls.canvas_rows import CANCELLED, WITH_OUTER, CanvasRows, LockedCanvas
from flowctl.state.calls.dropped import drop
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.rows import bump_revision, select
from flowctl.state.db.traffic_tables import CallRow
from flowctl.state.networks.call_ends import record_cancelled

ENDED_BY_BRANCH = Failure(
    type=BY_USER.type, message="another branch of its composition was rejected or cancelled"
)


class Closing:
    """Closes parts within one transaction."""

    def __init__(self, rows: CanvasRows, reason: Failure) -> None:
        """`reason` is recorded for the calls that wait for the canvases inside a closed part."""
        self._rows = rows
        self._reason = reason
        self._keys: list[str] = []
        self._whole: list[Canvas] = []
        """The canvases whose steps are all dropped."""

    def cancel(self, canvas: LockedCanvas) -> None:
        """Close a whole canvas. That is a final failure for the canvases around it."""
        self._close_inner([canvas])
        if outer := self._outer(canvas):
            self._close_outwards(*outer)
        self._drop()

    def after_final_failure(self, canvas: LockedCanvas, path: Path) -> None:
        """Close the other branches, up to the part that omits or keeps the failure."""
        self._close_outwards(canvas, path)
        self._drop()

    def _close_outwards(self, canvas: LockedCanvas, path: Path) -> None:
        while not canvas.is_closed_at(path):
            part = part_of(canvas.tree.program, path)
            if self._rows.strands(canvas.tree.id, part) > 1:
                self._close_part(canvas, part, path)
            outer = None if part else self._outer(canvas)
            if outer is None:
                return
            canvas, path = outer

    def _outer(self, canvas: LockedCanvas) -> tuple[LockedCanvas, Path] | None:
        """Return the canvas of which one is a step, and its position there."""
        pointer = read_pointer(canvas.tree.outer)
        if pointer and (outer := self._rows.lock([pointer.canvas]).get(pointer.canvas)):
            return outer, pointer.path
        return None

    def _close_part(self, canvas: LockedCanvas, part: Path, cause: Path) -> None:
        """Close a part because of the step at `cause`, which ends by itself."""
        self._mark(canvas, part, path_text(cause))
        id_ = canvas.tree.id
        if part:
            others = (path for path in self._rows.steps(canvas.tree, part) if path != cause)
            self._keys += [alone(place_id(id_, path)) for path in others]
        else:
            self._drop_steps(canvas.tree)
        positions = _inner_canvases(self._rows, id_, part)
        inner = [inner_id for inner_id, path in positions.items() if path != cause]
        self._close_inner(list(self._rows.lock(inner).values()))

    def _close_inner(self, canvases: list[LockedCanvas]) -> None:
        """Close whole canvases, and all that are inside them."""
        for canvas in canvases:  # it grows during the iteration
            id_ = canvas.tree.id
            if canvas.is_closed_at(()):
                continue
            self._mark(canvas, (), CANCELLED if self._reason == BY_USER else WITH_OUTER)
            self._drop_steps(canvas.tree)
            is_waiting = [CallRow.id == id_, CallRow.status == CallStatus.WAITING]
            record_cancelled(self._rows.database, is_waiting, self._reason)
            self._rows.end_patterns(id_, (), CallStatus.CANCELLED, self._rows.database.clock.now())
            canvases += self._rows.lock(_inner_canvases(self._rows, id_, ())).values()

    def _mark(self, canvas: LockedCanvas, part: Path, cause: str) -> None:
        canvas.closed = canvas.closed | {path_text(part): cause}
        canvas.has_failures = True
        self._rows.save(canvas)
        tree = canvas.tree
        self._keys += map(with_dropped_steps, (tree.run_id, tree.nest or tree.id))

    def _drop_steps(self, canvas: Canvas) -> None:
        self._keys.append(steps_of(canvas.id))
        self._whole.append(canvas)

    def _drop(self) -> None:
        if not self._keys:
            return
        former = previous_release.former_keys(self._rows, self._whole)
        bump_revision(self._rows.database)
        drop(self._rows.database, [*dict.fromkeys([*self._keys, *former])])


def _inner_canvases(rows: CanvasRows, id_: CallId, part: Path) -> dict[CallId, Path]:
    """Return the canvases that are steps in a part of one, with their positions in it."""
    prefix = Pointer(id_, part).text()
    is_inner = CanvasRow.outer_step >= prefix, CanvasRow.outer_step < f"{prefix}~"
    texts = dict(select(rows.database, [CanvasRow.id, CanvasRow.outer_step], *is_inner))
    texts |= previous_release.inner_canvases(rows, id_)
    pointers = {inner: read_pointer(text) for inner, text in texts.items()}
    return {
        inner: pointer.path
        for inner, pointer in pointers.items()
        if pointer and pointer.canvas == id_ and pointer.path[: len(part)] == part
    }


def has_open_steps(rows: CanvasRows, canvas: LockedCanvas) -> bool:
    """Return whether a step of a canvas is left to run."""
    id_ = canvas.tree.id
    return rows.strands(id_, ()) > rows.failed_strands(id_, ())
