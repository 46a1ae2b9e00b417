"""Timers: messages that wait in the database until they are due, for a delay or a retry.

They are written by `outbox.put`, in the transaction of whatever causes them. A timer fires by
moving to the outbox in one transaction, so any number of processes may fire timers, and each fires
once.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime
from typing import Any

from msgspec import structs
from peewee import SQL, Tuple, fn

from flowctl.model.addresses import QueueName, is_trash, prefix_end, queue_prefix
from flowctl.model.calls.messages import Message, Outgoing, SendOptions, Timer
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.state.calls.dropped import CancelledNames, cancelled_names
from flowctl.state.calls.outbox import KEY, forget, keys, put, put_due, put_timers
from flowctl.state.db.bulk_sql import chunks, delete_rows, look_up
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import delete, distinct_values, select, server_time, update
from flowctl.state.db.traffic_tables import TimerRow

_FIELDS = (TimerRow.queue, TimerRow.message, TimerRow.due_at, TimerRow.place)
_ORDER = (TimerRow.due_at, TimerRow.place)
_IS_ACTIVE = TimerRow.in_trash == 0
_CHUNK = 5_000
"""Timers that are moved or deleted in one transaction, so that others do not wait long."""


class Timers(Repository):
    """Delayed messages, by the queue that they are for."""

    @writing
    def add(self, messages: Sequence[Outgoing]) -> None:
        """Store messages with a delay; one that is stored already keeps its due time."""
        put(self.database, [(outgoing.message.id, outgoing) for outgoing in messages])

    @writing
    def adopt(self, messages: Sequence[Outgoing]) -> None:
        """Replace delayed messages that an earlier release left in the outbox by timers."""
        forget(self.database, messages)
        self.add(messages)

    @reading
    def seconds_left(
        self, queues: Collection[QueueName] | None = None, *, without: Collection[QueueName] = ()
    ) -> float | None:
        """Return the seconds until the next timer of these queues, or of all; None without any."""
        if queues is None:
            where = _selection(None, without)
            rows = select(self.database, [TimerRow.due_at], *where, order=_ORDER, limit=1)
            times = [due_at for (due_at,) in rows]
        else:
            # By queue, which reads one entry of an index however many timers there are.
            first = "SELECT due_at FROM timer WHERE queue = {0} ORDER BY due_at LIMIT 1"
            names = [(name,) for name in queues if name not in without]
            times = [moment(due_at) for (due_at,) in look_up(self.database, first, names)]
        return (min(times) - server_time(self.database)).total_seconds() if times else None

    @writing
    def fire(
        self,
        limit: int,
        queues: Collection[QueueName] | None = None,
        *,
        without: Collection[QueueName] = (),
    ) -> list[Timer]:
        """Move the first due timers of these queues, or of all, to the outbox, and return them."""
        where = [*_selection(queues, without), TimerRow.due_at <= server_time(self.database)]
        rows = select(self.database, _FIELDS, *where, order=_ORDER, limit=limit, locked=True)
        timers = [Timer(*row) for row in rows]
        delete_rows(self.database, "timer", *keys([timer.outgoing for timer in timers]))
        return put_due(self.database, timers)

    @writing
    def record_sent(self, sent: Sequence[Timer], refused: Sequence[Timer]) -> None:
        """Delete fired timers from the outbox; those that the broker `refused` are due again."""
        forget(self.database, [timer.outgoing for timer in (*sent, *refused)])
        put_timers(self.database, refused)

    @writing
    def expedite(self, cancelled: Iterable[str]) -> int:
        """Make the timers of cancelled calls, runs and canvases due now; return their number.

        The keys are those of the table `dropped`.
        """
        now = server_time(self.database)
        count = 0

        for names in cancelled_names(cancelled):
            prefix = queue_prefix(names.network)
            where = [TimerRow.due_at > now]
            if names.network:
                where += [TimerRow.queue > prefix, TimerRow.queue < prefix_end(prefix)]

            for column, values in (
                (TimerRow.message_id, names.calls),
                (TimerRow.run_id, names.runs),
                (TimerRow.canvas, names.canvases),
            ):
                for chunk in chunks(values):
                    count += self._expedite([column.in_(chunk), *where], names, now)

        if count:
            self.database.announce_due()
        return count

    def _expedite(self, where: Sequence[Any], names: CancelledNames, now: datetime) -> int:
        """Make those of these timers due whose messages are dropped."""
        count = 0
        ids = [id_ for (id_,) in select(self.database, [TimerRow.message_id], *where)]
        for some in chunks(ids):
            rows = select(self.database, [TimerRow.message], TimerRow.message_id.in_(some))
            dropped = TimerRow.message_id.in_([sent.id for (sent,) in rows if names.cover(sent)])
            count += update(self.database, TimerRow, [dropped, *where], due_at=now)
        return count

    @reading
    def queues(self) -> list[QueueName]:
        """Return the sorted names of the queues that have timers."""
        return distinct_values(self.database, TimerRow.queue)

    @reading
    def counts(self, queues: Iterable[QueueName]) -> dict[QueueName, int]:
        """Return the number of timers of each of these queues that has any."""
        by_queue: dict[QueueName, int] = {}
        for chunk in chunks(sorted(set(queues))):
            query = TimerRow.select(TimerRow.queue, fn.COUNT(SQL("*")))
            query = query.where(TimerRow.queue.in_(chunk)).group_by(TimerRow.queue)
            by_queue |= dict(self.database.rows(query))
        return by_queue

    @reading
    def due_times(self, ids: Iterable[str]) -> dict[str, datetime]:
        """Return the due times of those of these calls that have a timer outside of the trash."""
        # The sum keeps the planner from using the index of all timers outside of the trash.
        query = "SELECT message_id, due_at FROM timer WHERE message_id = {0} AND in_trash + 0 = 0"
        rows = look_up(self.database, query, [(id_,) for id_ in ids])
        return {id_: moment(due_at) for id_, due_at in rows}

    @reading
    def find_delayed(self, queue: QueueName, ids: Iterable[str]) -> set[str]:
        """Return those of these calls that have a timer for a queue."""
        query = "SELECT message_id FROM timer WHERE message_id = {0} AND queue = {1}"
        return {id_ for (id_,) in look_up(self.database, query, [(id_, queue) for id_ in ids])}

    def messages(self, queue: QueueName, limit: int, offset: int = 0) -> list[Message]:
        """Return the messages that wait for a queue, with `delayed_until`, by their due times."""
        return [_as_message(timer) for timer in self._page(queue, None, limit, offset)]

    def pages(self, queue: QueueName, size: int) -> Iterator[list[Message]]:
        """Yield all messages of `messages`, some at once."""
        last = None
        while page := self._page(queue, last, size, 0):
            yield [_as_message(timer) for timer in page]
            last = page[-1]

    @reading
    def _page(self, queue: QueueName, after: Timer | None, limit: int, offset: int) -> list[Timer]:
        order = (*_ORDER, TimerRow.message_id)
        where = [TimerRow.queue == queue]
        if after:
            where.append(Tuple(*order) > Tuple(micros(after.due_at), after.place, after.message.id))
        rows = select(self.database, _FIELDS, *where, order=order, limit=limit, offset=offset)
        return [Timer(*row) for row in rows]

    @reading
    def find(self, message_id: str, *, with_payload: bool = True) -> Timer | None:
        """Return the timer of a call, if possible one that is not in the trash.

        Without its payload, the message has only its IDs and its attempt, and an empty content
        type.
        """
        fields = (TimerRow.queue, TimerRow.due_at, TimerRow.attempt, TimerRow.run_id)
        payload = (TimerRow.message,) if with_payload else ()
        where = TimerRow.message_id == message_id
        order = (TimerRow.in_trash,)
        rows = select(self.database, (*fields, *payload), where, order=order, limit=1)
        for queue, due_at, attempt, run_id, *whole in rows:
            bare = Message.first(CallId(message_id), Value(b"", ""), SendOptions(run_id=run_id))
            bare = structs.replace(bare, attempt=attempt)
            return Timer(queue, whole[0] if whole else bare, due_at)
        return None

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move timers (all, the first `limit`, or those named) to another queue; return how many.

        They keep their due times, but do not fire while they are in the trash.
        """
        return self._change_all(source, target, ids, limit) if source != target else 0

    def remove(self, queue: QueueName, ids: Sequence[str] | None = None) -> int:
        """Delete the timers of a queue, or those named; return their number."""
        return self._change_all(queue, None, ids, 0)

    def _change_all(
        self, source: QueueName, target: QueueName | None, ids: Sequence[str] | None, limit: int
    ) -> int:
        if not self.counts([source]):  # needs no privilege to change timers
            return 0
        count = 0
        for named in [None] if ids is None else chunks(ids):
            while size := min(_CHUNK, limit - count) if limit else _CHUNK:
                changed = self._change(source, target, named, size)
                count += changed
                if changed < size:
                    break
        return count

    @writing
    def _change(
        self, source: QueueName, target: QueueName | None, ids: Sequence[str] | None, limit: int
    ) -> int:
        """Move the first timers of a queue to `target`, or delete them."""
        fields = (TimerRow.message_id, TimerRow.attempt)
        in_source = TimerRow.queue == source
        where = [in_source]
        if ids is not None:
            where.append(TimerRow.message_id.in_(list(ids)))
        rows = select(self.database, fields, *where, order=_ORDER, limit=limit, locked=True)

        chosen = [in_source, TimerRow.message_id.in_([message_id for message_id, _ in rows])]
        if rows and target is None:
            delete(self.database, TimerRow, *chosen)
        elif rows and target:
            # A key that was sent again makes the same message.
            delete_rows(self.database, "timer", KEY, [(*row, target) for row in rows])
            update(
                self.database,
                TimerRow,
                chosen,
                queue=target,
                in_trash=int(is_trash(target)),
            )
            self.database.announce_due()

        return len(rows)


def _selection(queues: Collection[QueueName] | None, without: Collection[QueueName]) -> list[Any]:
    """Return the conditions for the timers that may fire."""
    if queues is not None:
        return [TimerRow.queue.in_(sorted(set(queues) - set(without)))]
    if without:
        return [_IS_ACTIVE, TimerRow.queue.not_in(sorted(without))]
    return [_IS_ACTIVE]


def _as_message(timer: Timer) -> Message:
    return structs.replace(timer.message, delayed_until=timer.due_at)
