"""Reads held calls, values in joins and timers as one view, and takes held calls out for users.

Totals read only indexes. Partitions are counted in the table, so of very many calls only a sample
is read.

Conditions such as `run_id <> call_id` repeat those of partial indexes, and `reason || ''` keeps the
planner from using an index.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from peewee import SQL, fn

from flowctl.model.addresses import NO_QUEUE, QueueName, network_of
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HoldReason
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.waits import DELAY, JOIN, WaitGroup
from flowctl.model.ids import CallId
from flowctl.state.calls.dropped import cancelled_names
from flowctl.state.calls.held_calls import release_held
from flowctl.state.calls.kept_places import failed_keepers
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.fields import moment
from flowctl.state.db.rows import cached_sql, select
from flowctl.state.db.traffic_tables import WAITS_UNSTARTED, CallRow, HeldCallRow, SlotRow

_MOST_COUNTED = 200_000
"""Calls of a socket whose partitions are counted exactly."""
_STEPS = (11, 23, 47, 97, 499, 4999)
"""A sample has every n-th call; primes, so that partitions which take turns are all in it."""
_IS_HELD = "reason <> 'ended' AND reason <> 'running'"
_HELD = (
    "SELECT socket, reason, COUNT(*), MIN(seq) FROM held_call"
    f" WHERE socket = {{0}} AND {_IS_HELD} GROUP BY socket, reason"
)
_SINCE = "SELECT seq, since FROM held_call WHERE seq = {0}"
_DUE = (
    "SELECT socket, reason, due_at FROM held_call"
    " WHERE socket = {0} AND due_at IS NOT NULL AND reason || '' = {1} ORDER BY due_at LIMIT 1"
)
_HAS_DUE_TIME = (*UNTIL_DECIDED, HoldReason.DEBOUNCE, HoldReason.RETRY)
_VALUES = "SELECT socket, COUNT(*) FROM slot WHERE socket = {0} GROUP BY socket"
_UNUSED_VALUES = (
    "SELECT socket, COUNT(*) FROM slot WHERE socket = {0} AND"
    f" (SELECT {WAITS_UNSTARTED} FROM call WHERE id = call_id) GROUP BY socket"
)
_TIMERS = (
    "SELECT queue, attempt > 1, COUNT(*), MIN(due_at) FROM timer WHERE queue = {0} GROUP BY 1, 2"
)
_CANCELLED = [
    f"SELECT call_id, socket FROM held_call WHERE {where} AND {_IS_HELD}"
    for where in (
        "call_id = {0}",
        "run_id = {0} AND run_id <> call_id",
        "canvas = {0} AND canvas <> ''",
    )
]


class Total(NamedTuple):
    """The number of calls that wait for one reason."""

    place: QueueName
    """The queue of timers; else `network.processor.socket`."""
    reason: str
    calls: int
    oldest_at: datetime | None = None
    due_at: datetime | None = None


class Waits(Repository):
    """All that waits in the database. Sockets are `network.processor.socket`."""

    @reading
    def totals(
        self,
        sockets: Iterable[QueueName],
        queues: Iterable[QueueName],
        latest: Iterable[QueueName] = (),
    ) -> list[Total]:
        """Count what waits at sockets and for queues; joins of `latest` also keep used values."""
        database = self.database
        looks = {(socket,) for socket in sockets}
        kept = {(socket,) for socket in latest}

        values = look_up(database, _VALUES, sorted(looks - kept))
        values += look_up(database, _UNUSED_VALUES, sorted(kept))
        timers = look_up(database, _TIMERS, [(queue,) for queue in queues])

        return [
            *_held_totals(database, sorted(looks)),
            *(Total(socket, JOIN, count) for socket, count in values),
            *(
                Total(
                    queue, HoldReason.RETRY.value if is_retry else DELAY, count, None, moment(due)
                )
                for queue, is_retry, count, due in timers
            ),
        ]

    @reading
    def partitions(
        self, socket: QueueName, reason: str, total: int, limit: int
    ) -> tuple[list[WaitGroup], bool]:
        """Return the partitions with most of the `total` calls, and whether counts are estimates.

        Raises:
            StateDenied: payloads are hidden.
        """
        row = HeldCallRow
        number = fn.COUNT(SQL("*"))
        step = 1
        where: list[Any] = [row.socket == socket, row.reason == reason]
        if total > _MOST_COUNTED:
            step = next((n for n in _STEPS if total / n < _MOST_COUNTED / 4), _STEPS[-1])
            where.append(SQL(f"seq / {step} * {step} = seq"))
        since = fn.MIN(row.since).coerce(False)
        query = row.select(row.partition, number, since).where(*where).group_by(row.partition)
        rows = self.database.rows(query.order_by(number.desc(), since).limit(limit))
        return [WaitGroup(name, count * step, moment(at)) for name, count, at in rows], step > 1

    @reading
    def failed_compositions(self, socket: QueueName, limit_name: str) -> dict[str, CallId]:
        """Return those whose places the calls of a socket await, by partition; longest wait first.

        Raises:
            StateDenied: payloads are hidden.
        """
        return failed_keepers(self.database, socket, limit_name)

    @reading
    def held_ids(self, queue: QueueName, limit: int = 0, offset: int = 0) -> list[str]:
        """Return the held calls that came from a queue, or the first `limit`, oldest first."""
        row = HeldCallRow
        where = [row.queue == queue, SQL(_IS_HELD)]

        def build() -> Any:
            first = row.select(row.seq).where(*where)
            # The sum keeps the planner from reading all rows in their order.
            if limit:
                first = first.order_by(row.seq + SQL("0")).limit(limit).offset(offset)
            return row.select(row.call_id).where(row.seq.in_(first)).order_by(row.seq)

        parts = [*where, limit, offset] if limit else where
        statement = cached_sql(self.database, ("held IDs",), parts, build)
        rows = self.database.execute(*statement).fetchall()
        return [call_id for (call_id,) in rows]

    @reading
    def oldest_joins(self, socket: QueueName, limit: int) -> list[str]:
        """Return the keys of the oldest values that wait at a socket."""
        status = CallRow.select(CallRow.status).where(CallRow.id == SlotRow.call_id)
        where = SlotRow.socket == socket, fn.EXISTS(status.where(SQL(WAITS_UNSTARTED)))
        rows = select(self.database, [SlotRow.key], *where, order=[SlotRow.seq], limit=limit)
        return list(dict.fromkeys(key for (key,) in rows))

    @reading
    def joins_of(self, calls: Sequence[str]) -> list[tuple[str, QueueName, str]]:
        """Return the call, socket and key of those of these calls whose values are in a join."""
        query = "SELECT call_id, socket, key FROM slot WHERE call_id = {0}"
        return list(look_up(self.database, query, [(call,) for call in calls]))

    @reading
    def queue_of(self, call_id: str) -> QueueName:
        """Return the queue of a call that is held, or was taken by a worker; empty for others."""
        query = "SELECT queue FROM held_call WHERE call_id = {0} AND reason <> 'ended'"
        return next((queue for (queue,) in look_up(self.database, query, [(call_id,)])), NO_QUEUE)

    @reading
    def holds_calls(self) -> bool:
        """Return whether any call is held, or was taken from the held calls."""
        return bool(select(self.database, [HeldCallRow.seq], limit=1))

    @reading
    def cancelled(self, keys: Iterable[str]) -> list[str]:
        """Return the held calls of cancelled calls, runs and canvases (see `Timers.expedite`)."""
        held: dict[str, None] = {}
        for names in cancelled_names(keys):
            groups = (names.calls + names.runs, names.runs, names.canvases)
            for query, group in zip(_CANCELLED, groups, strict=True):
                rows = look_up(self.database, query, [(name,) for name in group])
                ids = [id_ for id_, socket in rows if names.network in ("", network_of(socket))]
                held |= {sent.id: None for sent in self._messages(ids) if names.cover(sent)}
        return list(held)

    def _messages(self, ids: Sequence[str]) -> Iterator[Message]:
        for some in chunks(ids):
            where = [HeldCallRow.call_id.in_(some), SQL(_IS_HELD)]
            for (message,) in select(self.database, [HeldCallRow.message], *where):
                yield message

    @writing
    def take_out(self, ids: Sequence[str], target: QueueName | None = NO_QUEUE) -> list[Outgoing]:
        """Move held calls to the outbox, or delete them; see `release_held`."""
        return release_held(self.database, ids, target)


def _held_totals(database: Database, sockets: Sequence[tuple[QueueName]]) -> Iterator[Total]:
    rows = look_up(database, _HELD, sockets)
    since = {row[0]: row[1] for row in look_up(database, _SINCE, [(row[-1],) for row in rows])}
    timed = [(socket, reason) for socket, reason, *_ in rows if reason in _HAS_DUE_TIME]
    due = {(socket, reason): moment(at) for socket, reason, at in look_up(database, _DUE, timed)}
    for socket, reason, count, first in rows:
        oldest = moment(since[first]) if first in since else None
        yield Total(socket, reason, count, oldest, due.get((socket, reason)))
