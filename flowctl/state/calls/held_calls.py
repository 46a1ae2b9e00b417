"""Held calls: messages that wait in the database for their partition, their turn or a decision.

A row stays while its call runs (`RUNNING`), and for a moment after its outcome (`ENDED`), until the
next call of its partition has got the place. Such rows are not held calls, and nothing here returns
them; nor are the places of compositions (`kept_places.py`). Every writer locks the held calls of
the network first.

`partitions.py` shows the stages of a row, which are its `reason`. A `due_at` of 0 makes the next
`Partitions.take` handle the row, and `next_start` is the time at which the rate of its partition
allows another start.
"""

from collections.abc import Collection, Container, Iterable, Sequence
from typing import Any

from msgspec import structs
from peewee import SQL, fn

from flowctl.model.addresses import NO_QUEUE, QueueName, network_of, prefix_end, queue_prefix
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HeldCall, HeldCount, HeldQuery, HoldReason
from flowctl.model.calls.messages import Message, Outgoing, SendOptions, rank_of
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.state.calls.call_owners import leased_ids
from flowctl.state.calls.outbox import is_confirmed, put, put_back
from flowctl.state.db.advisory_locks import lock_held_calls
from flowctl.state.db.bulk_sql import Row, chunks, insert_new, look_up
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.fields import encode, micros, moment
from flowctl.state.db.rows import count, delete, select, update, within
from flowctl.state.db.tables import SocketRow, columns
from flowctl.state.db.traffic_tables import CallRow, DecisionRow, HeldCallRow
from flowctl.state.networks.canvas_deletion import IS_KEPT
from flowctl.state.networks.removal import detach_held_calls

RUNNING, ENDED = "running", "ended"
"""Values of the column `reason` beside those of `HoldReason`."""
IS_OPEN = SQL("reason <> 'ended'")
"""As text, like all conditions of partial indexes: SQLite uses none for a parameter."""
_IS_HELD = SQL("reason <> 'ended' AND reason <> 'running'")
_HAS_SUCCESSORS = SQL("(reason IN ('fair', 'retry') OR reason = 'limit' AND due_at = 0)")
"""It has a place, or was passed over: the calls behind it depend on its row."""
_PLAIN = tuple(name for name in HeldCall.__struct_fields__ if name != "message")
_COLUMNS = (*_PLAIN, "call_id", "attempt", "run_id", "canvas", "priority", "turn", "message")
_DEPTH = (
    "SELECT {0}, COUNT(*), COUNT(CASE reason WHEN 'running' THEN 1 END) FROM held_call"
    " WHERE queue = {0} AND reason <> 'ended'"
)
IS_LAST = (
    "(SELECT seq FROM held_call AS next WHERE next.reason = 'limit'"
    " AND next.limit_name = held_call.limit_name "
    "AND next.limit_partition = held_call.limit_partition"
    " ORDER BY next.socket, next.priority, next.seq LIMIT 1) IS NULL"
)
"""The condition that no call waits in the partition.

The order and the limit make Postgres read one entry of the index, whatever its statistics are.
"""
_STALE = (
    "SELECT seq FROM held_call WHERE socket = {0} AND reason IN ('running', 'ended')"
    f" AND (reason = 'running' OR next_start <= {{1}} AND {IS_LAST})"
    f" AND NOT ({IS_KEPT}) LIMIT 1"
)
_SHARES_LIMIT = SQL("reason <> 'ended' AND limit_name <> '' AND limit_name <> socket")
_BY_INDEX = "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off"
"""The table changes a thousandfold in size within seconds, so its statistics are mostly wrong."""
_MOST_RELEASED = 2000
_MOST_WRITTEN = 16 * 1024 * 1024
"""Bytes of messages in one statement."""


class _ShortMessage(Message, frozen=True, omit_defaults=True):
    """Its JSON has a third of the size, and Postgres copies it at each change of the row."""


class HeldCalls(Repository):
    """Held calls. `socket` is always `network.processor.socket`."""

    @reading
    def calls(
        self, query: HeldQuery, *, limit: int = 1000, offset: int = 0, with_payload: bool = True
    ) -> list[HeldCall]:
        """Return held calls, oldest first.

        Without its payload, a call has no partitions, and its message only its IDs, its attempt and
        an empty content type.
        """
        fields = _fields(with_payload=with_payload)
        order = [HeldCallRow.seq]
        rows = select(
            self.database, fields, *_selection(query), order=order, limit=limit, offset=offset
        )
        return list(map(_held_call, rows))

    @reading
    def counts(
        self, query: HeldQuery, *, by_partition: bool = False, limit: int = 1000
    ) -> list[HeldCount]:
        """Count held calls by socket and reason, and perhaps by partition; largest first."""
        row = HeldCallRow
        number = fn.COUNT(SQL("*"))
        keys = [row.socket, row.reason]
        if by_partition:
            keys.append(row.partition)

        groups = row.select(number, fn.MIN(row.since).coerce(False), *keys)
        groups = groups.where(*_selection(query)).group_by(*keys)

        return [
            HeldCount(
                socket=socket_queue,
                reason=HoldReason(reason),
                partition="".join(partition),
                count=calls,
                oldest_at=moment(oldest),
            )
            for calls, oldest, socket_queue, reason, *partition in self.database.rows(
                groups.order_by(number.desc(), *keys).limit(limit)
            )
        ]

    @reading
    def depths(self, queues: Iterable[QueueName]) -> dict[QueueName, tuple[int, int]]:
        """Return the numbers of held calls and of taken ones, for each queue that has any."""
        rows = look_up(self.database, _DEPTH, [(queue,) for queue in set(queues)])
        return {queue: (total - taken, taken) for queue, total, taken in rows if total}

    @reading
    def missing_sockets(self) -> list[QueueName]:
        """Return the sockets that have rows, but were removed or renamed."""
        row = HeldCallRow
        names = [NO_QUEUE]
        while following := select(
            self.database, [row.socket], row.socket > names[-1], order=[row.socket], limit=1
        ):
            names.append(following[0][0])
        return [
            name
            for name in names[1:]
            if not count(self.database, SocketRow, SocketRow.queue == name)
        ]

    @writing
    def detach_from_plugs(self, queues: Sequence[QueueName]) -> None:
        """Let the calls from these queues belong to their sockets, if only plugs were removed."""
        detach_held_calls(self.database, queues)

    def tidy_missing(self, socket: QueueName, *, is_renamed: bool) -> int:
        """Free what the rows of a missing socket occupy; return how many calls are requeued.

        The calls of a removed socket stay held, so that they keep their order if it returns, unless
        they have places in a limit that other sockets share. Then a partition leaves when the
        backoff of its retry has ended.
        """
        must_leave = is_renamed or self._shares_limit(socket)
        if must_leave or self._has_stale_rows(socket):
            return self._tidy(socket, must_leave, keeps_backoff=not is_renamed)
        return 0

    @reading
    def _shares_limit(self, socket: QueueName) -> bool:
        of_socket = HeldCallRow.socket == socket
        return bool(select(self.database, [HeldCallRow.seq], of_socket, _SHARES_LIMIT, limit=1))

    @reading
    def _has_stale_rows(self, socket: QueueName) -> bool:
        """Return whether a call is taken, or the last row of a partition is no longer needed."""
        now = micros(self.database.clock.now())
        return bool(look_up(self.database, _STALE, [(socket, now)]))

    @writing
    def _tidy(self, socket: QueueName, must_leave: bool, *, keeps_backoff: bool) -> int:
        database = self.database
        row = HeldCallRow
        now = micros(database.clock.now())
        lock_held(database, [socket])

        of_socket = row.socket == socket
        is_lost = row.lease.not_in(leased_ids(database))
        update(database, row, [of_socket, row.reason == RUNNING, is_lost], reason=HoldReason.FAIR)

        released = []
        if must_leave:
            leaving = [of_socket, _IS_HELD, is_confirmed(row.call_id)]
            if keeps_backoff:
                is_early = of_socket, row.reason == HoldReason.RETRY, row.due_at > now
                waiting = row.select(row.limit_partition).where(*is_early)
                leaving.append(row.limit_partition.not_in(waiting))
            first = select(database, [row.call_id], *leaving, order=[row.seq], limit=_MOST_RELEASED)
            released = release_held(database, [id_ for (id_,) in first])

        # The others pass their places to the calls of sockets that share the limit, or remember a
        # rate.
        is_spent = row.reason == ENDED, row.next_start <= now, SQL(f"NOT ({IS_KEPT})")
        delete(database, row, of_socket, *is_spent, SQL(IS_LAST))
        return len(released)


def _selection(query: HeldQuery) -> list[Any]:
    row = HeldCallRow
    network = query.network
    where: list[Any] = [_IS_HELD]
    where += within(row, socket=query.socket, queue=query.queue, reason=query.reason or "")
    if network:
        prefix = queue_prefix(network)
        where += [row.socket > prefix, row.socket < prefix_end(prefix)]

    if query.partition is not None:
        where.append(row.partition == query.partition)
    if query.ids is not None:
        where.append(row.call_id.in_(sorted(query.ids)))
    if query.due_before:
        where.append(row.due_at <= query.due_before)

    if query.is_undecided:
        decision = DecisionRow.select(SQL("1")).where(DecisionRow.call_id == row.call_id)
        where.append(~fn.EXISTS(decision))
    if query.reason in UNTIL_DECIDED:  # nobody can decide at a removed socket
        where.append(row.socket.in_(SocketRow.select(SocketRow.queue)))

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
    values = dict(zip(_PLAIN, row, strict=False))
    (message, *bare) = row[len(_PLAIN) :]
    if bare:
        message = Message.first(message, Value(b"", ""), SendOptions(run_id=bare[0]))
        message = structs.replace(message, attempt=bare[1])

    values["reason"] = HoldReason(values["reason"])
    return HeldCall(message=message, **values)


def lock_held(database: Database, sockets: Iterable[QueueName]) -> None:
    """Lock the held calls of the networks of these sockets until the transaction ends."""
    lock_held_calls(database, map(network_of, sockets))
    if database.driver.lock:
        database.execute(_BY_INDEX)


def insert_held(database: Database, calls: Sequence[tuple[HeldCall, int]]) -> None:
    """Write calls with their turns, in this order; those that have a row are skipped."""
    for chunk in chunks_by_size([_row(call, turn) for call, turn in calls], -1):
        insert_new(database, "held_call", _COLUMNS, chunk)


def chunks_by_size(rows: Sequence[Row], payload: int) -> list[Sequence[Row]]:
    """Return rows in chunks that fit into one statement; `payload` indexes their long column."""
    largest = max((len(row[payload]) for row in rows), default=0) or 1
    return chunks(rows, max(1, _MOST_WRITTEN // largest))


def _row(call: HeldCall, turn: int) -> Row:
    message = call.message
    pointer = read_pointer(message.canvas) if message.canvas else None
    return (
        call.socket, call.queue, str(call.reason), micros(call.since), call.partition,
        call.due_at and micros(call.due_at), call.limit_name, call.limit_partition,
        call.fair_partition, call.limit_by, message.id, message.attempt, message.run_id,
        pointer.canvas if pointer else "", rank_of(message.priority), turn,
        encode(_ShortMessage(**structs.asdict(message))),
    )  # fmt: skip


def _remove(database: Database, ids: Collection[str]) -> list[HeldCall]:
    """Delete held calls, and return those that were still held; the calls behind them continue."""
    row = HeldCallRow
    removed = []
    parts = [(row.call_id.in_(chunk), _IS_HELD) for chunk in chunks(sorted(ids))]
    lock_held(
        database, {name for where in parts for (name,) in select(database, [row.socket], *where)}
    )
    for where in parts:
        removed += database.rows(row.select(*_fields(with_payload=True), row.seq).where(*where))
        update(database, row, [*where, _HAS_SUCCESSORS], reason=ENDED, due_at=0, message=None)
        delete(database, row, *where)
    return [
        _held_call(columns_and_seq[:-1])
        for columns_and_seq in sorted(removed, key=lambda columns_and_seq: columns_and_seq[-1])
    ]


def release_held(
    database: Database,
    ids: Collection[str],
    target: QueueName | None = NO_QUEUE,
    *,
    is_decided: bool = False,
    in_time: Container[str] = (),
) -> list[Outgoing]:
    """Move held calls to the outbox, for a queue or for their own ones; return their messages.

    With the target None they are deleted. Of two transactions that release a call, only one gets
    it. `is_decided` means that they are calls of approvals, whose workers are to carry out the
    decision. Those `in_time` were decided before they expired, and no longer expire. The result
    lacks the messages that `put_back` has delayed.
    """
    calls = _remove(database, ids)
    back = []
    for call in calls:
        message = call.message
        if message.id in in_time:
            message = structs.replace(message, expires=None)
        back.append(Outgoing(queue=target or call.queue, message=message))

    if is_decided:
        back = [outgoing.as_repeat() for outgoing in back]
    else:
        _withdraw_approvals(database, calls)

    if target == NO_QUEUE:
        return put_back(database, back)
    if target is not None:
        put(database, [(outgoing.message.id, outgoing) for outgoing in back])
    return back


def _withdraw_approvals(database: Database, calls: Sequence[HeldCall]) -> None:
    """Record that removed calls no longer await a decision; they now end like any queued call."""
    for chunk in chunks([call.message.id for call in calls if call.reason in UNTIL_DECIDED]):
        update(database, CallRow, [CallRow.id.in_(chunk), is_waiting()], status=CallStatus.QUEUED)


def is_waiting() -> Any:
    """Return the condition that a call waits, in a form that avoids the index of waiting calls."""
    return CallRow.status.concat("") == CallStatus.WAITING.value


def seq_in(database: Database, values: Iterable[int]) -> str:
    """Return the condition that a row is one of these."""
    numbers = ", ".join(map(int.__repr__, values))
    # Postgres would parse and estimate each number of a list, and may then prefer another index.
    array = f"seq = ANY ((SELECT '{{{numbers}}}'::bigint[])::bigint[])"
    return array if database.driver.shared else f"seq IN ({numbers})"
