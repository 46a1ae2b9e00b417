"""The table `debounce_winner`, which keeps a debounced call from running after a newer one.

A call gets a row when it wins its debounce, and the next winner of its partition becomes the
`successor` in that row. Two rules follow:

- A call that returns, as a retry or from the trash, is superseded if it has a successor.
- No call wins while the newest winner is held or runs, so the calls of a partition never overlap.
  That includes a call that runs again after a crash, because its row in `held_call` stays.

All functions need a transaction that has locked the held calls. Times are microseconds.
"""

import hashlib
from collections.abc import Collection, Sequence
from typing import NamedTuple

from msgspec import structs

from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.messages import Message
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import delete_keys, insert_new, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros

Partition = tuple[str, str]
"""The columns `socket` and `partition` of `held_call`: calls that supersede each other."""


class Winner(NamedTuple):
    """A row of the table."""

    call_id: str
    socket: str
    digest: str
    """Stands for the partition, which is a value of the input and may be personal data."""
    sent_at: int
    successor: str = ""

    @staticmethod
    def of(call_id: str, partition: Partition, sent_at: int) -> Winner:
        """Return the row of the newest winner of a partition."""
        return Winner(call_id, *_key(partition), sent_at)


_SELECT = f"SELECT {', '.join(Winner._fields)} FROM debounce_winner"
_BY_ID = f"{_SELECT} WHERE call_id = {{0}}"
_IS_NEWEST = "successor = '' AND socket = {0} AND digest = {1}"
_NEWEST = f"{_SELECT} WHERE {_IS_NEWEST}"
_UNFINISHED = f"""{_NEWEST} AND (SELECT seq FROM held_call WHERE held_call.call_id =
debounce_winner.call_id AND reason <> 'ended' AND reason <> 'debounce' LIMIT 1) IS NOT NULL"""
_RECORD = "SELECT id, status, COALESCE(sent_at, received_at), finished_at FROM call WHERE id = {0}"
_RETURNED = "SELECT object FROM event WHERE object = {0} AND action = 'sent again' LIMIT 1"
_NEEDS_NO_RETRY = (CallStatus.FINISHED, CallStatus.SUPERSEDED)


def add_winners(database: Database, winners: Sequence[Winner]) -> None:
    """Make these calls the newest winners of their partitions, which must differ."""
    keys = [(winner.socket, winner.digest) for winner in winners]
    successors = {(winner.socket, winner.digest): winner.call_id for winner in winners}
    own_ids = set(successors.values())
    replaced = [
        former._replace(successor=successors[former.socket, former.digest])
        for former in map(Winner._make, look_up(database, _NEWEST, keys))
        if former.call_id not in own_ids
    ]

    rows = [*replaced, *winners]
    delete_keys(database, "debounce_winner", "call_id", [row.call_id for row in rows])
    insert_new(database, "debounce_winner", Winner._fields, rows)


def find_unfinished(database: Database, partitions: Collection[Partition]) -> set[Partition]:
    """Return the partitions whose newest winner runs, or is held on its way to an executor."""
    by_key = {_key(partition): partition for partition in partitions}
    rows = map(Winner._make, look_up(database, _UNFINISHED, list(by_key)))
    return {by_key[row.socket, row.digest] for row in rows}


def sort_arrivals(
    database: Database, calls: Sequence[HeldCall]
) -> tuple[list[HeldCall], dict[str, str]]:
    """Return arriving calls as they are to be held, and the successors of the outdated ones."""
    debounced = [call for call in calls if call.reason is HoldReason.DEBOUNCE]
    looks = [(_original(call.message),) for call in debounced]
    returned = {row[0] for query in (_BY_ID, _RETURNED) for row in look_up(database, query, looks)}

    successors: dict[str, str] = {}
    held = []
    for call in calls:
        message = call.message
        is_back = _is_repeat(message) or message.id in returned
        if call.reason is not HoldReason.DEBOUNCE or not is_back:
            held.append(call)
        elif _is_replay_of_ended(database, message):  # the user has asked for the old value
            held.append(_past_debounce(call))
        else:
            held.append(_sort_returned(database, call, successors))
    return held, successors


def _sort_returned(database: Database, call: HeldCall, successors: dict[str, str]) -> HeldCall:
    """Return how a call that has been here before is held; add it to `successors` if outdated."""
    message = call.message
    partition = call.socket, call.partition
    rows = map(Winner._make, look_up(database, _BY_ID, [(message.id,), (_original(message),)]))
    # An edited input may be in another partition.
    own_rows = [row for row in rows if (row.socket, row.digest) == _key(partition)]
    own = min(own_rows, key=lambda row: row.call_id != message.id, default=None)

    sent_at = own.sent_at if own else _first_sent_at(database, call)
    if successor := own.successor if own else _sent_later(database, partition, sent_at):
        successors[message.id] = successor
        return call

    if not _is_repeat(message) and (own is None or _is_sorted_by_send(database, message, own)):
        return call

    # In the debounce, it would count as the last call, and supersede later values.
    add_winners(database, [Winner.of(message.id, partition, sent_at)])
    return _past_debounce(call)


def _is_sorted_by_send(database: Database, message: Message, own: Winner) -> bool:
    """Return whether the debounce compares a returned call with others by its first send."""
    has_new_time = message.sent_at is not None and micros(message.sent_at) > own.sent_at
    return not has_new_time and bool(look_up(database, _RETURNED, [(message.id,)]))


def _sent_later(database: Database, partition: Partition, sent_at: int) -> str:
    """Return the newest winner of a partition if it was sent after a time; else nothing."""
    newest = map(Winner._make, look_up(database, _NEWEST, [_key(partition)]))
    return next((row.call_id for row in newest if row.sent_at > sent_at), "")


def _first_sent_at(database: Database, call: HeldCall) -> int:
    """Return when a call that has never won was sent; the message of a retry may be newer."""
    message = call.message
    recorded = [row[2] for row in look_up(database, _RECORD, [(_original(message),)])]
    if message.parent and not message.sent_at:  # it came over a plug
        recorded += [row[3] for row in look_up(database, _RECORD, [(message.parent,)])]
    return min(filter(None, [*recorded, micros(message.sent_at or call.since)]))


def _is_replay_of_ended(database: Database, message: Message) -> bool:
    records = look_up(database, _RECORD, [(message.replays,)] if message.replays else [])
    return any(status in _NEEDS_NO_RETRY for _, status, *_ in records)


def _past_debounce(call: HeldCall) -> HeldCall:
    if call.limit_name:
        partition = call.limit_partition
        expires = call.message.expires
        return structs.replace(call, reason=HoldReason.LIMIT, partition=partition, due_at=expires)
    return structs.replace(call, reason=HoldReason.FAIR, partition=call.fair_partition, due_at=None)


def _is_repeat(message: Message) -> bool:
    return message.attempt > 1 or bool(message.replays)


def _original(message: Message) -> str:
    return message.replays or message.id


def _key(partition: Partition) -> tuple[str, str]:
    socket, value = partition
    return socket, hashlib.sha256(value.encode()).hexdigest()[:32]
