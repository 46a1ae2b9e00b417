"""The places that compositions keep, under a limit with `covers: composition`.

The commit that starts such a composition adds a row to `held_call` before it ends the row of the
call. That row is `ENDED` without being due (`IS_KEPT`): it is no message and has no lease, but it
counts as a place. The transaction that ends the composition makes it due, and the next `take` gives
the place to a waiting call. That needs no lock of the held calls, which commits take last.

A failed composition keeps its place while a retry can continue it.

A step that needs the place of a composition around it would wait for ever. So the step is held in a
separate, inner partition of that composition, which has one place.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec import structs
from peewee import SQL

from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.canvas import Canvas, Guard
from flowctl.model.calls.held_calls import HeldCall, HoldReason, LimitPlace
from flowctl.model.calls.messages import REJECTED
from flowctl.model.calls.pointers import read_path, read_pointer
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at
from flowctl.planning.partitions import inner_partition, outer_partition
from flowctl.state.calls.canvas_rows import CanvasRows, LockedCanvas
from flowctl.state.calls.dropped import find_cancelled
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasRow
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, select
from flowctl.state.db.traffic_tables import CallRow, HeldCallRow
from flowctl.state.networks.canvas_deletion import IS_KEPT, free_places

_FINAL = (f"{REJECTED}:", f"{BY_USER.type}:")
"""The beginnings of the errors that no retry can repair."""
# The last two conditions repeat those of a partial index.
_OF_LIMIT = (
    f"FROM held_call WHERE limit_name = {{0}} AND {IS_KEPT}"
    " AND reason IN ('fair', 'running', 'retry', 'ended') AND limit_name <> ''"
)
_RUNS_IN_PARTITION = f"SELECT {{0}}, {{1}}, run_id {_OF_LIMIT} AND limit_partition = {{1}}"
_FAILED = (
    f"SELECT limit_partition, call_id {_OF_LIMIT}"
    f" AND (SELECT status FROM call WHERE id = call_id) = '{CallStatus.FAILED}'"
)
_NEEDED = (
    "SELECT limit_name, limit_partition FROM held_call"
    " WHERE call_id = {0} AND reason <> 'ended' AND reason || '' = 'limit'"
)
_FIRST_WAITING = (
    "SELECT seq, limit_partition FROM held_call WHERE reason = 'limit' AND limit_name = {0}"
    " AND limit_partition = {1} AND socket = {2} ORDER BY priority, seq LIMIT 1"
)
_OF_RUN = [
    f"SELECT call_id FROM held_call WHERE {where} AND {IS_KEPT}"
    for where in ("run_id = {0} AND run_id <> call_id", "canvas = {0} AND canvas <> ''")
]
_COPIED = "call_id, attempt, socket, queue, partition, since, run_id, priority, limit_name, turn"
_COPY = (
    f"INSERT INTO held_call ({_COPIED}, fair_partition, reason, canvas, limit_partition, due_at)"
    f" SELECT {_COPIED}, fair_partition, 'ended', {{}} FROM held_call WHERE seq = {{:d}}"
)
"""Adds an `ENDED` row that is like another, except for its last three columns."""


class _Kept(NamedTuple):
    limit_name: str
    partition: str


# The start of a composition


def keep_places(database: Database, launches: Sequence[tuple[LimitPlace, Canvas]]) -> None:
    """Let new compositions keep the places of their calls, unless they have ended already.

    The held calls must be locked.
    """
    row = HeldCallRow
    rows = CanvasRows(database)
    locked = rows.lock([canvas.id for _, canvas in launches])
    for place, canvas in launches:
        if canvas.id not in locked or not _needs_place(rows, locked[canvas.id]):
            continue
        own = row.seq == place.seq, row.call_id == canvas.id, row.limit_name != ""
        partitions = select(database, [row.limit_partition], *own)
        if not partitions or _place_of(database, canvas.id):  # the commit is repeated
            continue
        partition = _taken_over(database, canvas, partitions[0][0])
        values = f"call_id, {database.driver.parameter}, NULL"
        database.execute(_COPY.format(values, place.seq), [partition])


def _taken_over(database: Database, canvas: Canvas, partition: str) -> str:
    """Return the partition of the round that a canvas has replaced, if its call ran in that place.

    Otherwise return the partition of that call.
    """
    pointer = canvas.outer_pointer
    if not (canvas.round and pointer and partition == inner_partition(partition, pointer.canvas)):
        return partition
    row = HeldCallRow
    is_freed = SQL("reason = 'ended' AND canvas <> '' AND canvas = call_id AND due_at = 0")
    former = select(database, [row.limit_partition], row.canvas == pointer.canvas, is_freed)
    return former[0][0] if former else partition


def _place_of(database: Database, canvas: str) -> _Kept | None:
    row = HeldCallRow
    fields = [row.limit_name, row.limit_partition]
    rows = select(database, fields, row.canvas == canvas, SQL(f"canvas <> '' AND {IS_KEPT}"))
    return _Kept(*rows[0]) if rows else None


# Its steps


def in_inner_partitions(database: Database, calls: Sequence[HeldCall]) -> list[HeldCall]:
    """Return new calls; steps that need the place of their composition get its inner partition."""
    steps = [call for call in calls if call.message.canvas and call.reason is HoldReason.LIMIT]
    looks = {(call.limit_name, call.limit_partition) for call in steps}
    keeping_runs = set(look_up(database, _RUNS_IN_PARTITION, sorted(looks)))

    partitions: dict[tuple[str, _Kept], str] = {}
    moved = []
    for call in calls:
        needed = _Kept(call.limit_name, call.limit_partition)
        pointer = read_pointer(call.message.canvas) if keeping_runs else None
        if pointer is None or (*needed, call.message.run_id) not in keeping_runs:
            moved.append(call)
            continue

        key = pointer.canvas, needed
        if key not in partitions:
            partitions[key] = _partition_inside(database, *key)
        moved.append(structs.replace(call, limit_partition=partitions[key]))
    return moved


def _partition_inside(database: Database, canvas: str, needed: _Kept) -> str:
    """Return the partition of a step: that of the innermost canvas which has the needed place."""
    for id_ in _outwards(database, canvas):
        kept = _place_of(database, id_)
        if kept and (kept.limit_name, outer_partition(kept.partition)) == needed:
            return inner_partition(needed.partition, id_)
    return needed.partition


def _outwards(database: Database, canvas: str) -> Iterator[str]:
    """Yield a canvas, and those around it."""
    while rows := select(database, [CanvasRow.outer_step], CanvasRow.id == canvas):
        yield canvas
        if (pointer := read_pointer(rows[0][0])) is None:
            return
        canvas = pointer.canvas


# Its failure


def free_unless_needed(rows: CanvasRows, ids: Collection[CallId]) -> None:
    """Free the places of those canvases in which no step is left to run or to retry."""
    locked = rows.lock(ids).values()
    keeping = [canvas for canvas in locked if canvas.tree.keeps_place]
    ended = [canvas.tree.id for canvas in keeping if not _needs_place(rows, canvas)]
    for some in chunks(ended):
        free_places(rows.database, some)


def keeping_canvases(database: Database, calls: Sequence[str]) -> list[CallId]:
    """Return the canvases that keep places in the runs of these calls."""
    runs: set[tuple[str]] = set()
    for some in chunks(calls):
        runs.update(select(database, [CallRow.run_id], among(database, CallRow.id, some)))
    return sorted({id_ for query in _OF_RUN for (id_,) in look_up(database, query, sorted(runs))})


def _needs_place(rows: CanvasRows, canvas: LockedCanvas) -> bool:
    if not canvas.has_failures or rows.has_open_steps(canvas.tree.id):
        return True
    return not canvas.tree.is_tolerated and _can_be_retried(rows, canvas)


def _can_be_retried(rows: CanvasRows, failed: LockedCanvas) -> bool:
    """Return whether a step of a failed canvas, at any depth, may run again."""
    database = rows.database
    fields = [CanvasFailureRow.path, CanvasFailureRow.call_id]
    canvases = [failed]
    for canvas in canvases:  # it grows during the iteration
        id_ = canvas.tree.id
        if _is_over(database, id_):
            continue

        for text, cause in select(database, fields, CanvasFailureRow.canvas == id_):
            path = read_path(text) or ()
            is_passed_on = isinstance(at(canvas.tree.program, path), Guard)
            if cause == id_ or is_passed_on or canvas.is_closed_at(path):
                continue
            if inner := rows.lock([cause]).get(cause):
                canvases.append(inner)
            elif not (_is_over(database, cause) or _is_cancelled(database, canvas.tree, cause)):
                return True
    return False


def _is_over(database: Database, call_id: CallId) -> bool:
    """Return whether a call has finished, or is recorded as rejected, cancelled or given up."""
    records = select(database, [CallRow.status, CallRow.error], CallRow.id == call_id)
    return any(
        status is CallStatus.FINISHED or error.startswith(_FINAL) for status, error in records
    )


def _is_cancelled(database: Database, canvas: Canvas, step: CallId) -> bool:
    """Return whether workers would drop the retry of a failed step."""
    return bool(find_cancelled(database, [Cancellable(step, Recipient(canvas.network))]))


# The calls behind it


def failed_keepers(database: Database, socket: QueueName, limit_name: str) -> dict[str, CallId]:
    """Return a failed composition for each partition in which calls of a socket wait behind one."""
    failed: dict[str, CallId] = dict(look_up(database, _FAILED, [(limit_name,)]))
    looks = [(limit_name, partition, socket) for partition in failed]
    waiting = sorted(look_up(database, _FIRST_WAITING, looks))
    return {partition: failed[partition] for _, partition in waiting}


def failed_before(database: Database, calls: Sequence[CallId]) -> tuple[CallId, ...]:
    """Return the failed compositions that keep places for which these held calls wait."""
    needed = look_up(database, _NEEDED, [(call,) for call in calls])
    rows = look_up(database, f"{_FAILED} AND limit_partition = {{1}}", needed)
    return tuple(sorted({id_ for _, id_ in rows}))


def recheck_partitions(database: Database, sockets: Collection[QueueName]) -> None:
    """Add a due row to each partition in which calls of these sockets wait behind a composition.

    The held calls must be locked.
    """
    row = HeldCallRow
    query = row.select(row.limit_name, row.limit_partition).distinct()
    has_index = SQL("reason IN ('fair', 'running', 'retry', 'ended') AND limit_name <> ''")
    partitions = database.rows(query.where(SQL(IS_KEPT), has_index))
    looks = [(*partition, socket) for partition in partitions for socket in sockets]
    for seq, _ in look_up(database, _FIRST_WAITING, looks):
        database.execute(_COPY.format("'', limit_partition, 0", seq))
