"""Gives each kept event to one wait with the same name, oldest first.

A wait receives only an event that was sent before the timeout of the wait, however late both meet.

A match writes two decisions, and the `comment` of each has the ID of the other call:

- The wait is `RECEIVED`. It is released like a decided approval, and finishes with the event.
- The event is `DELIVERED`, but stays held (`RESERVED`) until the wait has ended.

If the wait has finished, `end_reservations` lets the event end, too. If the wait was cancelled or
purged instead, both decisions are deleted, and the event is free for the next wait. So an event
ends as delivered only if exactly one wait has it as its result.

All of this, and each timeout, happens under the lock of the held calls.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from peewee import SQL

from flowctl.errors import Refused
from flowctl.model.addresses import QueueName
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.awaited_events import socket_pair
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.states import CallStatus
from flowctl.state.calls.held_calls import IS_OPEN, is_waiting, lock_held
from flowctl.state.calls.reused_keys import find_delivered
from flowctl.state.db.bulk_sql import chunks, delete_keys, insert_new, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, select, update
from flowctl.state.db.traffic_tables import CallRow, DecisionRow, HeldCallRow

RESERVED = 2
"""`is_released` of an event whose wait has not ended yet."""
_IS_RESERVED = f"is_released = {RESERVED}"
_COLUMNS = ("call_id", "verdict", "who", "comment", "at", "person", "is_released")
_UNMATCHED = """SELECT seq, socket, partition, call_id, since, due_at FROM held_call
WHERE socket = {0} AND partition = {1} AND reason IN ('event', 'kept')
AND (SELECT 1 FROM decision WHERE decision.call_id = held_call.call_id) IS NULL
AND (SELECT status FROM call WHERE id = held_call.call_id) = 'waiting' ORDER BY seq LIMIT {2}"""
_STATUS_OF_WAIT = "(SELECT status FROM call WHERE id = decision.comment)"
_ENDED = f"""SELECT call_id, comment, {_STATUS_OF_WAIT} FROM decision
WHERE {_IS_RESERVED} AND COALESCE({_STATUS_OF_WAIT}, '') <> 'waiting' LIMIT {{0}}"""
_HELD = "SELECT call_id, socket, partition FROM held_call WHERE call_id = {0} AND reason <> 'ended'"
_MESSAGE = "SELECT call_id, message FROM held_call WHERE call_id = {0} AND reason = 'kept'"
_MOST_ENDED = 500
_ALL = 2**31 - 1


class _Free(NamedTuple):
    """An event or a wait without a decision; the times are in microseconds."""

    call_id: str
    since: int
    due_at: int | None


def match(database: Database, arrivals: Collection[tuple[QueueName, str]]) -> None:
    """Pair the events and waits under some names; the caller has locked the held calls.

    `arrivals` has the socket and the name of each event or wait that has become free.
    """
    names = sorted({(*socket_pair(socket), name) for socket, name in arrivals})
    looks = [(socket, name, len(arrivals)) for *sockets, name in names for socket in sockets]
    free = _find_free(database, looks)

    now = micros(database.clock.now())
    rows: list[tuple[object, ...]] = []
    for events, waits, name in names:
        oldest = list(zip(free[events, name], free[waits, name], strict=False))
        if all(_is_in_time(event.since, wait) for event, wait in oldest):
            pairs = [(event.call_id, wait.call_id) for event, wait in oldest]
        else:
            all_free = _find_free(database, [(events, name, _ALL), (waits, name, _ALL)])
            pairs = _pair_by_send(database, all_free[events, name], all_free[waits, name])

        for event, wait in pairs:
            rows.append((wait, Verdict.RECEIVED.value, "", event, now, "", 0))
            rows.append((event, Verdict.DELIVERED.value, "", wait, now, "", RESERVED))

    insert_new(database, "decision", _COLUMNS, rows)
    if rows:
        database.announce_due()


def _find_free(
    database: Database, looks: Sequence[tuple[QueueName, str, int]]
) -> dict[tuple[str, str], list[_Free]]:
    """Return the oldest free calls for each socket, name and limit."""
    free = defaultdict[tuple[str, str], list[_Free]](list)
    for _, socket, name, *call in sorted(look_up(database, _UNMATCHED, looks)):
        free[socket, name].append(_Free(*call))
    return free


def _is_in_time(moment: int, wait: _Free) -> bool:
    return wait.due_at is None or moment <= wait.due_at


def _pair_by_send(
    database: Database, events: Sequence[_Free], waits: Sequence[_Free]
) -> list[tuple[str, str]]:
    """Give each wait the oldest event that was sent before its timeout; return their IDs."""
    rows = look_up(database, _MESSAGE, [(event.call_id,) for event in events])
    stored = {row[0]: row[1] for row in rows}
    sent_times = {}
    for event in events:
        sent_at = HeldCallRow.message.python_value(stored[event.call_id]).sent_at
        # The clock of a sender may be ahead. Without a time, as over a plug, the event counts.
        sent_times[event.call_id] = min(micros(sent_at), event.since) if sent_at else 0

    pairs = []
    for wait in waits:
        in_time = (id_ for id_, sent in sent_times.items() if _is_in_time(sent, wait))
        if event_id := next(in_time, None):
            pairs.append((event_id, wait.call_id))
            del sent_times[event_id]
    return pairs


def has_event_for(database: Database, wait: HeldCall) -> bool:
    """Return whether a wait that is not held would receive an event."""
    socket, _ = socket_pair(wait.socket)
    events = _find_free(database, [(socket, wait.partition, _ALL)])[socket, wait.partition]
    free = _Free(wait.message.id, micros(wait.since), micros(wait.due_at) if wait.due_at else None)
    return bool(events and _pair_by_send(database, events, [free]))


def withdraw_event(database: Database, call_id: str) -> None:
    """Keep all waits from receiving a kept event that is cancelled; other calls are unchanged.

    Raises:
        Refused: a wait has received the event.
    """
    is_kept = HeldCallRow.call_id == call_id, HeldCallRow.reason == HoldReason.KEPT, IS_OPEN
    sockets = [socket for (socket,) in select(database, [HeldCallRow.socket], *is_kept)]
    if not sockets:
        return
    lock_held(database, sockets)
    if find_delivered(database, [call_id]):
        raise Refused(f"it is too late to cancel the event {call_id}: a step has received it")
    update(database, CallRow, [CallRow.id == call_id, is_waiting()], status=CallStatus.QUEUED)


def free_events_of(database: Database, waits: Iterable[str]) -> None:
    """End the reservations for waits that begin again; the caller has locked the held calls."""
    for chunk in chunks(sorted(waits)):
        delete(database, DecisionRow, DecisionRow.comment.in_(chunk), SQL(_IS_RESERVED))


def has_ended_wait(database: Database) -> bool:
    """Return whether an event is reserved for a wait that has ended."""
    return bool(look_up(database, _ENDED, [(1,)]))


def end_reservations(database: Database, sockets: Collection[QueueName]) -> None:
    """End or free some events whose waits have ended; `sockets` are those of all events."""
    lock_held(database, sockets)
    delivered = []
    freed = {}
    for event, wait, status in look_up(database, _ENDED, [(_MOST_ENDED,)]):
        # Without its record, the wait may have finished, and a second delivery could repeat work.
        if status in (CallStatus.FINISHED, None):
            delivered.append(event)
        else:
            freed[event] = wait
    if delivered:
        update(database, DecisionRow, [DecisionRow.call_id.in_(delivered)], is_released=0)
    delete_keys(database, "decision", "call_id", [*freed, *freed.values()])
    held = look_up(database, _HELD, [(event,) for event in freed])
    match(database, [(socket, name) for _, socket, name in held])
