"""Ends the parts of a canvas in which all active branches have failed."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import structs

from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.canvas import Deadline, Guard, Step, node_id
from flowctl.model.calls.messages import DEADLINE, Failure
from flowctl.model.calls.pointers import Path, path_text, read_path
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import (
    Break,
    at,
    fail_child,
    is_guarded_body,
    missed_deadline,
    parts_around,
)
from flowctl.planning.canvas_transaction import CanvasChanges
from flowctl.state.calls.canvas_closing import REASONS, omitting_canvas
from flowctl.state.calls.canvas_ends import CanvasEnds
from flowctl.state.calls.canvas_rows import (
    AFTER_DEADLINE,
    FROM_OUTSIDE,
    CanvasRows,
    LockedCanvas,
    inside,
)
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow, CanvasSlotRow
from flowctl.state.db.rows import delete, select
lazy from flowctl.state.calls import stopped_steps

_LAST_BRANCHES = 16
"""The branches at the end of a list that are searched for an open step."""
_MOST_STOPPED = 100
"""The steps of a part that are searched for the tasks that its deadline has stopped."""


class _PartFailure(NamedTuple):
    cause: CallId
    failure: Failure
    is_passed_on: bool = False
    """Whether a `catch` or `always` has caught the failure of a step, and has passed it on."""


class FailedParts:
    """Ends parts of one canvas; what follows is added to `changes`."""

    def __init__(
        self, rows: CanvasRows, ends: CanvasEnds, changes: CanvasChanges, canvas: LockedCanvas
    ) -> None:
        self._rows = rows
        self._ends = ends
        self._changes = changes
        self._canvas = canvas
        self._tree = canvas.tree
        self._forgotten: set[Path] = set()

    def end(self, touched: Mapping[Path, CallId]) -> None:
        """End the parts around these positions, each with its owner, that have no step left."""
        tree = self._tree
        last_touched = {
            part: path
            for path in touched
            for part in parts_around(tree.program, path)
            if self._ends_separately(part)
        }

        for part in sorted(last_touched, key=len, reverse=True):
            if not self._has_only_failures(part, last_touched[part]):
                continue
            owner = touched[last_touched[part]]
            if part:
                self._tolerate(part, owner)
            elif self._canvas.closed.get("") in FROM_OUTSIDE:
                self._ends.end_cancelled(tree, owner)
            else:
                self._fail(owner)

        if self._forgotten:
            self._save_without_forgotten()

    def _fail(self, owner: CallId) -> None:
        """End the canvas with its failure; with a cancelled step, an omitted item is cancelled."""
        tree = self._tree
        cause, failure, is_passed_on = self._failure_of(())
        if is_passed_on:
            self._rows.end_patterns(tree.id, (), CallStatus.FAILED, self._changes.now)
        if failure.reason == BY_USER.type and omitting_canvas(self._rows, tree.outer_pointer):
            self._ends.end_cancelled(tree, owner)
        else:
            self._ends.fail(tree, failure, cause, owner)

    def _has_only_failures(self, part: Path, touched: Path) -> bool:
        """Return whether all branches of a part have failed; `touched` is a position in it."""
        id_ = self._tree.id
        if not self._rows.has_failure(id_, part) or self._has_open_branch(part, touched):
            return False
        return not self._rows.has_open_steps(id_, part)

    def _has_open_branch(self, part: Path, touched: Path) -> bool:
        """Return whether a long list around a position has a step left in its last branches.

        Branches start in order, so these end late. Until then, no commit has to count branches.
        """
        id_ = self._tree.id
        row = CanvasNodeRow
        around = [path_text(touched[:depth]) for depth in range(len(part), len(touched))]
        if not around:
            return False

        is_long = [row.canvas == id_, row.path.in_(around), row.total > _LAST_BRANCHES]
        is_incomplete = row.arrived < row.total
        lists = select(self._rows.database, [row.path, row.total], *is_long, is_incomplete)

        branches = (
            (*(read_path(text) or ()), index)
            for text, total in lists
            for index in reversed(range(total - _LAST_BRANCHES, total))
        )
        return any(
            self._rows.has_open_steps(id_, branch) and not self._rows.has_ended(id_, branch)
            for branch in branches
        )

    def _ends_separately(self, part: Path) -> bool:
        """Return false for the branch of a list in a closed part, with which it ends."""
        if not (part and self._canvas.is_closed_at(part[:-1])):
            return True
        return is_guarded_body(self._tree.program, part)

    def _failure_of(self, part: Path) -> _PartFailure:
        """Return the failure that has closed a part, or else its first, with its cause."""
        canvas = self._canvas
        kind = canvas.closing_kind(part)
        closing = canvas.closed.get(path_text(part))
        if kind and (kind == AFTER_DEADLINE or closing is None):
            cause = node_id(self._tree.id, read_path(canvas.closing_cause(part) or "") or ())
            failure = self._missed_deadline(part) if kind == AFTER_DEADLINE else REASONS[kind]
            failure = structs.replace(failure, call_id=cause, run_id=self._tree.run_id)
            return _PartFailure(cause, failure)

        row = CanvasFailureRow
        where = inside(row, self._tree.id, part)
        order = [row.path] if closing is None else [row.path != closing, row.path]
        fields = (row.path, row.call_id, row.failure)
        [(path, cause, failure)] = select(self._rows.database, fields, *where, order=order, limit=1)

        is_of_guard = isinstance(at(self._tree.program, read_path(path) or ()), Guard)
        return _PartFailure(cause, failure, is_of_guard and failure.reason != BY_USER.type)

    def _missed_deadline(self, part: Path) -> Failure:
        """Return the failure of a part that a deadline has closed."""
        program = self._tree.program
        cause = self._canvas.closing_cause(part)
        path = None if cause == AFTER_DEADLINE else read_path(cause or "") or ()
        deadline = None if path is None else at(program, path)
        # The deadline is inside the part, or else around it.
        where = inside(CanvasFailureRow, self._tree.id, max(part, path or (), key=len))
        fields = (CanvasFailureRow.path, CanvasFailureRow.failure)
        rows = select(self._rows.database, fields, *where, order=fields[:1], limit=_MOST_STOPPED)
        dropped = (text for text, failure in rows if failure.reason in (BY_USER.type, DEADLINE))
        steps = (at(program, read_path(text) or ()) for text in dropped)
        sockets = sorted({step.socket for step in steps if isinstance(step, Step)})
        if path is None or not isinstance(deadline, Deadline):
            return missed_deadline(None, sockets)

        reasons = stopped_steps.last_reasons(self._rows.database, self._tree, path)
        return missed_deadline(deadline.at, sockets, reasons)

    def _tolerate(self, part: Path, owner: CallId) -> None:
        """Omit, keep or catch the failure of a part, unless its step may still be given a task."""
        tree = self._tree
        cause, failure, _ = self._failure_of(part)
        moves = list(fail_child(tree.program, part, failure))
        if isinstance(moves[-1], Break):
            return
        is_late = self._canvas.closing_kind(part) == AFTER_DEADLINE
        self._forget(part, was_stopped=is_late or failure.reason == BY_USER.type)
        self._changes.touch(tree, part, owner)
        self._changes.follow(tree, moves, cause, owner)

    def _forget(self, part: Path, *, was_stopped: bool) -> None:
        """End the patterns of a part, and delete its state; in a stopped one no step has failed."""
        id_ = self._tree.id
        has_failed = self._tree.is_composition and not was_stopped
        status = CallStatus.FAILED if has_failed else CallStatus.CANCELLED
        self._rows.end_patterns(id_, part, status, self._changes.now)
        for table in (CanvasFailureRow, CanvasNodeRow, CanvasSlotRow):
            delete(self._rows.database, table, *inside(table, id_, part))
        self._forgotten.add(part)

    def _save_without_forgotten(self) -> None:
        """Store that no part is closed in the forgotten ones; once, as there may be thousands."""
        canvas = self._canvas
        prefixes = tuple(f"{path_text(part)}." for part in self._forgotten)
        closed = canvas.closed.items()
        canvas.closed = {text: why for text, why in closed if not f"{text}.".startswith(prefixes)}
        canvas.has_failures = bool(canvas.closed) or self._rows.has_failure(self._tree.id, ())
        self._rows.save(canvas)
