"""The starts of calls with `at_most_once`; each is stored before its function begins.

The row of a call has the last attempt that has started, and lasts as long as the record. It is
apart from that record, which a purge or an expiry may replace. Only the retry of a user clears it.

After a recovery, the starts since the backup are unknown. So `recovered_at` marks each run that may
have advanced, in the row of its first call, and the schedules of each network in a further row.
A call that follows from these counts as started, until a user retries it.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from flowctl.model.addresses import QueueName, is_dead, is_trash, network_of
from flowctl.model.calls.call_events import RECOVERY
from flowctl.model.calls.messages import Message
from flowctl.model.ids import CallId
from flowctl.state.db.bulk_sql import chunks, insert_rows, look_up
from flowctl.state.db.canvas_tables import CanvasNodeRow, CanvasRow
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import select, update
from flowctl.state.db.tables import SocketRow
from flowctl.state.db.traffic_tables import (
    CallOwnerRow,
    CallStartRow,
    HeldCallRow,
    OutboxRow,
    SlotRow,
    TimerRow,
)

_SCHEDULES = "schedules/"
"""Begins the key of a row that marks the schedules of a network. A renaming leaves the key."""
_AFTER_SCHEDULES = "schedules0"
_FEW = 50
"""Messages that are read at once; each may have megabytes."""
_COLUMNS = ("call_id", "network", "attempt", "token", "at")
_STARTED = "SELECT call_id FROM call_start WHERE call_id = {0} AND attempt >= {1}"
_IF_LATER = (
    "ON CONFLICT (call_id) DO UPDATE SET attempt = excluded.attempt, token = excluded.token,"
    " at = excluded.at WHERE call_start.attempt < excluded.attempt"
)
_MARK = (
    "ON CONFLICT (call_id) DO UPDATE SET network = excluded.network, at = excluded.at,"
    " recovered_at = excluded.recovered_at"
)


class _Row(NamedTuple):
    """A row without its key."""

    attempt: int
    token: str
    at: datetime
    recovered_at: datetime | None


class CallStarts(Repository):
    """Which attempts have started. `token` identifies one start, so its write can be repeated."""

    def earlier(self, network: str, messages: Sequence[Message]) -> dict[CallId, str]:
        """Return the tokens of those of these attempts that have started, or may have."""
        rows = self._rows({key for message in messages for key in (message.id, message.run_id)})
        is_scheduled = any(message.due for message in messages)
        of_schedules = self._recovery_of_schedules(network) if is_scheduled else None
        tokens = {}
        recovered = []
        for message in messages:
            row = rows.get(message.id)
            if row and row.attempt >= message.attempt:
                tokens[message.id] = row.token
            elif _follows_from_backup(message, rows, of_schedules):
                recovered.append((message, RECOVERY))
        if recovered:  # so that a retry has a row to clear
            tokens |= self.record(network, recovered)
        return tokens

    @idempotent_writing
    def record(self, network: str, starts: Sequence[tuple[Message, str]]) -> dict[CallId, str]:
        """Store starts with their tokens, and return the tokens on record: the first start wins."""
        now = micros(self.database.clock.now())
        for message, token in sorted(starts, key=lambda start: start[0].id):
            row = (message.id, network, message.attempt, token, now)
            insert_rows(self.database, "call_start", _COLUMNS, [row], _IF_LATER)
        rows = self._rows(message.id for message, _ in starts)
        return {CallId(call_id): row.token for call_id, row in rows.items()}

    @idempotent_writing
    def withdraw(self, starts: Sequence[tuple[Message, str]]) -> None:
        """Undo the starts with these tokens, whose functions have not begun."""
        for message, token in starts:
            is_own = [CallStartRow.call_id == message.id, CallStartRow.token == token]
            update(self.database, CallStartRow, is_own, attempt=message.attempt - 1, token="")

    @reading
    def _recovery_of_schedules(self, network: str) -> datetime | None:
        row = CallStartRow
        marks = row.call_id > _SCHEDULES, row.call_id < _AFTER_SCHEDULES, row.network == network
        return max(
            (at for (at,) in select(self.database, [row.recovered_at], *marks)), default=None
        )

    @reading
    def _rows(self, keys: Iterable[str]) -> dict[str, _Row]:
        fields = [CallStartRow.call_id, *(getattr(CallStartRow, name) for name in _Row._fields)]
        return {
            key: _Row(*values)
            for chunk in chunks(sorted(keys))
            for key, *values in select(self.database, fields, CallStartRow.call_id.in_(chunk))
        }


def _follows_from_backup(
    message: Message, rows: Mapping[str, _Row], of_schedules: datetime | None
) -> bool:
    """Return whether a call may have run before a recovery, and no user has retried it since."""
    recoveries = []
    if (run := rows.get(message.run_id)) and run.recovered_at:
        recoveries.append(run.recovered_at)
    if message.due and of_schedules:
        due = datetime.fromisoformat(message.due).timestamp()
        if due <= of_schedules.timestamp():
            recoveries.append(of_schedules)
    if not recoveries:
        return False
    own = rows.get(message.id)
    retried_at = message.sent_at if message.replays else None
    return not any(at and at > max(recoveries) for at in (retried_at, own and own.at))


def started_calls(database: Database, attempts: Sequence[tuple[CallId, int]]) -> set[CallId]:
    """Return the calls with `at_most_once` that have started these attempts."""
    return {call_id for (call_id,) in look_up(database, _STARTED, attempts)}


def extend_start(database: Database, lost: Message) -> None:
    """Let the start of an attempt that has lost its worker also count for the next attempt."""
    is_lost = [CallStartRow.call_id == lost.id, CallStartRow.attempt == lost.attempt]
    update(database, CallStartRow, is_lost, attempt=lost.attempt + 1)


def clear_starts(database: Database, ids: Sequence[str]) -> None:
    """Let these calls start again, in the transaction of their retry."""
    named = [CallStartRow.call_id.in_(list(ids))]
    update(database, CallStartRow, named, attempt=0, token="", at=database.clock.now())


def mark_recovered(database: Database) -> None:
    """Mark the work that a restored database will repeat, if any socket has `at_most_once`."""
    sockets = select(database, [SocketRow.queue, SocketRow.spec])
    networks = {network_of(queue) for queue, spec in sockets if spec.at_most_once}
    if not networks:
        return

    now = database.clock.now()
    marks = {_SCHEDULES + network: network for network in networks}
    for run_id, queue in _waiting_runs(database, now):
        if not (is_dead(queue) or is_trash(queue)):
            marks[run_id] = network_of(queue)
    for queue, spec in sockets:
        if spec.join.timeout:
            sent_before = now - timedelta(seconds=spec.join.timeout)
            marks |= dict.fromkeys(_runs_in_join(database, queue, sent_before), network_of(queue))
    marks.update(_runs_after_deadline(database, now))

    rows = [(key, network, 0, "", micros(now), micros(now)) for key, network in marks.items()]
    insert_rows(database, "call_start", (*_COLUMNS, "recovered_at"), rows, _MARK)


def _waiting_runs(database: Database, now: datetime) -> Iterable[tuple[str, QueueName]]:
    """Yield the run and the queue of each message that may have been delivered until now."""
    yield from select(database, [TimerRow.run_id, TimerRow.queue], TimerRow.due_at <= now)
    yield from select(database, [HeldCallRow.run_id, HeldCallRow.queue])
    outbox_ids = [id_ for (id_,) in select(database, [OutboxRow.message_id])]
    for chunk in chunks(outbox_ids, _FEW):
        for (outgoing,) in select(database, [OutboxRow.outgoing], OutboxRow.message_id.in_(chunk)):
            yield outgoing.message.run_id, outgoing.queue
    for call_id, queue in select(database, [CallOwnerRow.call_id, CallOwnerRow.queue]):
        [(message,)] = select(database, [CallOwnerRow.message], CallOwnerRow.call_id == call_id)
        yield message.run_id, queue


def _runs_in_join(database: Database, socket: QueueName, sent_before: datetime) -> Iterable[str]:
    """Yield the runs of the values that wait in the joins of a socket since before a time."""
    in_socket = SlotRow.socket == socket
    for chunk in chunks([id_ for (id_,) in select(database, [SlotRow.call_id], in_socket)], _FEW):
        for (message,) in select(database, [SlotRow.message], SlotRow.call_id.in_(chunk)):
            if message.sent_at is None or message.sent_at <= sent_before:
                yield message.run_id


def _runs_after_deadline(database: Database, now: datetime) -> Iterable[tuple[str, str]]:
    """Yield the run and the network of each composition in which a deadline has passed."""
    late = select(database, [CanvasNodeRow.canvas], CanvasNodeRow.due_at <= now)
    for chunk in chunks(sorted({id_ for (id_,) in late}), _FEW):
        for (canvas,) in select(database, [CanvasRow.canvas], CanvasRow.id.in_(chunk)):
            yield canvas.run_id, canvas.network
