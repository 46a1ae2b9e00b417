"""The outbox: messages that were committed and are not yet confirmed by the broker.

A message is written in the transaction that causes it, then published, and then deleted (`forget`).
The scheduler publishes what a crashed process has left, with the flag `again`, so that the receiver
checks for duplicates.

The `owner` of a message is the call that sends it, or the socket of a schedule; a message that only
returns to a queue is its own owner. Its `publisher` is the worker process that is to publish it, or
empty.
"""

import threading
from collections.abc import Collection, Container, Sequence
from datetime import datetime, timedelta
from typing import Any

from msgspec import structs
from peewee import SQL, fn

from flowctl.model.addresses import QueueName, is_parked, is_trash
from flowctl.model.calls.commits import Claim, Finished
from flowctl.model.calls.messages import Outgoing, Timer
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId
from flowctl.state.db.bulk_sql import Row, delete_rows, insert_new, look_up
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, writing
from flowctl.state.db.drivers import Rows
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import cached_sql, select, server_time, write_events
from flowctl.state.db.traffic_tables import CallOwnerRow, OutboxRow
lazy from flowctl.state.calls import call_owners, call_starts, parked_rows, run_rows, sent_calls

_COLUMNS = ("message_id", "attempt", "owner", "queue", "created_at", "outgoing")
_MESSAGE = (OutboxRow.queue, OutboxRow.outgoing)
_PARENT = "SELECT id, parent FROM call WHERE id = {0}"
_KEYS_OF_MESSAGE = "SELECT message_id, attempt, queue FROM outbox WHERE message_id = {0}"
_TIMES_OF_MESSAGE = (
    "SELECT message_id, attempt, queue, created_at FROM outbox WHERE message_id = {0}"
)
_PAGE = 500
_SENDER_LAG = 1.0
"""Seconds within which a worker usually deletes the messages that it has published."""
KEY = ("message_id", "attempt", "queue")
"""The key of a message, in the outbox and among the timers."""
_TIMER_COLUMNS = (*KEY, "due_at", "place", "in_trash", "run_id", "canvas", "message")


class _Deletion(threading.local):
    """The last deletion of a thread: its messages, and the time of its first try."""

    messages: Sequence[Outgoing] = ()
    tried_at = 0


_last_deletion = _Deletion()


class Outbox(Repository):
    """Unsent messages."""

    def set_publisher(self, process: str) -> None:
        """Mark the messages that are written from now on as those of a worker process."""
        self.database.publisher = process

    @reading
    def unsent_message(self, message_id: str) -> Outgoing | None:
        """Return the message with this ID if the broker has not confirmed it yet."""
        rows = select(self.database, _MESSAGE, OutboxRow.message_id == message_id, limit=1)
        return _message(*rows[0]) if rows else None

    @reading
    def unsent_owners(self, queues: Collection[QueueName]) -> dict[str, str]:
        """Return the call that sends each unconfirmed message for these queues, by message ID."""
        fields = (OutboxRow.message_id, OutboxRow.owner)
        rows = select(self.database, fields, OutboxRow.queue.in_(sorted(queues)))
        return {row[0]: row[1] for row in rows}

    @reading
    def queues(self) -> list[QueueName]:
        """Return the queues that have unconfirmed messages."""
        return [
            name for (name,) in self.database.rows(OutboxRow.select(OutboxRow.queue).distinct())
        ]

    @reading
    def first_unsent(self, queue: QueueName) -> list[Outgoing]:
        """Return some of the unconfirmed messages for a queue, oldest first."""
        where = OutboxRow.queue == queue
        rows = select(self.database, _MESSAGE, where, order=(OutboxRow.created_at,), limit=_PAGE)
        return [_message(*row) for row in rows]

    @reading
    def busy_queues(self, queues: Collection[QueueName]) -> set[QueueName]:
        """Return those of these queues with a message that is unconfirmed, or claimed by a call."""
        busy: set[QueueName] = set()
        for column in (OutboxRow.queue, CallOwnerRow.queue):
            query = column.model.select(column).distinct()
            busy |= {queue for (queue,) in self.database.rows(query)}
        return busy.intersection(queues)

    @reading
    def list_unsent(
        self, older_than: datetime, limit: int, *, without: Collection[str] = ()
    ) -> list[Outgoing]:
        """Return messages committed before `older_than` and not confirmed since.

        Those for the queues `without` are omitted, and those that a worker still sends or runs: it
        has leased the call that sends them, or the call that they are.
        """
        is_leased = call_owners.is_leased(self.database)
        where = [OutboxRow.created_at < older_than]
        if without:
            where.append(OutboxRow.queue.not_in(sorted(without)))

        def build() -> Any:
            leased = CallOwnerRow.select(CallOwnerRow.call_id).where(is_leased)
            is_free = (id_.not_in(leased) for id_ in (OutboxRow.owner, OutboxRow.message_id))
            query = OutboxRow.select(*_MESSAGE).where(*where, *is_free)
            return query.order_by(OutboxRow.created_at).limit(limit)

        parts = [*where, is_leased, is_leased, limit]
        rows = self.database.execute(*cached_sql(self.database, ("unsent",), parts, build))
        decode = OutboxRow.outgoing.python_value
        return [_message(queue, decode(outgoing)) for queue, outgoing in rows.fetchall()]

    @idempotent_writing
    def add_sent(self, sender: Finished) -> list[Outgoing]:
        """Record what a running call has sent, and return the messages that are new."""
        parents = {call.id: call.parent for call in sender.sent}
        # Repeats of keys are recognised by `record_sent_calls`.
        plain = [(sent.message.id,) for sent in sender.outgoing if not sent.message.keyed]
        recorded = look_up(self.database, _PARENT, plain)
        known = {id_ for id_, parent in recorded if parent == parents[id_]}

        new = structs.replace(
            sender,
            sent=tuple(call for call in sender.sent if call.id not in known),
            outgoing=tuple(sent for sent in sender.outgoing if sent.message.id not in known),
        )

        sent_calls.record_sent_calls(self.database, [new])
        if new.events:
            write_events(self.database, new.events)

        messages = [(sender.call.id, outgoing) for outgoing in new.outgoing]
        put(self.database, messages, recorded={call.id for call in new.sent})
        return list(new.outgoing)

    @idempotent_writing
    def mark_sent(self, messages: Sequence[Outgoing]) -> None:
        """Delete messages that the broker has confirmed."""
        forget(self.database, messages)

    @writing
    def reissue(self, claims: Sequence[Claim]) -> list[Outgoing]:
        """Convert expired claims to messages of the outbox, once each, and return those."""
        back = []
        for claim in claims:
            is_unchanged = CallOwnerRow.expires_at == claim.expires_at
            if call_owners.end_claims(
                self.database, CallOwnerRow.call_id == claim.call_id, is_unchanged
            ):
                # The next attempt uses no retry, and `at_most_once` must refuse it.
                lost = claim.message
                message = structs.replace(lost, attempt=lost.attempt + 1, polls=lost.polls + 1)
                call_starts.extend_start(self.database, lost)
                back.append(Outgoing(queue=claim.queue, message=message).as_repeat())

        put(self.database, [(outgoing.message.id, outgoing) for outgoing in back])
        return back


def load_unsent(database: Database, owners: Sequence[str]) -> dict[CallId, list[Outgoing]]:
    """Return the unconfirmed messages that these calls send, oldest first."""
    unsent: dict[CallId, list[Outgoing]] = {}
    if owners:
        fields = (OutboxRow.owner, *_MESSAGE)
        order = (OutboxRow.created_at,)
        rows = select(database, fields, OutboxRow.owner.in_(owners), order=order)
        for owner, queue, outgoing in rows:
            unsent.setdefault(owner, []).append(_message(queue, outgoing))
    return unsent


def _message(queue: QueueName, outgoing: Outgoing) -> Outgoing:
    """Return a message for the queue of its row: accounts add rows only for their networks."""
    return structs.replace(outgoing, queue=queue)


def put(
    database: Database, messages: Sequence[tuple[str, Outgoing]], *, recorded: Container[str] = ()
) -> None:
    """Write messages with their owners, leaving existing ones; delayed ones become timers.

    Dead letters and messages for the trash are parked.

    New calls become open work of their runs, except those that this transaction has `recorded`.
    Only that row shows that a call cleans up, so such a call gets one in any case.
    """
    if to_park := [sent for _, sent in messages if is_parked(sent.queue)]:
        parked_rows.park(database, to_park)
        messages = [(owner, sent) for owner, sent in messages if not is_parked(sent.queue)]

    new_calls = (
        sent
        for owner, sent in messages
        if sent.message.id != owner
        if sent.message.id not in recorded or sent.message.cleans_up
    )
    run_rows.open_calls(database, new_calls)
    if delayed := [outgoing for _, outgoing in messages if outgoing.delay]:
        put_timers(database, timers_of(delayed, server_time(database)))
        messages = [(owner, outgoing) for owner, outgoing in messages if not outgoing.delay]
    insert_new(database, "outbox", *outbox_rows(database, messages))


def put_back(database: Database, messages: Sequence[Outgoing]) -> list[Outgoing]:
    """Write messages that return to the queues they came from; return those to publish now.

    One whose first row is still here becomes a timer. Its sender is about to delete that row, also
    if the queue refuses the message this time.
    """
    unconfirmed = _unconfirmed_keys(database, messages)
    back = [
        structs.replace(sent, delay=_SENDER_LAG) if _key(sent) in unconfirmed else sent
        for sent in messages
    ]
    put(database, [(sent.message.id, sent) for sent in back])
    return [sent for sent in back if sent.is_for_broker]


def put_again(database: Database, messages: Sequence[Outgoing]) -> list[Outgoing]:
    """Do as `put_back` for messages that were parked, and count them in their runs again."""
    run_rows.open_calls(database, messages)
    return put_back(database, messages)


def put_due(database: Database, timers: Sequence[Timer]) -> list[Timer]:
    """Write the messages of deleted timers, as `put_back` does; return those to publish now."""
    unconfirmed = _unconfirmed_keys(database, [timer.outgoing for timer in timers])
    if early := [timer for timer in timers if _key(timer.outgoing) in unconfirmed]:
        due_at = server_time(database) + timedelta(seconds=_SENDER_LAG)
        put_timers(database, [structs.replace(timer, due_at=due_at) for timer in early])
    due = [timer for timer in timers if _key(timer.outgoing) not in unconfirmed]
    put(database, [(timer.message.id, timer.outgoing) for timer in due])
    return due


def _unconfirmed_keys(database: Database, messages: Sequence[Outgoing]) -> set[Row]:
    ids = [(sent.message.id,) for sent in messages]
    return set(look_up(database, _KEYS_OF_MESSAGE, ids))


def timers_of(messages: Sequence[Outgoing], since: datetime) -> list[Timer]:
    """Return the timers of messages whose delays count from a moment."""
    return [
        Timer(outgoing.queue, outgoing.message, since + timedelta(seconds=outgoing.delay), index)
        for index, outgoing in enumerate(messages)
    ]


def put_timers(database: Database, timers: Sequence[Timer]) -> None:
    """Write timers; existing ones are unchanged."""
    insert_new(database, "timer", _TIMER_COLUMNS, [_timer_row(timer) for timer in timers])
    if timers:
        database.announce_due()


def _timer_row(timer: Timer) -> tuple[object, ...]:
    message = timer.message
    pointer = read_pointer(message.canvas) if message.canvas else None
    return (
        message.id,
        message.attempt,
        timer.queue,
        micros(timer.due_at),
        timer.place,
        int(is_trash(timer.queue)),
        message.run_id,
        pointer.canvas if pointer else "",
        encode(message),
    )


def is_confirmed(message_id: Any) -> Any:
    """Return the condition that the sender of a message has deleted it from the outbox.

    Only then may the message be put there again: the row would be the same, and the sender would
    delete it.
    """
    return ~fn.EXISTS(OutboxRow.select(SQL("1")).where(OutboxRow.message_id == message_id))


def forget(database: Database, messages: Sequence[Outgoing]) -> None:
    """Delete messages; a retry differs from the message of their call.

    If the answer is lost, the same objects are deleted again. Meanwhile a message may have returned
    to the outbox, as after a decision, and that row must stay.
    """
    if not messages:
        return

    earlier = _last_deletion.messages
    if earlier and any(sent is earlier[0] for sent in messages):
        returned = _written_since(database, earlier, _last_deletion.tried_at)
        messages = [sent for sent in messages if _key(sent) not in returned]
    else:
        _last_deletion.messages = tuple(messages)
        _last_deletion.tried_at = micros(database.clock.now())

    delete_rows(database, "outbox", *keys(messages))


def _written_since(database: Database, messages: Sequence[Outgoing], since: int) -> set[Row]:
    """Return the keys of those messages whose rows are newer than a time."""
    rows = look_up(database, _TIMES_OF_MESSAGE, [(sent.message.id,) for sent in messages])
    return {tuple(key) for *key, created_at in rows if created_at > since}


def outbox_rows(database: Database, messages: Sequence[tuple[str, Outgoing]]) -> Rows:
    """Return the rows of messages with their owners."""
    now = micros(database.clock.now())
    rows = []
    for owner, sent in messages:
        # Workers leave repeats to the scheduler.
        publisher = "" if sent.message.again else database.publisher
        stored = encode(structs.replace(sent, publisher=publisher))
        rows.append((sent.message.id, sent.message.attempt, owner, sent.queue, now, stored))
    return Rows(_COLUMNS, rows)


def keys(messages: Sequence[Outgoing]) -> Rows:
    """Return the keys of messages in the outbox."""
    return Rows(KEY, list(map(_key, messages)))


def _key(sent: Outgoing) -> tuple[str, int, str]:
    return sent.message.id, sent.message.attempt, sent.queue
