"""Approvals: their calls are held calls, and their decisions are rows of a separate table.

People only add a decision, and so does the scheduler at a timeout; the key of the table lets the
first one win. The scheduler then releases the message, and the worker that receives it reads the
decision here: headers of a message prove nothing, since every sender can set them. Nor does its
body, since a repeat of a key has the same ID: the record of a waiting call has the whole value.

A call passes `arrive` twice: first it is held, and after its release it returns with its decision.

Events and the waits for them are held and released in the same way; `event_matching.py` decides.
"""

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta
from operator import itemgetter
from typing import NamedTuple

from msgspec import structs
from peewee import SQL, fn

from flowctl.errors import Conflict
from flowctl.model.addresses import QueueName
from flowctl.model.calls.approvals import ApprovalRequest, Decision, Verdict
from flowctl.model.calls.awaited_events import socket_pair
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HeldCall, HoldReason
from flowctl.model.calls.inputs import keep_whole
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.tags import Selector
from flowctl.model.ids import CallId
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.calls.call_rows import OUTCOME, WITH_INPUT, call_row
from flowctl.state.calls.held_calls import (
    IS_OPEN,
    chunks_by_size,
    insert_held,
    lock_held,
    release_held,
)
from flowctl.state.calls.outbox import put
from flowctl.state.calls.reused_keys import find_delivered
from flowctl.state.db.bulk_sql import chunks, delete_keys, insert_new, look_up, upsert
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, load, select, server_time, update
from flowctl.state.db.traffic_tables import (
    IS_UNRUN,
    CallRow,
    DecisionRow,
    HeldCallRow,
    OutboxRow,
    TimerRow,
)
from flowctl.state.records.tags import runs_tagged
lazy from flowctl.state.calls import event_matching, inherited_events

MOST_RELEASED = 500
"""Calls that one transaction releases."""
_MOST_UNPUBLISHED = 100
"""Timers, or messages of the outbox, that are read to find an early one."""
_LONGEST_POSTPONEMENT = timedelta(minutes=2)
_COLUMNS = (*Decision.__struct_fields__, "is_released")
_IS_NEW = SQL("is_released = 0")
_LATE = (
    "SELECT socket, call_id FROM held_call"
    " WHERE socket = {0} AND due_at IS NOT NULL AND due_at <= {1}"
    " AND reason || '' IN ('approval', 'event', 'kept')"
    " AND (SELECT 1 FROM decision WHERE decision.call_id = held_call.call_id) IS NULL"
    f" ORDER BY due_at LIMIT {MOST_RELEASED}"
)


class Arrived(NamedTuple):
    """What became of calls that arrived at approvals.

    Repeats of held or ended calls are in neither field.
    """

    held: list[ApprovalRequest]
    """Their messages for `on: request` are in the outbox."""
    decided: dict[CallId, tuple[Decision, datetime | None, int]]
    """For each call: its decision, when it first arrived, and how many requests it has sent."""


class Approvals(Repository):
    """Calls of approvals. `sockets` are `network.processor.socket`."""

    @writing
    def arrive(self, requests: Sequence[ApprovalRequest]) -> Arrived:
        """Hold the calls that have no decision yet, in this order."""
        lock_held(self.database, {request.held.socket for request in requests})
        arrived = Arrived([], {})
        by_id = {request.record.id: request for request in requests}
        for ids in chunks(list(by_id)):
            self._sort([by_id[id_] for id_ in ids], arrived)
        _hold(self.database, arrived.held)
        return arrived

    @writing
    def revoke_timeouts(
        self, waits: Sequence[ApprovalRequest], doubted: Collection[str]
    ) -> set[CallId]:
        """Hold timed-out waits again if they are `doubted`, or may yet receive an event.

        Each request has the first timeout of its wait. Returns the waits whose timeouts stand.
        """
        database = self.database
        lock_held(database, {wait.held.socket for wait in waits})
        returned = Arrived([], {})
        for chunk in chunks(waits):
            self._sort(chunk, returned)

        now = server_time(database)
        sockets = {wait.held.socket for wait in waits}
        behind = {name for name in sockets if _has_timer(database, socket_pair(name)[:1], now)}
        revoked = [
            wait
            for wait in waits
            if wait.record.id in returned.decided
            if wait.record.id in doubted
            or wait.held.socket in behind
            or event_matching.has_event_for(database, wait.held)
        ]
        _hold(database, revoked)
        return returned.decided.keys() - {wait.record.id for wait in revoked}

    def _sort(self, requests: Sequence[ApprovalRequest], arrived: Arrived) -> None:
        """Add each request to `arrived` as held or decided, unless it is a repeat."""
        database = self.database
        ids = [request.record.id for request in requests]
        fields = (CallRow.id, CallRow.status, CallRow.attempt, CallRow.received_at, CallRow.outputs)
        where = CallRow.id.in_(ids), SQL(f"NOT {IS_UNRUN}")
        records = {id_: rest for id_, *rest in select(database, fields, *where)}
        held = select(database, [HeldCallRow.call_id], HeldCallRow.call_id.in_(ids), IS_OPEN)
        decisions = _decisions(database, ids)

        for request in requests:
            call = request.record
            unrecorded = (CallStatus.QUEUED, call.attempt, None, 0)
            status, attempt, received_at, sent = records.get(call.id, unrecorded)

            # The message repeats an attempt that has ended.
            is_over = attempt > call.attempt or (
                attempt == call.attempt and status is CallStatus.RETRYING
            )
            if (call.id,) in held or is_over or status in TERMINAL:
                continue
            # With another status, the decision is that of an earlier attempt, or of a deleted call.
            if status is CallStatus.WAITING and call.id in decisions:
                arrived.decided[call.id] = decisions[call.id], received_at, sent
            else:
                record = structs.replace(call, outputs=call.outputs + sent)
                arrived.held.append(structs.replace(request, record=record))

    @writing
    def decide(self, decision: Decision) -> None:
        """Add a decision.

        Raises:
            Conflict: the call has one.
        """
        insert_new(self.database, "decision", _COLUMNS, [_row(decision)])
        first = _decisions(self.database, [decision.call_id])[decision.call_id]
        if (first.verdict, first.at) != (decision.verdict, decision.at):
            raise Conflict(f"call {decision.call_id} has a decision")
        self.database.announce_due()

    @reading
    def decisions(self, ids: Collection[str]) -> dict[CallId, Decision]:
        """Return the decisions about these calls; they are kept for a while after a call's end."""
        return _decisions(self.database, ids)

    @reading
    def earlier_waits(self, waits: Sequence[HeldCall]) -> dict[str, CallId]:
        """See `inherited_events.earlier_waits`."""
        return inherited_events.earlier_waits(self.database, waits)

    @reading
    def undecided(self, socket: QueueName, tags: Selector, run_id: str, limit: int) -> list[CallId]:
        """Return the oldest calls of a socket without a decision: of all runs, or of some."""
        row = HeldCallRow
        decision = DecisionRow.select(SQL("1")).where(DecisionRow.call_id == row.call_id)
        where = [row.socket == socket, row.reason == HoldReason.APPROVAL, ~fn.EXISTS(decision)]
        if run_id:
            where.append(row.run_id == run_id)
        where += runs_tagged(self.database, tags, row.run_id)
        rows = select(self.database, [row.call_id], *where, order=[row.seq], limit=limit)
        return [CallId(id_) for (id_,) in rows]

    @reading
    def ids_with(self, prefix: str) -> list[CallId]:
        """Return up to two held calls whose IDs begin so."""
        row = HeldCallRow
        where = row.call_id >= prefix, row.call_id < prefix + "\U0010ffff", IS_OPEN
        rows = select(self.database, [row.call_id], *where, limit=2)
        return [CallId(id_) for (id_,) in rows]

    @writing
    def expire(self, ids: Collection[str]) -> None:
        """End the wait of those of these calls that have no decision."""
        row = HeldCallRow
        held = select(self.database, [row.socket], row.call_id.in_(sorted(ids)), IS_OPEN)
        lock_held(self.database, {socket for (socket,) in held})  # against a match with an event
        now = self.database.clock.now()
        late = (
            Decision(call_id=CallId(id_), verdict=Verdict.EXPIRED, who="", comment="", at=now)
            for id_ in sorted(ids)
        )
        insert_new(self.database, "decision", _COLUMNS, list(map(_row, late)))

    @reading
    def late(
        self, sockets: Collection[QueueName], until: datetime | None = None
    ) -> dict[QueueName, list[CallId]]:
        """Return some held calls of each socket whose timeout has passed, now or at a time."""
        end = micros(until or server_time(self.database))
        late: dict[QueueName, list[CallId]] = {}
        for socket, id_ in look_up(self.database, _LATE, [(socket, end) for socket in sockets]):
            late.setdefault(socket, []).append(id_)
        return late

    @reading
    def now(self) -> datetime:
        """Return the time of the clock that timeouts follow."""
        return server_time(self.database)

    @reading
    def has_unpublished(self, queues: Collection[QueueName], until: datetime) -> bool:
        """Return whether a message that was due until a time has not reached these queues yet."""
        database = self.database
        names = sorted(queues)
        if _has_timer(database, names, until):
            return True

        row = OutboxRow
        fields = [row.created_at, row.outgoing]
        rows = select(
            database, fields, row.queue.in_(names), order=[row.created_at], limit=_MOST_UNPUBLISHED
        )
        # The row of a timer that has fired is newer than its message.
        return any(min(at, sent.message.sent_at or at) <= until for at, sent in rows)

    @reading
    def holds_sent_after(self, socket: QueueName, queue: QueueName, moment: datetime) -> bool:
        """Return whether the last held call from a queue of a socket was sent after a moment."""
        row = HeldCallRow
        where = row.socket == socket, row.queue == queue, IS_OPEN
        rows = select(self.database, [row.message], *where, order=[row.seq.desc()], limit=1)
        return any(message.sent_at and message.sent_at > moment for (message,) in rows)

    def end_reservations(self, sockets: Collection[QueueName]) -> None:
        """End or free some of the events whose waits have ended; see `event_matching.py`."""
        if self._has_ended_wait():
            self._end_reservations(sockets)

    @reading
    def _has_ended_wait(self) -> bool:
        return event_matching.has_ended_wait(self.database)

    @writing
    def _end_reservations(self, sockets: Collection[QueueName]) -> None:
        event_matching.end_reservations(self.database, sockets)

    @reading
    def unreleased(self) -> list[CallId]:
        """Return some calls that have a new decision."""
        rows = select(self.database, [DecisionRow.call_id], _IS_NEW, limit=MOST_RELEASED)
        return [CallId(id_) for (id_,) in rows]

    @writing
    def release(self, ids: Collection[str]) -> list[Outgoing]:
        """Move decided calls to the outbox; return the messages to publish."""
        database = self.database
        row = HeldCallRow
        is_approval = row.call_id.in_(sorted(ids)), row.reason.in_(UNTIL_DECIDED), IS_OPEN
        held = select(database, [row.call_id, row.socket], *is_approval)
        lock_held(database, {socket for _, socket in held})
        # Again under the lock: a worker deletes the decision of an earlier attempt.
        is_decided = DecisionRow.call_id.in_(sorted(ids)), _IS_NEW
        verdicts = dict(select(database, [DecisionRow.call_id, DecisionRow.verdict], *is_decided))
        update(database, DecisionRow, is_decided, is_released=1)
        released = [id_ for id_, _ in held if id_ in verdicts]
        in_time = {id_ for id_ in released if verdicts[id_] != Verdict.EXPIRED}
        return release_held(database, released, is_decided=True, in_time=in_time)

    @writing
    def forget_ended(self) -> int:
        """Delete the released decisions for which no call waits; return their number."""
        # An event that was purged after its delivery may return, and must not be delivered again.
        may_return = (DecisionRow.verdict == Verdict.DELIVERED) & (
            CallRow.status != CallStatus.FINISHED
        )
        waits = CallRow.select(SQL("1")).where(
            CallRow.id == DecisionRow.call_id, (CallRow.status == CallStatus.WAITING) | may_return
        )
        return delete(self.database, DecisionRow, DecisionRow.is_released == 1, ~fn.EXISTS(waits))


def released_ids(database: Database, ids: Collection[str]) -> set[CallId]:
    """Return those of these waiting calls whose messages have returned to their queues."""
    is_released = DecisionRow.is_released == 1
    return {
        CallId(id_)
        for chunk in chunks(sorted(ids))
        for (id_,) in select(
            database, [DecisionRow.call_id], DecisionRow.call_id.in_(chunk), is_released
        )
    }


def _has_timer(database: Database, queues: Sequence[QueueName], until: datetime) -> bool:
    """Return whether a message that was due until a time is a timer.

    A worker also postpones a copy while its call is leased to another worker, which may have died.
    """
    row = TimerRow
    is_soon = row.queue.in_(queues), row.due_at <= until + _LONGEST_POSTPONEMENT
    fields = [row.due_at, row.message]
    timers = select(database, fields, *is_soon, order=[row.due_at], limit=_MOST_UNPUBLISHED)
    return any(
        due_at <= until or (message.again and (message.sent_at or until) <= until)
        for due_at, message in timers
    )


def _row(decision: Decision) -> tuple[object, ...]:
    call_id, verdict, who, comment, at, person = structs.astuple(decision)
    return call_id, str(verdict), who, comment, micros(at), person, 0


def _decisions(database: Database, ids: Collection[str]) -> dict[CallId, Decision]:
    by_call = {}
    order = [DecisionRow.call_id]
    for chunk in chunks(sorted(ids)):
        in_chunk = DecisionRow.call_id.in_(chunk)
        for decision in load(database, Decision, DecisionRow, in_chunk, order=order):
            by_call[decision.call_id] = decision
    return by_call


def _forget_earlier_decisions(database: Database, calls: Sequence[HeldCall]) -> None:
    """Delete the decisions of calls that begin to wait again; a delivered event stays so."""
    events = [call.message.id for call in calls if call.reason is HoldReason.KEPT]
    delivered = find_delivered(database, events)
    for chunk in chunks(sorted(delivered)):
        is_released = DecisionRow.call_id.in_(chunk), DecisionRow.is_released == 1
        update(database, DecisionRow, is_released, is_released=0)
    others = [call.message.id for call in calls if call.message.id not in delivered]
    delete_keys(database, "decision", "call_id", others)
    waits = (call.message.id for call in calls if call.reason is HoldReason.EVENT)
    event_matching.free_events_of(database, waits)


def _hold(database: Database, requests: Sequence[ApprovalRequest]) -> None:
    """Store calls with their records and requests, with the server's times; match the events."""
    now = server_time(database)
    held = []
    rows = []
    for request in requests:
        call = request.held
        given = keep_whole(request.value)
        due_at = call.due_at and now + (call.due_at - call.since)
        held.append((structs.replace(call, since=now, due_at=due_at), 0))
        rows.append(call_row(database, request.record, given.text, given.type))
    rows.sort(key=itemgetter(WITH_INPUT.index("id")))  # for the order of locks

    _forget_earlier_decisions(database, [call for call, _ in held])
    insert_held(database, held)
    if held:  # for their timeouts, and the decisions below
        database.announce_due()
    for chunk in chunks_by_size(rows, WITH_INPUT.index("input")):
        upsert(database, "call", WITH_INPUT, chunk, OUTCOME)
    put(database, [(request.record.id, sent) for request in requests for sent in request.outgoing])

    if waits := [call for call, _ in held if call.reason is HoldReason.EVENT]:
        inherited = (
            Decision(
                call_id=id_,
                verdict=Verdict.RECEIVED,
                who="",
                comment=event,
                at=database.clock.now(),
            )
            for id_, event in sorted(inherited_events.find(database, waits).items())
        )
        insert_new(database, "decision", _COLUMNS, list(map(_row, inherited)))

    names = [(call.socket, call.partition) for call, _ in held if call.partition]
    event_matching.match(database, names)
