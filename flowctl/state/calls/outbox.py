"""The outbox: messages that were committed and are not yet confirmed by the broker.

It also contains claims: long calls that were acknowledged and return through the outbox if their
worker dies.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta

from msgspec import structs
from peewee import SQL

from flowctl.model.calls.canvas import read_pointer
from flowctl.model.calls.commits import Claim, Known
from flowctl.model.calls.messages import Outgoing, Timer
from flowctl.model.ids import CallId
from flowctl.model.networks.naming import is_trash
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.calls.call_leases import leased
from flowctl.state.db.bulk_sql import delete_rows, insert_new
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, writing
from flowctl.state.db.drivers import Rows
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import delete, load, select, server_time, update
from flowctl.state.db.traffic_tables import IS_UNRUN, CallRow, ClaimRow, OutboxRow

_COLUMNS = ("message_id", "attempt", "owner", "queue", "created_at", "outgoing")
_MESSAGE = (OutboxRow.queue, OutboxRow.outgoing)
KEY = ("message_id", "attempt", "queue")
"""The key of a message, in the outbox and among the timers."""
_TIMER_COLUMNS = (*KEY, "due_at", "place", "in_trash", "run_id", "canvas", "message")
_TOLD = sorted(TERMINAL | {CallStatus.RETRYING, CallStatus.RUNNING})


class Outbox(Repository):
    """Unsent messages and claims."""

    @reading
    def finished(self, ids: Sequence[str]) -> dict[CallId, Known]:
        """Return the records of those calls that run, ended or will be retried."""
        fields = (CallRow.id, CallRow.status, CallRow.attempt)
        where = [CallRow.id.in_(list(ids)), CallRow.status.in_(_TOLD), SQL(f"NOT {IS_UNRUN}")]
        rows = select(self.database, fields, *where)
        done = {id_: (status, attempt) for id_, status, attempt in rows}
        unsent = self._unsent_of(list(done)) if done else {}
        return {
            CallId(id_): Known(
                status=CallStatus(status), attempt=attempt, outgoing=tuple(unsent.get(id_, ()))
            )
            for id_, (status, attempt) in done.items()
        }

    def _unsent_of(self, owners: Sequence[str]) -> dict[str, list[Outgoing]]:
        fields, order = (OutboxRow.owner, *_MESSAGE), (OutboxRow.created_at,)
        found: dict[str, list[Outgoing]] = {}
        for owner, queue, outgoing in select(
            self.database, fields, OutboxRow.owner.in_(owners), order=order
        ):
            found.setdefault(owner, []).append(_message(queue, outgoing))
        return found

    @reading
    def unsent_message(self, message_id: str) -> Outgoing | None:
        """Return the message with this ID if the broker has not confirmed it yet."""
        rows = select(self.database, _MESSAGE, OutboxRow.message_id == message_id, limit=1)
        return _message(*rows[0]) if rows else None

    @reading
    def unsent_owners(self, queues: Collection[str]) -> dict[str, str]:
        """Return the call that sends each unconfirmed message for these queues, by the ID of the message."""
        fields = (OutboxRow.message_id, OutboxRow.owner)
        rows = select(self.database, fields, OutboxRow.queue.in_(sorted(queues)))
        return {row[0]: row[1] for row in rows}

    @reading
    def unsent(
        self, older_than: datetime, limit: int, *, without: Collection[str] = ()
    ) -> list[Outgoing]:
        """Return messages committed before `older_than` and not confirmed since.

        Those for the queues `without` are omitted, and those that a worker still sends or runs: it has
        leased the call that sends them, or the call that they are.
        """
        where = [OutboxRow.created_at < older_than]
        where += [
            id_.not_in(leased(self.database)) for id_ in (OutboxRow.owner, OutboxRow.message_id)
        ]
        if without:
            where.append(OutboxRow.queue.not_in(sorted(without)))
        order = (OutboxRow.created_at,)
        rows = select(self.database, _MESSAGE, *where, order=order, limit=limit)
        return [_message(queue, outgoing) for queue, outgoing in rows]

    @idempotent_writing
    def sent(self, messages: Sequence[Outgoing]) -> None:
        """Delete messages that the broker has confirmed."""
        forget(self.database, messages)

    @idempotent_writing
    def claim(self, claims: Sequence[Claim]) -> None:
        """Claim long calls; an existing claim of the same call is replaced."""
        for claim in sorted(claims, key=lambda claim: claim.call_id):
            row = ClaimRow.insert(**structs.asdict(claim))
            taken = [ClaimRow.queue, ClaimRow.message, ClaimRow.worker, ClaimRow.expires_at]
            self.database.change(
                row.on_conflict(conflict_target=[ClaimRow.call_id], preserve=taken)
            )

    @idempotent_writing
    def renew_claims(self, worker: str, until: datetime) -> int:
        """Extend all claims of a worker."""
        return update(self.database, ClaimRow, [ClaimRow.worker == worker], expires_at=until)

    @idempotent_writing
    def orphan_claims(self, worker: str, now: datetime) -> int:
        """Mark all claims of a dead worker as expired and without owner."""
        mine = [ClaimRow.worker == worker]
        return update(self.database, ClaimRow, mine, worker="", expires_at=now)

    @reading
    def expired_claims(self, now: datetime, limit: int) -> list[Claim]:
        """Return claims that their workers did not renew."""
        is_over, order = ClaimRow.expires_at < now, (ClaimRow.expires_at,)
        return load(self.database, Claim, ClaimRow, is_over, order=order, limit=limit)

    @writing
    def reissue(self, claims: Sequence[Claim]) -> list[Outgoing]:
        """Convert expired claims to messages of the outbox, once each, and return those."""
        back = []
        for claim in claims:
            same = [ClaimRow.call_id == claim.call_id, ClaimRow.expires_at == claim.expires_at]
            if delete(self.database, ClaimRow, *same):
                message = structs.replace(
                    claim.message, attempt=claim.message.attempt + 1, again=True
                )
                back.append(Outgoing(queue=claim.queue, message=message))
        put(self.database, [(outgoing.message.id, outgoing) for outgoing in back])
        return back


def _message(queue: str, outgoing: Outgoing) -> Outgoing:
    """Return a message for the queue of its row: accounts can only add rows for queues of their networks."""
    return structs.replace(outgoing, queue=queue)


def put(database: Database, messages: Sequence[tuple[str, Outgoing]]) -> None:
    """Write messages with their owners; existing ones are unchanged. Those with a delay become timers."""
    if delayed := [outgoing for _, outgoing in messages if outgoing.delay]:
        put_timers(database, timers_of(delayed, server_time(database)))
        messages = [(owner, outgoing) for owner, outgoing in messages if not outgoing.delay]
    insert_new(database, "outbox", *posted(database, messages))


def timers_of(messages: Sequence[Outgoing], since: datetime) -> list[Timer]:
    """Return the timers of messages whose delays count from a moment."""
    return [
        Timer(outgoing.queue, outgoing.message, since + timedelta(seconds=outgoing.delay), place)
        for place, outgoing in enumerate(messages)
    ]


def put_timers(database: Database, timers: Sequence[Timer]) -> None:
    """Write timers; existing ones are unchanged."""
    insert_new(database, "timer", _TIMER_COLUMNS, [_timer_row(timer) for timer in timers])


def _timer_row(timer: Timer) -> tuple[object, ...]:
    message = timer.message
    pointer = read_pointer(message.canvas) if message.canvas else None
    return (
        message.id, message.attempt, timer.queue, micros(timer.due_at), timer.place,
        int(is_trash(timer.queue)), message.run_id, pointer.canvas if pointer else "", encode(message),
    )  # fmt: skip


def forget(database: Database, messages: Sequence[Outgoing]) -> None:
    """Delete messages; a retry and a dead letter differ from the message of their call."""
    delete_rows(database, "outbox", *keys(messages))


def posted(database: Database, messages: Sequence[tuple[str, Outgoing]]) -> Rows:
    """Return the rows of messages with their owners."""
    now = micros(database.clock.now())
    rows = [
        (sent.message.id, sent.message.attempt, owner, sent.queue, now, encode(sent))
        for owner, sent in messages
    ]
    return Rows(_COLUMNS, rows)


def keys(messages: Sequence[Outgoing]) -> Rows:
    """Return the keys of messages in the outbox."""
    return Rows(
        KEY, [(message.message.id, message.message.attempt, message.queue) for message in messages]
    )
