"""What the daemons, the open work and the records of 0.6.0 need.

Its steps have no `Call.canvas`, and its compositions return through the queue of their task. Such a
message leaves a *relay* (`Call.is_relay`), as does that of a task that was removed meanwhile.
Readers get the records in their present form: without relays, and with the positions of steps.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence

from msgspec import structs
from peewee import SQL

from flowctl.model.addresses import has_socket, network_of
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import (
    Canvas,
    Path,
    Pointer,
    place_id,
    read_path,
    read_pointer,
    result_id,
)
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.cluster.releases import PREVIOUS
from flowctl.model.ids import CallId, alone
from flowctl.model.states import CallStatus
from flowctl.planning.canvas_transaction import CanvasChanges
from flowctl.planning.composition_ends import Exits, after_cancelled
from flowctl.state.calls.call_rows import write_omissions
from flowctl.state.calls.canvas_rows import (
    CANCELLED,
    WITH_OUTER,
    CanvasRows,
    LockedCanvas,
    patterns_of,
)
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasRow
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select, server_time
from flowctl.state.db.traffic_tables import FAILS_WITH_STEP, CallRow, SchedulerRow, WorkerReportRow
from flowctl.state.networks import name_changes
from flowctl.state.networks.collectors import read_collectors

NOT_RELAY = SQL(
    f"NOT (plug = '{RESULT_PLUG}' AND (status IN ('finished', 'superseded') OR {FAILS_WITH_STEP}))"
)
"""The opposite of `Call.is_relay`."""

FindCalls = Callable[[Sequence[str]], list[Call]]
"""Returns the records with these IDs as they are stored."""


def has_daemons(database: Database) -> bool:
    """Return whether workers or schedulers of 0.6.0 run; both record the ends of steps."""
    if database.is_older:
        return True
    now = server_time(database)
    return any(
        select(
            database, [table.release], table.expires_at > now, table.release == PREVIOUS, limit=1
        )
        for table in (WorkerReportRow, SchedulerRow)
    )


def end_cancelled(rows: CanvasRows, canvas: Canvas) -> None:
    """End a cancelled canvas at once: these daemons do not end it when its steps have come back."""
    database = rows.database
    now = database.clock.now()
    if canvas.outer:
        changes = CanvasChanges(now)
        changes.report_failure(canvas, BY_USER, canvas.id, 0, canvas.id)
        put(database, changes.outgoing)
    elif canvas.exit:
        queue = name_changes.history(database).present(canvas.exit)
        collectors = read_collectors(database, network_of(queue))
        exits = Exits(queue=queue, plugs=(), collectors=collectors, delayed_targets={})
        after = after_cancelled(exits, canvas, now)
        put(database, [(canvas.id, sent) for sent in after.outgoing])
        write_omissions(database, after.records)
    rows.end_patterns(canvas.id, (), CallStatus.CANCELLED, now)
    rows.forget([canvas.id])


def former_keys(rows: CanvasRows, canvases: Sequence[Canvas]) -> list[str]:
    """Return the keys by which these daemons drop the steps of canvases, if any of them runs."""
    if not (canvases and has_daemons(rows.database)):
        return []
    keys: list[str] = []
    for canvas in canvases:
        if canvas.id == canvas.run_id:  # the plain ID would cancel the run
            keys += [alone(place_id(canvas.id, path)) for path in rows.steps(canvas, ())]
        else:
            keys.append(canvas.id)
    return keys


def stalled_canvases(database: Database) -> list[CallId]:
    """Return the canvases that may not have ended, because these daemons recorded the last step.

    They have failed or closed parts, and such a daemon does not check whether a step is left.
    """
    is_closed = (CallRow.status == CallStatus.CANCELLED) & SQL("closed <> '{}'")
    query = CanvasRow.select(CanvasRow.id).join(CallRow, on=(CallRow.id == CanvasRow.id))
    query = query.where(CanvasRow.failed, (CallRow.status == CallStatus.WAITING) | is_closed)
    return sorted(id_ for (id_,) in database.rows(query))


def unchecked_failures(rows: CanvasRows, id_: CallId) -> CanvasChanges:
    """Return changes that check whether a step is left in the parts of one of these canvases."""
    changes = CanvasChanges(rows.database.clock.now())
    canvas = rows.lock([id_]).get(id_)
    if canvas is None or _has_ended_in_outer(rows, canvas):
        return changes
    is_own = CanvasFailureRow.canvas == id_
    for (text,) in select(rows.database, [CanvasFailureRow.path], is_own):
        changes.touch(canvas.tree, read_path(text) or (), id_)
    return changes


def _has_ended_in_outer(rows: CanvasRows, canvas: LockedCanvas) -> bool:
    """Return whether a canvas was closed with its outer one only after it had failed."""
    pointer = read_pointer(canvas.tree.outer)
    if pointer is None or canvas.closed.get("") not in (CANCELLED, WITH_OUTER):
        return False
    if (outer := rows.lock([pointer.canvas]).get(pointer.canvas)) is None:
        return False
    has_failed = rows.failed_strands(pointer.canvas, pointer.path)
    return bool(has_failed) or not outer.is_closed_at(pointer.path)


def inner_canvases(rows: CanvasRows, id_: CallId) -> dict[CallId, str]:
    """Return the canvases without `outer_step` that descend from one, each with its `outer`."""
    ids: list[CallId] = []
    for parents in chunks([id_, *patterns_of(rows.database, [id_])]):
        query = CanvasRow.select(CanvasRow.id).join(CallRow, on=(CallRow.id == CanvasRow.id))
        # A canvas is deleted when it finishes. A loop has any number of finished rounds.
        is_child = [SQL("parent <> ''"), CallRow.parent.in_(parents), SQL("status <> 'finished'")]
        query = query.where(CanvasRow.outer_step == "", *is_child)
        ids += [inner for (inner,) in rows.database.rows(query)]
    return {inner: tree.outer for inner, tree in rows.trees(ids).items()}


def omitted_steps(rows: CanvasRows, steps: Sequence[str]) -> set[CallId]:
    """Return those of these failed steps whose failures a canvas around their own one omits.

    The pointers of 0.6.0 do not tell that.
    """
    steps_by_canvas = defaultdict[CallId, set[CallId]](set)
    fields = (CanvasFailureRow.canvas, CanvasFailureRow.call_id)
    for some in chunks(steps):
        for canvas, step in select(rows.database, fields, CanvasFailureRow.call_id.in_(some)):
            steps_by_canvas[canvas].add(step)
    omitted: set[CallId] = set()
    while level := steps_by_canvas:
        steps_by_canvas = defaultdict(set)
        for id_, tree in rows.trees(level).items():
            if tree.is_tolerated:
                omitted |= level[id_]
            elif outer := read_pointer(tree.outer):
                steps_by_canvas[outer.canvas] |= level[id_]
    return omitted


# Relays


def relays_of(database: Database, task: str, *statuses: CallStatus) -> list[CallId]:
    """Return the records of the messages that have brought outcomes back to the call of a task."""
    where = [SQL("parent <> ''"), CallRow.parent == task, CallRow.plug == RESULT_PLUG]
    rows = select(database, [CallRow.id], *where, CallRow.status.in_(statuses))
    return [id_ for (id_,) in rows]


def relayed_failures(calls: Sequence[Call]) -> dict[CallId, CallId]:
    """Return the canvas of each of these calls that has brought back the failure of one."""
    return {
        call.id: CallId(call.parent)
        for call in calls
        if call.plug == RESULT_PLUG and call.id != result_id(CallId(call.parent))
    }


def present_call(call: Call, find: FindCalls) -> Call:
    """Return a call, with the task of its relay as its parent if a relay has sent it."""
    senders = find([call.parent]) if call.plug and call.parent else []
    if senders and senders[0].is_relay:
        return structs.replace(call, parent=senders[0].parent)
    return call


def present_calls(calls: Sequence[Call]) -> list[Call]:
    """Return all calls of runs in their present form."""
    return _without_relays(_with_positions(calls))


def _without_relays(calls: list[Call]) -> list[Call]:
    """Remove relays; what they have sent becomes outputs of their tasks."""
    returned = [call for call in calls if call.plug == RESULT_PLUG]
    # The failures of such messages are over once a retry has succeeded.
    done = {call.parent for call in returned if call.status is CallStatus.FINISHED}
    relays = {str(call.id): call for call in returned if call.is_relay or call.parent in done}
    if not relays:
        return calls
    outputs = {str(call.id): call.outputs for call in calls}
    for relay in relays.values():
        if relay.parent in outputs:
            outputs[relay.parent] += relay.outputs if relay.replays else relay.outputs - 1

    def shown(call: Call) -> Call:
        parent = relays[call.parent].parent if call.parent in relays else call.parent
        return structs.replace(call, parent=parent, outputs=outputs[call.id])

    return [shown(call) for call in calls if call.id not in relays]


# Steps without their positions


def with_positions(calls: Sequence[Call], find: FindCalls) -> list[Call]:
    """Return single calls with the positions of the steps among them."""
    known = {call.id: call for call in calls}
    unplaced = list(filter(_may_lack_position, calls))
    while parents := {call.parent for call in unplaced if call.parent} - known.keys():
        found = find(sorted(parents))
        known |= {call.id: call for call in found}
        unplaced = [call for call in found if not has_socket(call.socket)]
    placed = {call.id: call for call in _with_positions(list(known.values()))}
    return [placed[call.id] for call in calls]


def _may_lack_position(call: Call) -> bool:
    """Return whether a call is a pattern inside a canvas, a send, or a step of 0.6.0."""
    return bool(call.parent) and not (call.plug or call.canvas)


def _with_positions(calls: Sequence[Call]) -> list[Call]:
    """Find the positions of steps by their IDs, which are derived from them."""
    unplaced = {call.id: call for call in filter(_may_lack_position, calls)}
    if not any(has_socket(call.socket) for call in unplaced.values()):
        return list(calls)
    parents = {call.parent for call in unplaced.values()}
    roots = (call for call in calls if has_socket(call.socket) or not call.parent)
    pointers = {
        step: Pointer(root.id, path).text()
        for root in roots
        if root.id in parents
        for step, path in _steps_of_root(root, unplaced)
    }
    return [
        structs.replace(call, canvas=pointers[call.id]) if call.id in pointers else call
        for call in calls
    ]


def _steps_of_root(root: Call, unplaced: dict[CallId, Call]) -> Iterator[tuple[CallId, Path]]:
    unread: list[tuple[Path, Call]] = [((), root)]
    while unread:
        path, pattern = unread.pop()
        for index in range(pattern.outputs):
            child = unplaced.get(place_id(root.id, (*path, index)))
            if child and has_socket(child.socket):
                yield child.id, (*path, index)
            elif child:
                unread.append(((*path, index), child))
