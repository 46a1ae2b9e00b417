"""Held calls: messages that wait in the database for their partition, their turn or a decision.

A row stays while its call runs (`RUNNING`), and for a moment after its outcome (`ENDED`), until the next call of
its partition has got the place. Such rows are not held calls, and nothing here returns them. Every writer locks
the held calls of the network first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any

from msgspec import structs
from peewee import SQL, fn

from flowctl.model.calls.canvas import read_pointer
from flowctl.model.calls.held_calls import HeldCall, HeldCount, HeldQuery, HoldReason
from flowctl.model.calls.messages import Message, Outgoing, SendOptions, rank_of
from flowctl.model.calls.values import Value
from flowctl.state.calls.joins import lock_places
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import Row, chunks, insert_new
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, writing
from flowctl.state.db.fields import encode, micros, moment
from flowctl.state.db.rows import delete, select, update, within
from flowctl.state.db.tables import columns
from flowctl.state.db.traffic_tables import HeldCallRow

RUNNING, ENDED = "running", "ended"
"""Values of the column `reason` beside those of `HoldReason`."""
IS_OPEN = SQL("reason <> 'ended'")
"""As text, like all conditions of partial indexes: SQLite uses none for a parameter."""
_IS_HELD = SQL("reason <> 'ended' AND reason <> 'running'")
_HAS_PLACE = HeldCallRow.reason.in_([HoldReason.FAIR, HoldReason.RETRY])
_PLAIN = tuple(name for name in HeldCall.__struct_fields__ if name != "message")
_COLUMNS = (*_PLAIN, "call_id", "attempt", "run_id", "canvas", "priority", "turn", "message")


class HeldCalls(Repository):
    """Held calls. `socket` is always `network.processor.socket`."""

    @idempotent_writing
    def hold(self, calls: Sequence[HeldCall]) -> None:
        """Store calls; one that is held already is unchanged."""
        lock_held(self.database, {call.socket for call in calls})
        insert_held(self.database, [(call, 0) for call in calls])

    @reading
    def calls(
        self, query: HeldQuery, *, limit: int = 1000, offset: int = 0, with_payload: bool = True
    ) -> list[HeldCall]:
        """Return held calls, oldest first.

        Without its payload, a call has no partitions, and its message only its IDs, its attempt and an empty
        content type.
        """
        found = HeldCallRow.select(*_fields(with_payload=with_payload)).where(*_selection(query))
        found = found.order_by(HeldCallRow.seq).limit(limit).offset(offset)
        return list(map(_held_call, self.database.rows(found)))

    @reading
    def counts(
        self, query: HeldQuery, *, by_partition: bool = False, limit: int = 1000
    ) -> list[HeldCount]:
        """Return the numbers of held calls by socket and reason, and perhaps by partition, largest first."""
        row, number = HeldCallRow, fn.COUNT(SQL("*"))
        keys = [row.socket, row.reason, *([row.partition] if by_partition else [])]
        found = row.select(number, fn.MIN(row.since).coerce(False), *keys)
        found = found.where(*_selection(query)).group_by(*keys)
        return [
            HeldCount(
                socket=place, reason=HoldReason(reason), partition="".join(partition),
                count=count, oldest_at=moment(oldest),
            )
            for count, oldest, place, reason, *partition in self.database.rows(
                found.order_by(number.desc(), *keys).limit(limit)
            )
        ]  # fmt: skip

    @writing
    def remove(self, ids: Collection[str], *, with_payload: bool = True) -> list[HeldCall]:
        """Delete held calls, and return those that were still held; the calls behind them continue.

        Of two transactions that remove a call, only one gets it.
        """
        return remove_held(self.database, ids, with_payload=with_payload)

    @writing
    def release(self, ids: Collection[str]) -> list[Outgoing]:
        """Move held calls to the outbox, for the queues that they came from; return the messages to publish."""
        return release_held(self.database, ids)


def _selection(query: HeldQuery) -> list[Any]:
    row, network = HeldCallRow, query.network
    where = [_IS_HELD]
    where += within(row, socket=query.socket, queue=query.queue, reason=query.reason or "")
    where += [row.socket > f"{network}.", row.socket < f"{network}/"] if network else []
    where += [] if query.partition is None else [row.partition == query.partition]
    where += [] if query.ids is None else [row.call_id.in_(sorted(query.ids))]
    where += [row.due_at <= query.due_before] if query.due_before else []
    if query.run_id:
        later = (row.run_id == query.run_id) & SQL("run_id <> call_id")
        where.append(later | (row.call_id == query.run_id) & IS_OPEN)
    return where


def _fields(*, with_payload: bool) -> list[Any]:
    """Return the columns for `_held_call`. Partitions are values from payloads."""
    row = HeldCallRow
    if with_payload:
        return [*columns(row, _PLAIN), row.message]
    plain = [SQL("''") if name.endswith("partition") else getattr(row, name) for name in _PLAIN]
    return [*plain, row.call_id, row.run_id, row.attempt]


def _held_call(row: Row) -> HeldCall:
    values, (message, *bare) = dict(zip(_PLAIN, row, strict=False)), row[len(_PLAIN) :]
    if bare:
        message = Message.first(message, Value(b"", ""), SendOptions(run_id=bare[0]))
        message = structs.replace(message, attempt=bare[1])
    return HeldCall(message=message, **values | {"reason": HoldReason(values["reason"])})


def lock_held(database: Database, sockets: Iterable[str]) -> None:
    """Lock the held calls of the networks of these sockets until the transaction ends."""
    lock_places(database, {("held", socket.partition(".")[0]) for socket in sockets})


def insert_held(database: Database, calls: Sequence[tuple[HeldCall, int]]) -> None:
    """Write calls with their turns, in this order; those that have a row are skipped."""
    insert_new(database, "held_call", _COLUMNS, [_row(call, turn) for call, turn in calls])


def _row(call: HeldCall, turn: int) -> Row:
    message = call.message
    pointer = read_pointer(message.canvas) if message.canvas else None
    return (
        call.socket, call.queue, str(call.reason), micros(call.since), call.partition,
        call.due_at and micros(call.due_at), call.limit_name, call.limit_partition,
        call.fair_partition, message.id, message.attempt, message.run_id,
        pointer.canvas if pointer else "", rank_of(message.priority), turn, encode(message),
    )  # fmt: skip


def remove_held(
    database: Database, ids: Collection[str], *, with_payload: bool = True
) -> list[HeldCall]:
    """Delete held calls in the present transaction, and return them; see `HeldCalls.remove`."""
    row, removed = HeldCallRow, []
    parts = [(row.call_id.in_(some), _IS_HELD) for some in chunks(sorted(ids))]
    lock_held(
        database, {name for where in parts for (name,) in select(database, [row.socket], *where)}
    )
    for where in parts:
        removed += database.rows(
            row.select(*_fields(with_payload=with_payload), row.seq).where(*where)
        )
        update(database, row, [*where, _HAS_PLACE], reason=ENDED, due_at=0, message=None)
        delete(database, row, *where)
    return [_held_call(found[:-1]) for found in sorted(removed, key=lambda found: found[-1])]


def release_held(database: Database, ids: Collection[str]) -> list[Outgoing]:
    """Move held calls to the outbox in the present transaction; see `HeldCalls.release`."""
    back = [Outgoing(queue=call.queue, message=call.message) for call in remove_held(database, ids)]
    put(database, [(outgoing.message.id, outgoing) for outgoing in back])
    return back
