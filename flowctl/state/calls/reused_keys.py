"""Keys that are used again: their call was cancelled unstarted, or its failure was settled.

The ID of a call follows from its key, and workers drop every message with a cancelled ID. So the
next call with the key gets an ID that is derived from the cancelled one, and a row leads from the
first ID to it.

The fingerprint of the input of each call with a key is an entry in `task_entry`. It exists while
the call is only queued, and accounts with hidden payloads cannot read it. The first sender writes
it. Its `number` is 1 once the send was repeated, since the repeat may still be in the queue.

For example, the idempotency key `order-7` gives the ID A. Call A is cancelled while it is queued.
The next send gets B, and the row is A -> B; after another cancellation it is A -> C.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from datetime import datetime, timedelta
from typing import Any
from uuid import UUID

from peewee import SQL, fn

from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.keyed_inputs import Fingerprints
from flowctl.model.calls.messages import Message
from flowctl.model.ids import CallId, derived_id, is_id, with_dropped_steps
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.portable.formats.fingerprints import Fingerprint
from flowctl.portable.tasks.derived_ids import is_keyed_id
from flowctl.state.calls.call_starts import started_calls
from flowctl.state.calls.dropped import find_cancelled, find_marks
from flowctl.state.db.bulk_sql import Row, chunks, insert_rows, look_up, upsert
from flowctl.state.db.database import (
    Database,
    Repository,
    idempotent_writing,
    reading,
    telemetry_writing,
)
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import among, delete, select, update
from flowctl.state.db.traffic_tables import CallRow, ReusedKeyRow, TaskEntryRow

_KEPT = timedelta(days=90)
"""After the due time of a call without a record; a cancellation is kept as long."""
_CLOCK_ERROR = timedelta(seconds=2)
"""A message that seems to be sent so soon after a cancellation may be the cancelled one."""
_PRESENT = "SELECT first_id, call_id FROM reused_key WHERE first_id = {0} AND network = {1}"
_RECORD = 'SELECT id, status, started_at, duration, attempt FROM "call" WHERE id = {0}'
_END = 'SELECT id, status, finished_at FROM "call" WHERE id = {0}'
_USED = """SELECT {0} WHERE EXISTS (SELECT 1 FROM "call" WHERE id = {0})
OR EXISTS (SELECT 1 FROM task_entry WHERE network = {1} AND id = 'key-' || {0})
OR EXISTS (SELECT 1 FROM reused_key WHERE network = {1} AND first_id = {0})"""
_HAS_INPUT = "SELECT {0} FROM task_entry WHERE network = {1} AND id = 'key-' || {0}"
_LATEST_KEYED = """SELECT 1 WHERE EXISTS (
SELECT 1 FROM (
    SELECT id FROM "call" WHERE network = {0} AND socket = {1} AND socket <> ''
    ORDER BY at DESC LIMIT 100000
) latest JOIN task_entry entry ON entry.network = {0} AND entry.id = 'key-' || latest.id)"""
_REPLACE = (
    "ON CONFLICT (first_id, network) DO UPDATE SET call_id = excluded.call_id, at = excluded.at"
)
_INPUT = "key-"
"""Precedes the ID of the call in that of the entry."""
_ENTRY = ("network", "id", "state", "content_type", "body", "number", "at")
_NOT_RUN = (CallStatus.QUEUED, CallStatus.WAITING, CallStatus.CANCELLED)


class ReusedKeys(Repository):
    """Which call has a key now."""

    @reading
    def present(self, network: str, first_ids: Sequence[CallId]) -> dict[CallId, CallId]:
        """Return the ID of the latest call of each key, by that of its first call."""
        rows = look_up(self.database, _PRESENT, [(id_, network) for id_ in first_ids])
        return {id_: id_ for id_ in first_ids} | {row[0]: row[1] for row in rows}

    @reading
    def used(self, network: str, first_ids: Sequence[CallId]) -> set[CallId]:
        """Return those of these IDs whose keys were sent before."""
        return {
            id_ for (id_,) in look_up(self.database, _USED, [(id_, network) for id_ in first_ids])
        }

    @reading
    def are_used_by(self, network: str, sockets: Sequence[str]) -> bool:
        """Return whether a call with a key is among the latest calls of these sockets."""
        return bool(look_up(self.database, _LATEST_KEYED, [(network, name) for name in sockets]))

    @reading
    def cancelled_unstarted(
        self, recipient: Recipient, ids: Sequence[CallId], *, confirmed: bool = False
    ) -> set[str]:
        """Return the calls that were cancelled and have no start on record.

        With `confirmed`, no worker can start them any more. The result includes
        `deleted_with_dropped_steps`.
        """
        database = self.database
        unstarted = set(ids)
        ended = set()
        for id_, status, started_at, duration, attempt in look_up(
            database, _RECORD, [(id_,) for id_ in unstarted]
        ):
            is_canvas = started_at is not None and duration is None  # its steps may have run
            if is_canvas or duration or attempt > 1 or status not in _NOT_RUN:
                unstarted.remove(id_)
            elif status == CallStatus.CANCELLED:
                ended.add(id_)

        open_calls = (Cancellable(id_, recipient) for id_ in unstarted - ended)
        cancelled = {
            *find_cancelled(database, open_calls, confirmed=confirmed),
            *find_cancelled(database, (Cancellable(id_, recipient) for id_ in ended)),
        }

        if cancelled:
            # The run of an event may be cancelled after a wait has received the event.
            cancelled -= find_delivered(database, cancelled)
            # After a crash, the record of the cancellation does not show the start.
            cancelled -= started_calls(database, [(CallId(id_), 1) for id_ in cancelled])
        return cancelled | self.deleted_with_dropped_steps(recipient.network, ids)

    @reading
    def deleted_with_dropped_steps(self, network: str, ids: Sequence[CallId]) -> set[CallId]:
        """Return the deleted calls whose steps were dropped; the same ID would make those again."""
        marks = {with_dropped_steps(id_): id_ for id_ in ids}
        closed = {marks[mark] for mark in find_marks(self.database, marks, network)}
        recorded = look_up(self.database, _END, [(id_,) for id_ in closed])
        return closed - {row[0] for row in recorded}

    @reading
    def sent_after_cancellation(self, network: str, messages: Sequence[Message]) -> list[Message]:
        """Return the messages that were sent when their calls had been cancelled, or given up."""
        calls = (Cancellable.of_message(sent, Recipient(network)) for sent in messages)
        cancelled = find_cancelled(self.database, calls)
        ends: dict[CallId, list[int]] = {
            sent.id: [micros(cancelled[sent.id].at)] if sent.id in cancelled else []
            for sent in messages
        }

        present = self.present(network, list(ends))
        for id_, status, finished_at in look_up(self.database, _END, [(id_,) for id_ in ends]):
            is_released = present[id_] != id_
            if (status == CallStatus.CANCELLED or is_released) and finished_at:
                ends[id_].append(finished_at)
            elif status in TERMINAL:  # it has run, and only the rest of its run was cancelled
                ends[id_] = []

        return [
            sent
            for sent in messages
            if sent.sent_at
            and any(end < micros(sent.sent_at - _CLOCK_ERROR) for end in ends[sent.id])
        ]

    def release(self, network: str, calls: Sequence[Call]) -> None:
        """Let the next send with the key of one of these calls run, although its record remains."""
        if latest := self.held_by(network, calls):
            self.renew(network, latest, 0.0)

    def held_by(self, network: str, calls: Sequence[Call]) -> dict[CallId, CallId]:
        """Return those of these calls that have a key now, by the first ID of that key."""
        keyed = {call.id for call in calls if _may_have_key(call)}
        return self.holders(network, [call.id for call in calls], keyed)

    def holders(
        self, network: str, ids: Sequence[CallId], keyed: Set[CallId]
    ) -> dict[CallId, CallId]:
        """Do the same as `held_by`; `keyed` are the calls that may be the first of a key."""
        later = self._renewed(network, ids)
        present = self.present(network, sorted(keyed - {*later.values()}))
        # A key that leads to another call has been used again.
        return {first: last for first, last in present.items() if first == last} | later

    def first_ids(self, network: str, ids: Sequence[CallId]) -> dict[CallId, CallId]:
        """Reverse `present`."""
        renewed = self._renewed(network, ids)
        return {id_: id_ for id_ in ids} | {last: first for first, last in renewed.items()}

    @reading
    def _renewed(self, network: str, ids: Sequence[CallId]) -> dict[CallId, CallId]:
        """Return those of these calls that have used a key again, by the first ID of that key."""
        row = ReusedKeyRow
        by_first_id: dict[CallId, CallId] = {}
        for chunk in chunks(ids):
            where = row.network == network, row.call_id.in_(chunk)
            by_first_id.update(select(self.database, [row.first_id, row.call_id], *where))
        return by_first_id

    @idempotent_writing
    def renew(
        self, network: str, cancelled: Mapping[CallId, CallId], delay: float
    ) -> dict[CallId, CallId]:
        """Give keys their next calls.

        `cancelled` and the result have the IDs of calls by those of the first calls.
        """
        ids = {first: next_id(last) for first, last in cancelled.items()}
        self._point(network, ids, delay)
        return ids

    def hand_over(
        self, network: str, calls: Sequence[Call], new: Mapping[CallId, CallId]
    ) -> set[CallId]:
        """Give the keys of calls to the `new` calls that do their work; return those with one."""
        # Many IDs have the form of those of keys, such as the IDs of scheduled calls.
        holders = self.held_by(network, calls) | self._released_by(network, calls)
        entries = look_up(self.database, _HAS_INPUT, [(id_, network) for id_ in holders.values()])
        with_input = {id_ for (id_,) in entries}
        holders = {first: last for first, last in holders.items() if last in with_input}
        if not holders:
            return set()

        self._point(network, {first: new[last] for first, last in holders.items()}, 0.0)
        now = self.database.clock.now()
        for last in sorted(holders.values()):
            where = [TaskEntryRow.network == network, TaskEntryRow.id == _INPUT + last]
            update(self.database, TaskEntryRow, where, id=_INPUT + new[last], at=now)
        return {new[last] for last in holders.values()}

    def _released_by(self, network: str, calls: Sequence[Call]) -> dict[CallId, CallId]:
        """Do the same as `held_by` for keys that were freed, and that no send has used since."""
        former = {next_id(call.id): call.id for call in calls}
        released = self._renewed(network, list(former))
        used = self.used(network, list(released.values()))
        return {first: former[id_] for first, id_ in released.items() if id_ not in used}

    def _point(self, network: str, ids: Mapping[CallId, CallId], delay: float) -> None:
        """Let the first IDs of keys lead to these calls."""
        now = self.database.clock.now()
        due = micros(now + timedelta(seconds=delay))
        rows = [(network, first, id_, due) for first, id_ in sorted(ids.items())]
        columns = ("network", "first_id", "call_id", "at")
        insert_rows(self.database, "reused_key", columns, rows, _REPLACE)
        has_record = fn.EXISTS(CallRow.select(SQL("1")).where(CallRow.id == ReusedKeyRow.call_id))
        is_old = ReusedKeyRow.network == network, ReusedKeyRow.at < now - _KEPT
        delete(self.database, ReusedKeyRow, *is_old, ~has_record)

    @telemetry_writing
    def claim(self, network: str, inputs: Fingerprints, delay: float = 0.0) -> Fingerprints:
        """Record the inputs of a send whose keys are new; return the first inputs of the others."""
        first = self.note_inputs(network, inputs, delay)
        for chunk in chunks(sorted(_INPUT + id_ for id_ in first)):
            row = TaskEntryRow
            where = [row.network == network, row.id.in_(chunk), row.number == 0]
            update(self.database, row, where, number=1)
        return first

    @telemetry_writing
    def claim_unread(self, network: str, inputs: Fingerprints, delay: float = 0.0) -> Fingerprints:
        """Do the same as `claim` for an account that may not read inputs.

        The first inputs are masked, and serve only for a comparison with the given ones.
        """
        due = micros(self.database.clock.now() + timedelta(seconds=delay))
        texts = [given.text for given in inputs.values()]
        query = "SELECT * FROM flowctl_claim_keys(%s, %s, %s, %s)"
        rows = self.database.execute(query, (network, list(inputs), texts, due)).fetchall()
        return {id_: Fingerprint.read(text) for id_, text in rows}

    @telemetry_writing
    def note_inputs(self, network: str, inputs: Fingerprints, delay: float = 0.0) -> Fingerprints:
        """Do the same as `claim` for messages that were sent already."""
        rows = _entries(self.database, network, inputs, delay)
        new = upsert(self.database, "task_entry", _ENTRY, rows, "ON CONFLICT DO NOTHING")
        earlier = [id_ for id_ in inputs if _INPUT + id_ not in new]
        return _recorded_inputs(self.database, network, earlier)

    @reading
    def recorded_inputs(self, network: str, ids: Sequence[CallId]) -> Fingerprints:
        """Return the inputs of those of these calls that were sent before."""
        return _recorded_inputs(self.database, network, ids)

    @telemetry_writing
    def forget_inputs(self, network: str, ids: Iterable[str]) -> None:
        """Delete the recorded inputs of calls that have never run, and are sent again."""
        forget_inputs(self.database, network, ids)

    @telemetry_writing
    def forget_unread(self, network: str, ids: Iterable[str]) -> None:
        """Do the same as `forget_inputs` for an account that may not read inputs."""
        self.database.execute("SELECT flowctl_forget_keys(%s, %s)", (network, list(ids)))


def next_id(call_id: CallId) -> CallId:
    """Return the ID of the next call with the key of this one."""
    return CallId(derived_id("reused", call_id))


def _recorded_inputs(database: Database, network: str, ids: Sequence[CallId]) -> Fingerprints:
    row = TaskEntryRow
    recorded = Fingerprints()
    for chunk in chunks([_INPUT + id_ for id_ in ids]):
        where = row.network == network, row.id.in_(chunk)
        for entry_id, text in select(database, [row.id, row.body], *where):
            recorded[CallId(entry_id.removeprefix(_INPUT))] = Fingerprint.read(text)
    return recorded


def forget_inputs(database: Database, network: str, ids: Iterable[str]) -> None:
    """Delete the recorded inputs of calls in the present transaction."""
    if entries := [_INPUT + id_ for id_ in ids]:
        is_input = among(database, TaskEntryRow.id, entries)
        delete(database, TaskEntryRow, TaskEntryRow.network == network, is_input)


def is_input_in_use(now: datetime) -> Any:
    """Return the condition that an entry has the input of a call that is on record, or may wait."""
    entry_id = TaskEntryRow.id
    call_id = fn.SUBSTR(entry_id, len(_INPUT) + 1)
    is_recorded = fn.EXISTS(CallRow.select(SQL("1")).where(CallRow.id == call_id))
    may_wait = TaskEntryRow.at >= now - _KEPT  # a queued or held call has no record
    return (fn.SUBSTR(entry_id, 1, len(_INPUT)) == _INPUT) & (may_wait | is_recorded)


def _entries(database: Database, network: str, inputs: Fingerprints, delay: float) -> list[Row]:
    """Return rows that expire as if written at the due time; sorted, for the order of locks."""
    due = micros(database.clock.now() + timedelta(seconds=delay))
    return [(network, _INPUT + id_, "", "", inputs[id_].text, 0, due) for id_ in sorted(inputs)]


def _may_have_key(call: Call) -> bool:
    """Return whether the ID of a call has the form of those that are derived from keys."""
    if call.plug or call.replays or not is_id(call.id):
        return False
    return is_keyed_id(call.id, call.parent) if call.parent else UUID(call.id).version == 5


def find_delivered(database: Database, ids: Iterable[str]) -> set[str]:
    """Return those of these calls that are events, and that a wait has received.

    A decision outlasts a deleted record for a while, but a new send of that ID is a new event.
    """
    query = (
        "SELECT call_id FROM decision WHERE call_id = {0} AND verdict = 'delivered'"
        " AND (SELECT 1 FROM call WHERE id = decision.call_id) IS NOT NULL"
    )
    return {id_ for (id_,) in look_up(database, query, [(id_,) for id_ in ids])}
