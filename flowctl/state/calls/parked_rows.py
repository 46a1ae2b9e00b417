"""Writes and deletes the rows of parked messages (`parked.py`), in the present transaction."""

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Any

from flowctl.model.addresses import QueueName, is_dead
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId
from flowctl.state.db.bulk_sql import Row, chunks, insert_new, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import encode, micros
from flowctl.state.db.rows import among
from flowctl.state.db.traffic_tables import ParkedMessageRow

_COLUMNS = ("message_id", "queue", "digest", "place", "run_id", "message")
_QUEUES = "SELECT message_id, queue FROM parked_message WHERE message_id = {0}"
_LAST_PLACE = "SELECT place FROM parked_message WHERE queue = {0} ORDER BY place DESC LIMIT 1"


def park(database: Database, messages: Sequence[Outgoing]) -> None:
    """Write messages at the end of their queues."""
    queues = {sent.queue for sent in messages}
    last_places = look_up(database, _LAST_PLACE, [(queue,) for queue in queues])
    # The time orders the messages of different queues, and the last place hides a slow clock.
    first = max([micros(database.clock.now()), *(place for (place,) in last_places)]) + 1

    rows = [
        (message.id, sent.queue, _digest(message), place, message.run_id, encode(message))
        for place, sent in enumerate(messages, first)
        for message in (sent.message,)
    ]
    # Sorted, so that transactions lock the rows in the same order.
    insert_new(database, "parked_message", _COLUMNS, sorted(rows))


def delete_letters(database: Database, ids: Iterable[str]) -> set[CallId]:
    """Delete the dead letters of these calls, and return the calls that had one."""
    by_queue: dict[QueueName, list[CallId]] = {}
    for id_, queue in look_up(database, _QUEUES, [(id_,) for id_ in set(ids)]):
        if is_dead(queue):
            by_queue.setdefault(queue, []).append(id_)

    fields = [ParkedMessageRow.message_id]
    return {
        id_
        for queue, of_queue in sorted(by_queue.items())
        for chunk in chunks(sorted(of_queue))
        for (id_,) in delete_returning(database, fields, *named(database, queue, chunk))
    }


def named(database: Database, queue: QueueName, ids: Sequence[str]) -> list[Any]:
    """Return the conditions for the rows of these calls in a queue."""
    # The concatenation keeps the planner from reading the index of the whole queue.
    row = ParkedMessageRow
    return [among(database, row.message_id, ids), row.queue.concat("") == queue]


def delete_returning(database: Database, fields: Sequence[Any], *where: Any) -> list[Row]:
    """Delete rows, and return some of their columns as they are stored."""
    table: Any = ParkedMessageRow  # the types of peewee do not describe `delete` of a class
    query = table.delete().where(*where).returning(*fields)
    return list(database.execute(*database.write(query)).fetchall())


def _digest(message: Message) -> str:
    """Return what is the same in all copies of a message, and differs between sends of its ID."""
    sent_at = micros(message.sent_at) if message.sent_at else 0
    digest = blake2b(f"{message.attempt} {sent_at} {message.argument} ".encode(), digest_size=8)
    digest.update(message.body)
    return digest.hexdigest()
