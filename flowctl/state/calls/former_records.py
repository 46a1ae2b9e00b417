"""What the open work and the records of 0.6.0 need; no daemon of 0.6.0 runs any more.

The steps of 0.6.0 have no `Call.canvas`. Its compositions send their outcome back through the queue
of their task, which leaves an extra record (`Call.is_relay`). A composition whose task was removed
still does that. Readers get the records in their present form: without relays, and with the
positions of steps.

The workers of 0.6.0 wrote no rows for their runs (`run_rows.py`). `previous_queue` has the queues
that 0.6.0 has used, and until when (`served_until`); a database that 0.6.0 never used has no such
row. For the runs that began until then, `FormerRuns` counts the finished calls from the records,
and presumes that an output with neither a record nor a row is queued. That output may also be lost,
or its record deleted. So the scheduler notes in `drained_at` when all earlier messages have left a
queue.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from functools import cached_property
from itertools import cycle, islice
from typing import NamedTuple

from msgspec import structs
from peewee import SQL, fn

from flowctl.model.addresses import (
    QueueName,
    SocketName,
    has_short_name,
    has_socket,
    network_of,
    processor_of,
    queue_of,
    resolve_reference,
    socket_queue,
    split_queue,
)
from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import (
    COMPLETE,
    START,
    node_id,
    result_id,
)
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.calls.pointers import Path, Pointer, read_path, read_pointer
from flowctl.model.calls.runs import OpenCalls, RunStatus, SentCall
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Plug, PlugKind, ProcessorSpec, Track
from flowctl.model.networks.name_history import NameHistory
from flowctl.model.networks.naming import resolve_target
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.planning.canvas_transaction import CanvasChanges
from flowctl.state.calls.canvas_rows import (
    FROM_OUTSIDE,
    CanvasRows,
    LockedCanvas,
)
from flowctl.state.calls.open_canvases import OpenCanvases
from flowctl.state.calls.run_rows import CallInRun, close_calls
from flowctl.state.db.bulk_sql import chunks, insert_new, look_up
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasRow
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import delete, select, server_time, update
from flowctl.state.db.tables import ProcessorRow, SocketRow
from flowctl.state.db.traffic_tables import (
    FAILS_WITH_STEP,
    CallRow,
    FireRow,
    PreviousQueueRow,
    QueuedCallRow,
)
lazy from flowctl.state.networks import flow_queries, name_changes

NOT_RELAY = SQL(
    f"NOT (plug = '{RESULT_PLUG}' AND (status IN ('finished', 'superseded') OR {FAILS_WITH_STEP}))"
)
"""The opposite of `Call.is_relay`."""

FindCalls = Callable[[Sequence[str]], list[Call]]
"""Returns the records with these IDs as they are stored."""


def stalled_canvases(database: Database) -> list[CallId]:
    """Return the canvases that may not have ended, because 0.6.0 has recorded the last step.

    They have failed or closed parts, and that release did not check whether a step was left.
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
    if pointer is None or canvas.closed.get("") not in FROM_OUTSIDE:
        return False
    if (outer := rows.lock([pointer.canvas]).get(pointer.canvas)) is None:
        return False
    has_failed = rows.failed_branches(pointer.canvas, pointer.path)
    return bool(has_failed) or not outer.is_closed_at(pointer.path)


def inner_canvases(rows: CanvasRows, id_: CallId, part: Path) -> dict[CallId, str]:
    """Return the canvases without `outer_step` below the patterns of a part, with their `outer`."""
    ids: list[CallId] = []
    patterns = rows.pattern_ids(id_, part)
    for parents in chunks(patterns if part else [id_, *patterns]):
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

    def in_present_form(call: Call) -> Call:
        parent = relays[call.parent].parent if call.parent in relays else call.parent
        return structs.replace(call, parent=parent, outputs=outputs[call.id])

    return [in_present_form(call) for call in calls if call.id not in relays]


# Steps without their positions


def with_positions(calls: Sequence[Call], find: FindCalls) -> list[Call]:
    """Return single calls with the positions of the steps among them."""
    known = {call.id: call for call in calls}
    without_position = list(filter(_may_lack_position, calls))
    while parents := {call.parent for call in without_position if call.parent} - known.keys():
        records = find(sorted(parents))
        known |= {call.id: call for call in records}
        without_position = [call for call in records if not has_socket(call.socket)]
    with_position = {call.id: call for call in _with_positions(list(known.values()))}
    return [with_position[call.id] for call in calls]


def _may_lack_position(call: Call) -> bool:
    """Return whether a call is a pattern inside a canvas, a send, or a step of 0.6.0."""
    return bool(call.parent) and not (call.plug or call.canvas)


def _with_positions(calls: Sequence[Call]) -> list[Call]:
    """Find the positions of steps by their IDs, which are derived from them."""
    without_position = {call.id: call for call in filter(_may_lack_position, calls)}
    if not any(has_socket(call.socket) for call in without_position.values()):
        return list(calls)

    parents = {call.parent for call in without_position.values()}
    roots = (call for call in calls if has_socket(call.socket) or not call.parent)
    pointers = {
        step: Pointer(root.id, path).text()
        for root in roots
        if root.id in parents
        for step, path in _steps_of_root(root, without_position)
    }

    return [
        structs.replace(call, canvas=pointers[call.id]) if call.id in pointers else call
        for call in calls
    ]


def _steps_of_root(
    root: Call, without_position: dict[CallId, Call]
) -> Iterator[tuple[CallId, Path]]:
    unread: list[tuple[Path, Call]] = [((), root)]
    while unread:
        path, pattern = unread.pop()
        for index in range(pattern.outputs):
            child = without_position.get(node_id(root.id, (*path, index)))
            if child and has_socket(child.socket):
                yield child.id, (*path, index)
            elif child:
                unread.append(((*path, index), child))


# The state of runs

_NOT_NOTED = datetime(3000, 1, 1, tzinfo=UTC)
"""The value of `served_until` from a migration until the scheduler replaces it by the time."""
_FIRST_RECORD = "SELECT id, at FROM call WHERE id = {0}"
# With the range and the order, Postgres uses the index although all calls may belong to one run.
_EARLY_RECORD = """SELECT run_id, at FROM call WHERE run_id >= {0} AND run_id <= {0}
ORDER BY run_id LIMIT 1"""
_FINISHED = f"""SELECT COUNT(*) FROM call
WHERE run_id = {{0}} AND status = 'finished' AND plug <> '{RESULT_PLUG}'"""
_RECORDS = """SELECT id, parent, network, socket, plug, status, outputs, replays, canvas,
COALESCE(finished_at, at) FROM call WHERE run_id = {0}"""
_ROWS = "SELECT call_id, queue, parent FROM queued_call WHERE run_id = {0}"
_RETRIES = f"""SELECT object, note, at FROM event WHERE object = {{0}} AND action = 'sent again'
AND substr(note, 1, {len(AS_NEW_CALL)}) = '{AS_NEW_CALL}'"""
_UNSUCCESSFUL = (CallStatus.FAILED, CallStatus.CANCELLED)


class FormerQueues(Repository):
    """The queues that 0.6.0 has used, as the scheduler maintains them."""

    @idempotent_writing
    def update(self) -> list[QueueName]:
        """Note the end of 0.6.0, once; return the queues that may still have its messages."""
        database = self.database
        row = PreviousQueueRow
        until = _served_until(database)
        if until == _NOT_NOTED:
            until = server_time(database)
            self._note_served(until)
        if until is None:
            return []
        undrained = select(database, [row.queue], row.drained_at < row.served_until)
        records = select(database, [CallRow.id], CallRow.at <= until, limit=1)
        if not (undrained or records):
            delete(database, row, row.served_until <= until)
        return sorted(queue for (queue,) in undrained)

    def _note_served(self, until: datetime) -> None:
        """Add all present queues, and close the rows whose calls will get no record."""
        database = self.database
        wiring = _Wiring(database)
        rows = [(queue, micros(until), 0) for queue in sorted(wiring.targets)]
        insert_new(database, "previous_queue", ("queue", "served_until", "drained_at"), rows)
        is_other = PreviousQueueRow.served_until != until
        update(database, PreviousQueueRow, [is_other], served_until=until)
        for some in chunks(sorted(filter(wiring.is_untracked, wiring.targets))):
            delete(database, QueuedCallRow, QueuedCallRow.queue.in_(some))

    @reading
    def left_rows(self, queues: Sequence[QueueName]) -> dict[QueueName, list[CallInRun]]:
        """Return the calls whose rows name these queues, except the outputs of later calls."""
        row = QueuedCallRow
        until = _served_until(self.database)
        is_later = [CallRow.id == row.parent, CallRow.at > until]
        has_later_parent = fn.EXISTS(CallRow.select(SQL("1")).where(*is_later))
        calls = defaultdict[QueueName, list[CallInRun]](list)
        for some in chunks(queues):
            query = row.select(row.queue, row.run_id, row.call_id)
            query = query.where(row.queue.in_(some), ~has_later_parent)
            for queue, run_id, call_id in self.database.rows(query):
                calls[queue].append((run_id, call_id))
        return dict(calls)

    @idempotent_writing
    def note_drained(
        self, queues: Sequence[QueueName], at: datetime, left: Sequence[CallInRun]
    ) -> None:
        """Note that these queues were drained at a time, and close the rows that they had then."""
        close_calls(self.database, left)
        for some in chunks(queues):
            chosen = PreviousQueueRow.queue.in_(some)
            update(self.database, PreviousQueueRow, [chosen], drained_at=at)


def _served_until(database: Database) -> datetime | None:
    """Return the time until which 0.6.0 may have recorded calls; None if none of them is left."""
    rows = select(database, [PreviousQueueRow.served_until], limit=1)
    noted: datetime | None = rows[0][0] if rows else None
    return noted


class _Wiring:
    """The plugs and processors of all networks, by the present names of their queues."""

    def __init__(self, database: Database) -> None:
        self.plugs = defaultdict[QueueName, list[Plug]](list)
        """By the sockets at which they begin."""
        self.targets = {queue: queue for (queue,) in select(database, [SocketRow.queue])}
        """The socket that receives the messages of each queue."""
        for plug in flow_queries.plugs(database):
            self.plugs[queue_of(*resolve_reference(plug.network, plug.spec.source))].append(plug)
            self.targets[plug.queue] = queue_of(*resolve_target(plug.network, plug.spec))
        fields = (ProcessorRow.network, ProcessorRow.name, ProcessorRow.spec)
        self._specs = {(network, name): spec for network, name, spec in select(database, fields)}

    def _spec(self, queue: QueueName) -> ProcessorSpec | None:
        network, socket = split_queue(self.targets.get(queue, queue))
        return self._specs.get((network, processor_of(socket)))

    def is_untracked(self, queue: QueueName) -> bool:
        """Return whether `track` may omit the record of a message in a queue."""
        spec = self._spec(queue)
        return spec is not None and spec.track is not Track.ALL

    def exit_of_canvas(self, socket: QueueName) -> QueueName | None:
        """Return the queue for the outcomes of the canvas of a recipe, if a socket starts one."""
        spec = self._spec(socket)
        if not (spec and spec.canvas and has_short_name(socket, START)):
            return None
        return socket_queue(network_of(socket), spec.name, COMPLETE)


class FormerRuns:
    """Reads what the rows of the runs of 0.6.0 lack, within one unit of work."""

    def __init__(self, database: Database) -> None:
        self._database = database

    @cached_property
    def _served_until(self) -> datetime | None:
        return _served_until(self._database)

    @cached_property
    def _wiring(self) -> _Wiring:
        return _Wiring(self._database)

    @cached_property
    def _names(self) -> NameHistory:
        return name_changes.history(self._database)

    @cached_property
    def _drained_at(self) -> dict[QueueName, int]:
        """When each queue was last drained, unless no message of 0.6.0 can be left in it."""
        drained = dict.fromkeys(self._wiring.targets, 0) if self._served_until == _NOT_NOTED else {}
        row = PreviousQueueRow
        fields = (row.queue, row.drained_at)
        for queue, at in select(self._database, fields, row.drained_at < row.served_until):
            drained[self._names.present(queue)] = micros(at)
        return drained

    def among(self, run_ids: Sequence[RunId]) -> list[RunId]:
        """Return those of these runs that began while 0.6.0 may have run."""
        if not run_ids or self._served_until is None:
            return []
        run_keys = [(run_id,) for run_id in run_ids]
        began: dict[RunId, int] = dict(look_up(self._database, _FIRST_RECORD, run_keys))
        others = [run_key for run_key in run_keys if run_key[0] not in began]
        began |= dict(look_up(self._database, _EARLY_RECORD, others))
        return [run_id for run_id, at in began.items() if at <= micros(self._served_until)]

    def last_scheduled(self, socket: QueueName) -> list[RunId]:
        """Return the last run of a schedule if 0.6.0 began it; 0.6.0 awaited no other."""
        if self._served_until is None:
            return []
        where = [FireRow.socket == socket, FireRow.call_id != ""]
        order = [FireRow.due_at.desc()]
        rows = select(self._database, [FireRow.call_id], *where, order=order, limit=1)
        return self.among([run_id for (run_id,) in rows])

    def may_leave_rows(self, queue: QueueName) -> bool:
        """Return whether a call of a queue may have ended with its row, and without a record."""
        return self._served_until == _NOT_NOTED and self._wiring.is_untracked(
            self._names.present(queue)
        )

    def count_finished(self, run_id: RunId) -> int:
        """Return the number of the finished calls of a run."""
        [(calls,)] = look_up(self._database, _FINISHED, [(run_id,)])
        return int(calls)

    def presumed_calls(self, run_id: RunId) -> list[OpenCalls]:
        """Return the calls that are presumed to be queued; `call` may be the one that sent them."""
        if not self._drained_at:
            return []
        run = _StoredRun(self._database, run_id)
        presumed = [*self._presumed_steps(run), *self._presumed_retries(run)]
        for sender in run.records.values():
            missing = sender.outputs - len(run.outputs[sender.id]) - len(run.rows[sender.id])
            if missing > 0 and has_socket(sender.socket) and sender.status in TERMINAL:
                presumed += self._presumed_outputs(run, sender, missing)
        return presumed

    def _may_wait(self, queue: QueueName, sent_at: int) -> bool:
        """Return whether a message may be in a queue, and will get a record when it leaves."""
        is_drained = queue not in self._drained_at or self._drained_at[queue] > sent_at
        return not (is_drained or self._wiring.is_untracked(queue))

    def _socket_of(self, record: _Record) -> QueueName:
        return self._names.present(queue_of(record.network, record.socket), moment(record.at))

    def _presumed_steps(self, run: _StoredRun) -> Iterator[OpenCalls]:
        """Yield queued steps, also of failed canvases: 0.6.0 fails these at the first failure."""
        reader = OpenCanvases(self._database)
        counts = Counter[tuple[QueueName, CallId]]()
        for id_, steps in reader.steps(list(run.canvases.values())).items():
            for step in steps:
                if step.path is not None and node_id(id_, step.path) not in run.known:
                    counts[self._names.present(step.queue), id_] += 1
        for (queue, id_), count in counts.items():
            if self._may_wait(queue, run.active_at):
                yield _queued(queue, count, id_)

    def _presumed_retries(self, run: _StoredRun) -> Iterator[OpenCalls]:
        unsuccessful = [
            (record.id,) for record in run.records.values() if record.status in _UNSUCCESSFUL
        ]
        for failed, note, at in look_up(self._database, _RETRIES, unsuccessful):
            retry = note.removeprefix(AS_NEW_CALL)
            queue = self._socket_of(run.records[failed])
            if retry not in run.known and self._may_wait(queue, at):
                yield _queued(queue, 1, retry)

    def _presumed_outputs(self, run: _StoredRun, sender: _Record, missing: int) -> list[OpenCalls]:
        socket = self._socket_of(sender)
        if exit_ := self._wiring.exit_of_canvas(socket):
            return self._presumed_report(run, sender, exit_)
        if sender.id in run.canvases or node_id(sender.id, (0,)) in run.known:
            return self._presumed_report(run, sender, socket)

        plugs = self._wiring.plugs[socket]
        if sender.status == CallStatus.FINISHED:
            plugs = [plug for plug in plugs if plug.spec.kind is not PlugKind.ERROR]
        used = {output.plug for output in run.outputs[sender.id]}
        with_rows = {sent.queue for sent in run.rows[sender.id]}
        unused = [plug for plug in plugs if plug.name not in used and plug.queue not in with_rows]
        # Outputs for these stay missing, so a plug with one output counts as done.
        if any(self._wiring.is_untracked(plug.queue) for plug in plugs):
            plugs = unused

        ordered = dict.fromkeys(plug.queue for plug in (*unused, *plugs))
        queues = [queue for queue in ordered if self._may_wait(queue, sender.at)]
        # The records do not tell which plugs the outputs have taken.
        shares = Counter(islice(cycle(queues), missing))
        return [_queued(queue, count, sender.id) for queue, count in shares.items()]

    def _presumed_report(self, run: _StoredRun, root: _Record, exit_: QueueName) -> list[OpenCalls]:
        """Return the message that brings the outcome of a canvas to its exit, if one is missing."""
        plugs = self._wiring.plugs[exit_]
        exits = {exit_, *(plug.queue for plug in plugs)}
        has_row = any(sent.queue in exits for sent in run.rows[root.id])
        has_record = any(map(_is_outcome, run.outputs[root.id]))
        if has_row or has_record or root.canvas or root.status == CallStatus.CANCELLED:
            return []
        # This release sends nothing for a failure without an error plug.
        has_error_plug = any(plug.spec.kind is PlugKind.ERROR for plug in plugs)
        if root.status == CallStatus.FAILED and run.has_present_steps and not has_error_plug:
            return []
        return [_queued(exit_, 1, root.id)] if self._may_wait(exit_, root.at) else []


class _Record(NamedTuple):
    id: CallId
    parent: str
    network: str
    socket: SocketName
    plug: str
    status: str
    outputs: int
    replays: str
    canvas: str
    at: int
    """The time of its end, or else of its record."""


class _StoredRun:
    """The records, the rows and the canvases of one run."""

    def __init__(self, database: Database, run_id: RunId) -> None:
        records = [_Record(*row) for row in look_up(database, _RECORDS, [(run_id,)])]
        self.records = {record.id: record for record in records}
        self.active_at = max((record.at for record in records), default=0)
        self.has_present_steps = any(record.canvas for record in records)

        self.outputs = defaultdict[str, list[_Record]](list)
        """The records by their parents."""
        for record in records:
            if not record.replays:
                self.outputs[record.parent].append(record)

        self.known = set(self.records)
        """The calls that have a record or a row."""
        self.rows = defaultdict[str, list[SentCall]](list)
        """The calls that have only a row, by their parents."""
        for sent in (SentCall(*row) for row in look_up(database, _ROWS, [(run_id,)])):
            if sent.id not in self.known:
                self.known.add(sent.id)
                self.rows[sent.parent].append(sent)

        open_statuses = (CallStatus.WAITING, CallStatus.FAILED)
        roots = [record.id for record in records if record.status in open_statuses]
        self.canvases = {canvas.id: canvas for canvas in OpenCanvases(database).find(roots)}


def _is_outcome(output: _Record) -> bool:
    """Return whether a call has received the present outcome of the canvas that is its parent."""
    is_report = bool(output.plug) or has_short_name(output.socket, COMPLETE)
    return is_report and output.status != CallStatus.SUPERSEDED


def _queued(queue: QueueName, count: int, call: CallId) -> OpenCalls:
    return OpenCalls(status=RunStatus.QUEUED, queue=queue, count=count, call=call)
