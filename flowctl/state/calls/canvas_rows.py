"""Reads and locks the stored state of canvases, within one transaction.

A step may return a further canvas. The outermost canvas (`Canvas.nest`) is locked first, so
transactions can go up or down nested canvases without a deadlock.

A failure ends a *part* of a canvas: the innermost branch whose failure is omitted, kept or caught,
or else the whole canvas, with the path `()`. A branch whose step has failed has a row in
`canvas_failure`.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from peewee import SQL

from flowctl.model.addresses import QueueName
from flowctl.model.calls.canvas import STEP_FAILED, Canvas, Deadline, Step, children, node_id
from flowctl.model.calls.pointers import Path, path_text, read_path
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at
from flowctl.planning.canvas_transaction import PatternEnd
from flowctl.planning.composition_ends import Exits
from flowctl.state.calls.call_rows import error_of
from flowctl.state.db.bulk_sql import chunks, update_rows
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow, CanvasRow, CanvasSlotRow
from flowctl.state.db.database import Database
from flowctl.state.db.deferred_writes import DeferredWrites
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import among, cached_sql, count, select, update
lazy from flowctl.state.networks import canvas_deletion

CANCELLED = "cancelled"
"""Why a canvas is closed: a user has cancelled it, or a step or canvas around it."""
WITH_OUTER = "outer"
"""Why a canvas is closed: another branch of an outer canvas has failed finally."""
AFTER_DEADLINE = "deadline"
"""Why a canvas is closed: a deadline in an outer canvas has passed."""
FROM_OUTSIDE = (CANCELLED, WITH_OUTER, AFTER_DEADLINE)
_CACHED = 64
"""Canvas trees cached per process: they never change, and parsing one for each call is slow."""
_IS_WAITING = "status || '' = 'waiting'"
"""Written so that no plan uses the index of all waiting calls."""
_END_TIMES = (
    "finished_at = {now}, "
    "duration = COALESCE(duration, ({now} - COALESCE(started_at, {now})) / 1e6)"
)
"""A task that returned a composition keeps the duration for which it occupied an executor."""
_RESULT = "size = {size}, outputs = outputs + {outputs}"
_FINISH = f"status = 'finished', {_END_TIMES}, {_RESULT}"


@dataclass(slots=True)
class CanvasCache:
    """What a process keeps between its commits."""

    trees: dict[CallId, Canvas] = field(default_factory=dict)
    exits: dict[QueueName, Exits | None] = field(default_factory=dict)
    """The plugs of tasks, by the `exit` of their canvases; None for a removed task."""
    revision: int = -1
    """The revision at which `exits` were read."""


@dataclass(slots=True)
class LockedCanvas:
    """A canvas that this transaction has locked."""

    tree: Canvas
    has_failures: bool = False
    """Whether a step has failed, or a part is closed."""
    closed: dict[str, str] = field(default_factory=dict)
    """The parts in which no further step starts (`canvas_closing.py`), by their `path_text`.

    Each has the position of the failure or deadline that closed it, or one of `FROM_OUTSIDE`.
    """

    def is_closed_at(self, path: Path) -> bool:
        """Return whether a position is inside a closed part."""
        return self.closing_cause(path) is not None

    def closing_cause(self, path: Path) -> str | None:
        """Return why the innermost closed part around a position is closed; None without one."""
        if not self.closed:
            return None
        parts = (path_text(path[:depth]) for depth in range(len(path), -1, -1))
        return next((self.closed[part] for part in parts if part in self.closed), None)

    def closing_kind(self, path: Path) -> str | None:
        """Return `closing_cause` as one of `FROM_OUTSIDE`."""
        cause = self.closing_cause(path)
        if cause is None or cause in FROM_OUTSIDE:
            return cause
        is_deadline = isinstance(at(self.tree.program, read_path(cause) or ()), Deadline)
        return AFTER_DEADLINE if is_deadline else WITH_OUTER


class CanvasRows:
    """The canvases that one transaction uses."""

    def __init__(self, database: Database, cache: CanvasCache | None = None) -> None:
        self.database = database
        self.cache = cache or CanvasCache()
        self._locked: dict[CallId, LockedCanvas] = {}
        self._read_trees: dict[CallId, Canvas] = {}
        """The trees that this transaction has read; a large batch has more than the cache."""
        self.finished = Counter[RunId]()
        """The records that were set to finished, for `run_rows.count_finished`."""

    def trees(self, ids: Iterable[CallId]) -> dict[CallId, Canvas]:
        """Return canvases by their IDs. One from the cache may have ended."""
        cached = self.cache.trees
        selected = set(ids)
        known = ((id_, self._read_trees.get(id_) or cached.get(id_)) for id_ in selected)
        trees = {id_: canvas for id_, canvas in known if canvas}
        for some in chunks(sorted(selected - trees.keys())):
            chosen = among(self.database, CanvasRow.id, some)
            rows = select(self.database, [CanvasRow.id, CanvasRow.canvas], chosen)
            trees |= {CallId(id_): canvas for id_, canvas in rows}
        self._read_trees |= trees
        cached.update(trees)
        for oldest in list(cached)[: max(0, len(cached) - _CACHED)]:
            cached.pop(oldest, None)
        return trees

    def tree(self, id_: CallId) -> Canvas | None:
        """Return one canvas, as `trees` does."""
        return self._read_trees.get(id_) or self.trees([id_]).get(id_)

    def lock(self, ids: Collection[CallId]) -> dict[CallId, LockedCanvas]:
        """Lock these canvases and their outermost ones; return those that exist."""
        unlocked = [id_ for id_ in ids if id_ not in self._locked]
        trees = self.trees(unlocked) if unlocked else {}
        if trees and isinstance(self.database, DeferredWrites):
            self.database.assume_running(trees)
            self._locked |= {id_: LockedCanvas(tree) for id_, tree in trees.items()}
        elif trees:
            self._lock_outermost(trees.values())
            self._lock_rows(trees)
        return {id_: self._locked[id_] for id_ in ids if id_ in self._locked}

    def _lock_outermost(self, trees: Collection[Canvas]) -> None:
        if self.database.driver.lock and any(tree.nest for tree in trees):
            nests = {tree.nest or tree.id for tree in trees} - self._locked.keys()
            for some in chunks(sorted(nests)):
                fields = [CanvasRow.id]
                chosen = among(self.database, CanvasRow.id, some)
                select(self.database, fields, chosen, order=fields, locked=True)

    def _lock_rows(self, trees: dict[CallId, Canvas]) -> None:
        fields = (CanvasRow.id, CanvasRow.failed, CanvasRow.closed)
        for some in chunks(sorted(trees)):
            chosen = among(self.database, CanvasRow.id, some)
            rows = select(self.database, fields, chosen, order=fields[:1], locked=True)
            for id_, has_failures, closed in rows:
                self._locked[id_] = LockedCanvas(trees[id_], has_failures, closed)

    def add(self, tree: Canvas) -> LockedCanvas:
        """Note a canvas that this transaction has stored.

        It is not read again: a sender whose payloads are hidden would not get its arguments.
        """
        self._locked[tree.id] = LockedCanvas(tree)
        return self._locked[tree.id]

    def save(self, canvas: LockedCanvas) -> None:
        """Write the changed state of a canvas."""
        state = {"failed": canvas.has_failures, "closed": canvas.closed}
        update(self.database, CanvasRow, [CanvasRow.id == canvas.tree.id], **state)

    def forget(self, ids: Sequence[CallId]) -> None:
        """Delete all data of canvases except their calls; those that keep places must be locked."""
        locked = [self._locked[id_].tree for id_ in ids if id_ in self._locked]
        if with_places := [tree.id for tree in locked if tree.keeps_place]:
            canvas_deletion.free_places(self.database, with_places)
        canvas_deletion.delete_canvases(self.database, ids)
        for id_ in ids:
            self._locked.pop(id_, None)
            self._read_trees.pop(id_, None)
            self.cache.trees.pop(id_, None)

    def active_branches(self, canvas: CallId, part: Path) -> int:
        """Return how many positions of a started part wait for a step, or have failed.

        That is 1 for a pipeline, and 3 for a `parallel` of four branches of which one has arrived.
        """
        further_branches = SQL("COALESCE(SUM(total - arrived - 1), 0)")
        where = [*inside(CanvasNodeRow, canvas, part), CanvasNodeRow.arrived < CanvasNodeRow.total]
        statement = cached_sql(
            self.database,
            ("active branches",),
            where,
            lambda: CanvasNodeRow.select(further_branches).where(*where),
        )
        return 1 + int(self.database.execute(*statement).fetchone()[0])

    def failed_branches(self, canvas: CallId, part: Path) -> int:
        """Return the number of branches of a part whose steps have failed or were dropped."""
        return count(self.database, CanvasFailureRow, *inside(CanvasFailureRow, canvas, part))

    def has_failure(self, canvas: CallId, part: Path) -> bool:
        """Return whether a step of a part has failed or was dropped."""
        where = inside(CanvasFailureRow, canvas, part)
        return bool(select(self.database, [CanvasFailureRow.path], *where, limit=1))

    def has_open_steps(self, canvas: CallId, part: Path = ()) -> bool:
        """Return whether a step is left to run in a part that has started."""
        return self.running_branches(canvas, part) > 0

    def running_branches(self, canvas: CallId, part: Path) -> int:
        """Return the number of active branches of a part whose steps are left to run."""
        return self.active_branches(canvas, part) - self.failed_branches(canvas, part)

    def has_ended(self, canvas: CallId, part: Path) -> bool:
        """Return whether the pattern around a part has taken its outcome, or has itself ended."""
        pattern = path_text(part[:-1])
        fields = (CanvasNodeRow.total, CanvasNodeRow.arrived)
        is_pattern = [CanvasNodeRow.canvas == canvas, CanvasNodeRow.path == pattern]
        counts = select(self.database, fields, *is_pattern)
        if not counts:
            return True
        total, arrived = counts[0]
        if arrived >= max(1, total):
            return True
        is_slot = CanvasSlotRow.id == slot_id(canvas, part[:-1], part[-1])
        return bool(select(self.database, [CanvasSlotRow.id], is_slot))

    def patterns(self, canvas: CallId, part: Path) -> dict[Path, int]:
        """Return the started patterns of a part, each with the length of its list."""
        fields = (CanvasNodeRow.path, CanvasNodeRow.total)
        rows = select(self.database, fields, *inside(CanvasNodeRow, canvas, part))
        return {read_path(text) or (): total for text, total in rows}

    def arrived(self, canvas: CallId) -> set[Path]:
        """Return the positions whose outcomes wait in a list or a guard."""
        fields = (CanvasSlotRow.path, CanvasSlotRow.position)
        rows = select(self.database, fields, CanvasSlotRow.canvas == canvas)
        return {(*(read_path(text) or ()), index) for text, index in rows}

    def steps(self, canvas: Canvas, part: Path) -> Iterator[Path]:
        """Yield the positions of the steps in the started patterns of a part."""
        if isinstance(at(canvas.program, part), Step):
            yield part
        for path, total in self.patterns(canvas.id, part).items():
            pattern = at(canvas.program, path)
            for index in range(max(total, len(children(pattern)))):
                if isinstance(at(pattern, (index,)), Step):
                    yield (*path, index)

    def end_patterns(self, canvas: CallId, part: Path, status: CallStatus, now: datetime) -> None:
        """Close the records of the patterns of a part that are still waiting."""
        close_patterns(self.database, self.pattern_ids(canvas, part), status, now)

    def pattern_ids(self, canvas: CallId, part: Path) -> list[CallId]:
        """Return the IDs of the started patterns of a part, except the root."""
        return [node_id(canvas, path) for path in self.patterns(canvas, part) if path]

    def finish_calls(self, ends: Sequence[PatternEnd], now: datetime) -> None:
        """Record waiting patterns or roots as finished, and count them."""
        time = micros(now)
        by_id: dict[str, PatternEnd] = {end.id: end for end in ends}
        rows = {
            id_: {"now": time, "size": end.size, "outputs": end.outputs}
            for id_, end in by_id.items()
        }
        for id_ in update_rows(self.database, "call", _FINISH, _IS_WAITING, rows):
            if (run_id := by_id.pop(id_).run_id) != id_:
                self.finished[run_id] += 1
        # A restored step can complete a canvas whose call has ended; the result is still sent.
        late = {id_: rows[id_] for id_, end in by_id.items() if end.size}
        update_rows(self.database, "call", _RESULT, "TRUE", late)


def slot_id(canvas: CallId, pattern: Path, position: int) -> str:
    """Return the key of a value in `canvas_slot`."""
    return f"{canvas}:{path_text(pattern)}:{position}"


def inside(table: Any, canvas: CallId, part: Path) -> list[Any]:
    """Return the conditions for the rows of a table whose positions are in a part."""
    if not part:
        return [table.canvas == canvas]
    # The slash follows the dot and precedes the digits.
    return [
        table.canvas == canvas,
        table.path >= path_text(part),
        table.path < f"{path_text(part)}/",
    ]


def patterns_of(database: Database, canvases: Sequence[str]) -> list[CallId]:
    """Return the ids of the started patterns of these canvases, except their roots."""
    fields = (CanvasNodeRow.canvas, CanvasNodeRow.path)
    rows = select(database, fields, among(database, CanvasNodeRow.canvas, canvases))
    return [node_id(CallId(id_), path) for id_, text in rows if (path := read_path(text))]


def close_patterns(
    database: Database, ids: Sequence[CallId], status: CallStatus, now: datetime
) -> None:
    """Record waiting patterns as failed or cancelled."""
    assignments = f"status = '{status}', {_END_TIMES}"
    values: dict[str, int | str] = {"now": micros(now)}
    if status is CallStatus.FAILED:
        assignments += ", failure = {failure}, error = {error}"
        values |= {"failure": encode(STEP_FAILED), "error": error_of(STEP_FAILED)}
    update_rows(database, "call", assignments, _IS_WAITING, dict.fromkeys(ids, values))
