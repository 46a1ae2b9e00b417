"""Parked messages: those that no worker receives until a user, or their task, brings them back.

A row has the name of a queue as users know it:

| queue | messages |
|---|---|
| `shop.price.total.dead` | dead letters |
| `shop.price.total.trash.1f0c55e2` | those of one purge |
| `shop.unroutable` | those whose plug was removed on their way |
| `shop.price.total` | those of a removed socket or plug |

A row is written in the transaction that records why it is parked, and leaves through the outbox.
Copies of a message, as a crash leaves them, share one row. Two sends with one ID have two rows.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from peewee import Tuple, fn

from flowctl.model.addresses import QueueName, is_dead
from flowctl.model.calls.messages import BROKER_REASONS, Message, Outgoing
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.calls.parked_rows import delete_letters, delete_returning, named, park
from flowctl.state.db.bulk_sql import Row, look_up
from flowctl.state.db.database import Repository, idempotent_writing, reading, writing
from flowctl.state.db.rows import count, delete, distinct_values, select
from flowctl.state.db.traffic_tables import ParkedMessageRow
lazy from flowctl.state.calls import outbox
lazy from flowctl.state.calls.calls import Calls
lazy from flowctl.state.calls.settlements import Repair, Settlements

PAGE = 500
"""Rows that are read or changed in one transaction."""

_ORDER = (ParkedMessageRow.place, ParkedMessageRow.message_id)
_COUNT = "SELECT queue, COUNT(*) FROM parked_message WHERE queue = {0} GROUP BY queue"
_OF_CALL = "SELECT place, message_id, queue, message FROM parked_message WHERE message_id = {0}"
_QUEUES_OF_CALL = "SELECT place, message_id, queue FROM parked_message WHERE message_id = {0}"
_OF_RUN = "SELECT place, message_id, queue FROM parked_message WHERE run_id = {0}"
_STARTED = "SELECT id FROM call WHERE id = {0} AND started_at IS NOT NULL"
_LAST_CHARACTER = "\U0010ffff"

_decode = ParkedMessageRow.message.python_value


class ParkedMessages(Repository):
    """Parked messages, by call and by queue. Only methods that return messages read payloads."""

    @idempotent_writing
    def add(self, messages: Sequence[Outgoing]) -> None:
        """Park messages at the end of their queues; one that is there keeps its place."""
        park(self.database, messages)

    @writing
    def together[T](self, work: Callable[[], T]) -> T:
        """Call `work` in one transaction; it may be called repeatedly."""
        return work()

    @reading
    def without_outdated(self, letters: Sequence[Message]) -> list[Message]:
        """Return the dead letters from a broker that a user may still retry.

        The others are copies that a crash has left, or their calls were repaired on their way.
        """
        ids = [letter.id for letter in letters]
        repairs = Settlements(self.database).of_calls(ids)
        ended = {row.call_id for row in repairs if row.kind is Repair.GIVEN_UP}
        ended |= {row.call_id for row in repairs if row.kind is Repair.RETRIED and row.has_new_call}

        started = [id_ for (id_,) in look_up(self.database, _STARTED, _looks(ids))]
        calls = Calls(self.database).find(started) if started else []
        returned = {(call.id, call.sent_at) for call in calls if call.has_returned}
        finished = {(call.id, call.sent_at) for call in calls if call.status is CallStatus.FINISHED}

        def is_outdated(letter: Message) -> bool:
            # Two sends of a Celery task ID can share a record; the letter of the other one stays.
            done = returned if letter.reason in BROKER_REASONS else finished
            return letter.id in ended or (letter.id, letter.sent_at) in done

        return [letter for letter in letters if not is_outdated(letter)]

    # By call

    @reading
    def find(self, ids: Iterable[str]) -> list[Outgoing]:
        """Return all parked messages of these calls with their queues, oldest first."""
        rows = sorted(look_up(self.database, _OF_CALL, _looks(ids)))
        return [Outgoing(queue=queue, message=_decode(stored)) for _, _, queue, stored in rows]

    def letters(self, ids: Iterable[str]) -> dict[CallId, Outgoing]:
        """Return the latest dead letter of each of these calls that has one, oldest first."""
        return {sent.message.id: sent for sent in self.find(ids) if is_dead(sent.queue)}

    @reading
    def queues_of(self, ids: Iterable[str]) -> list[tuple[CallId, QueueName]]:
        """Return the call and the queue of each parked message of these calls, oldest first."""
        rows = sorted(look_up(self.database, _QUEUES_OF_CALL, _looks(ids)))
        return [(id_, queue) for _, id_, queue in rows]

    def letter_queues(self, ids: Iterable[str]) -> dict[CallId, QueueName]:
        """Return the queue of the dead letter of each of these calls that has one."""
        return {id_: queue for id_, queue in self.queues_of(ids) if is_dead(queue)}

    @reading
    def letters_of_runs(self, run_ids: Iterable[str]) -> dict[CallId, QueueName]:
        """Return the calls of these runs that have a dead letter, with its queue."""
        rows = sorted(look_up(self.database, _OF_RUN, _looks(run_ids)))
        return {id_: queue for _, id_, queue in rows if is_dead(queue)}

    @writing
    def delete_letters(self, ids: Sequence[str]) -> set[CallId]:
        """Delete the dead letters of these calls, and return the calls that had one.

        Of two transactions that delete a letter, only one gets its ID.
        """
        return delete_letters(self.database, ids)

    @writing
    def send(self, messages: Sequence[Outgoing]) -> list[Outgoing]:
        """Write taken messages to the outbox as repeats, and return those to publish."""
        return outbox.put_again(self.database, [sent.as_repeat() for sent in messages])

    # By queue

    @reading
    def queues(self) -> list[QueueName]:
        """Return the sorted names of the queues that have rows."""
        return distinct_values(self.database, ParkedMessageRow.queue)

    @reading
    def counts(self, queues: Iterable[QueueName]) -> dict[QueueName, int]:
        """Return the number of rows of each of these queues that has any."""
        return dict(look_up(self.database, _COUNT, _looks(queues)))

    @reading
    def count_ahead(self, queue: QueueName, call_id: str) -> int:
        """Return the number of messages before that of a call."""
        row = ParkedMessageRow
        place = row.select(fn.MIN(row.place)).where(*named(self.database, queue, [call_id]))
        return count(self.database, row, row.queue == queue, row.place < place)

    @reading
    def ids(self, queue: QueueName, limit: int = 0) -> list[CallId]:
        """Return the calls of all messages of a queue, or of the first `limit`, oldest first."""
        row = ParkedMessageRow
        where = row.queue == queue
        rows = select(self.database, [row.message_id], where, order=_ORDER, limit=limit or None)
        return [id_ for (id_,) in rows]

    @reading
    def ids_beginning(self, queue: QueueName, prefix: str) -> list[CallId]:
        """Return the sorted calls in a queue whose IDs begin with a text."""
        row = ParkedMessageRow
        in_range = row.message_id >= prefix, row.message_id <= prefix + _LAST_CHARACTER
        rows = select(self.database, [row.message_id, row.queue], *in_range)
        return sorted({id_ for id_, name in rows if name == queue})

    def messages(self, queue: QueueName, limit: int, offset: int = 0) -> list[Message]:
        """Return messages of a queue, oldest first."""
        return [message for *_, message in self._page(queue, None, limit, offset)]

    def pages(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all messages of a queue in batches, oldest first."""
        last = None
        while page := self._page(queue, last, PAGE, 0):
            yield [message for *_, message in page]
            last = page[-1][:-1]

    @reading
    def _page(self, queue: QueueName, after: Row | None, limit: int, offset: int) -> list[Row]:
        where = [ParkedMessageRow.queue == queue]
        if after:
            where.append(Tuple(*_ORDER) > Tuple(*after))

        fields = (*_ORDER, ParkedMessageRow.message)
        return select(self.database, fields, *where, order=_ORDER, limit=limit, offset=offset)

    @writing
    def take(self, queue: QueueName, ids: Sequence[str]) -> list[Message]:
        """Delete the messages of up to `PAGE` calls from a queue, and return them, oldest first.

        Call this in the transaction that stores what becomes of them.
        """
        fields = (*_ORDER, ParkedMessageRow.message)
        rows = delete_returning(self.database, fields, *named(self.database, queue, ids))
        return [_decode(stored) for _, _, stored in sorted(rows)]

    def clear(self, queue: QueueName) -> int:
        """Delete all messages of a queue without ending their calls; return their number."""
        return sum(iter(partial(self._clear_page, queue), 0))

    @writing
    def _clear_page(self, queue: QueueName) -> int:
        ids = self.ids(queue, PAGE)
        return (
            delete(self.database, ParkedMessageRow, *named(self.database, queue, ids)) if ids else 0
        )


def _looks(keys: Iterable[str]) -> list[Row]:
    return [(key,) for key in set(keys)]
