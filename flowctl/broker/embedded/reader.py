"""Read-only operations of the embedded broker: depths, names, waiting messages."""

import sqlite3
from collections.abc import Callable, Iterable

import msgspec

from flowctl.broker.base import Depth, Envelope, QueuePosition
from flowctl.broker.embedded.file import DELAYED, READY, FileUser, inode, show, translate_errors
from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing

Place = tuple[int, int]
"""Where a message is in its queue."""
EXPORTED = 50
"""Messages that are exported at once: each may have 16 MB."""
_SAMPLED_BODY = 16_384
"""Bytes up to which a sample has the body of a message."""


class Reader(FileUser):
    """One connection for short reads from all threads; it never keeps a transaction open."""

    def run[T](self, read: Callable[[sqlite3.Connection], T]) -> T:
        """Call `read` with a connection to the present file and return its result."""
        with self.at_work, translate_errors(self._path):
            if inode(self._path) != self._inode:
                self.disconnect()
            return read(self._connect())

    def close(self) -> None:
        """Close the connection."""
        with self.at_work:
            self.disconnect()


def read_depth(
    connection: sqlite3.Connection, queues: Iterable[QueueName]
) -> dict[QueueName, Depth]:
    """Return the depths of these queues."""
    names = msgspec.json.encode(list(queues)).decode()
    rows = connection.execute(
        "SELECT name, ready, unacked, delayed,"
        " (SELECT count(*) FROM consumer WHERE queue = queue.id)"
        " FROM queue WHERE name IN (SELECT value FROM json_each(?))",
        (names,),
    )
    return {
        name: Depth(ready=ready, unacked=unacked, delayed=delayed, consumers=consumers)
        for name, ready, unacked, delayed, consumers in rows
    }


def read_queues(connection: sqlite3.Connection) -> list[QueueName]:
    """Return the names of all queues, sorted."""
    return [row[0] for row in connection.execute("SELECT name FROM queue ORDER BY name")]


def read_ready(
    connection: sqlite3.Connection, queue: QueueName, limit: int, offset: int
) -> list[Message]:
    """Return ready messages of a queue, oldest first.

    Raises:
        NotFound: there is no such queue.
    """
    return [message for _, message in read_after(connection, queue, None, limit, offset)]


def read_after(
    connection: sqlite3.Connection,
    queue: QueueName,
    place: Place | None,
    limit: int,
    offset: int = 0,
) -> list[tuple[Place, Message]]:
    """Return the ready messages after a position, oldest first, each with its position.

    Raises:
        NotFound: there is no such queue.
    """
    queue_row = connection.execute("SELECT id FROM queue WHERE name = ?", (queue,)).fetchone()
    if queue_row is None:
        raise NotFound("queue", queue)
    rows = connection.execute(
        "SELECT m.seq, m.id, c.properties, c.body FROM message m JOIN content c ON c.id = m.id"
        f" WHERE m.owner = {READY} AND m.queue = ?{' AND (m.seq, m.id) > (?, ?)' if place else ''}"
        " ORDER BY m.seq, m.id LIMIT ? OFFSET ?",
        (queue_row[0], *(place or ()), limit, offset),
    )
    return [((seq, number), show(properties, body)) for seq, number, properties, body in rows]


def read_newest(connection: sqlite3.Connection, queue: QueueName, limit: int) -> list[Envelope]:
    """Return the last ready and the last delivered messages, without reading their bodies."""
    envelopes: dict[int, Envelope] = {}
    for comparison in ("=", ">"):  # in the order in which a message moves
        rows = connection.execute(
            "SELECT m.id, m.owner, c.properties FROM message m JOIN content c ON c.id = m.id"
            f" WHERE m.owner {comparison} {READY}"
            " AND m.queue = (SELECT id FROM queue WHERE name = ?)"
            " ORDER BY m.seq DESC, m.id DESC LIMIT ?",
            (queue, limit),
        )
        for number, owner, properties in rows:
            sent = show(properties, b"")
            envelopes[number] = Envelope(sent.run_id, sent.parent, sent.sent_at, owner != READY)
    return list(envelopes.values())


def read_sample(connection: sqlite3.Connection, queue: QueueName, limit: int) -> list[Message]:
    """Return ready messages from all over a queue; the same ones while they wait."""
    # Fibonacci hashing: every n-th message would miss senders that take turns.
    rows = connection.execute(
        "SELECT properties, CASE WHEN length(body) <= ? THEN body ELSE x'' END FROM content"
        f" WHERE id IN (SELECT id FROM message WHERE owner = {READY}"
        " AND queue = (SELECT id FROM queue WHERE name = ?)"
        " ORDER BY id % 2147483648 * 2654435761 % 4294967296 LIMIT ?)",
        (_SAMPLED_BODY, queue, limit),
    )
    return [show(properties, body) for properties, body in rows]


def export(
    connection: sqlite3.Connection,
    queues: Iterable[QueueName],
    now: float,
    take: Callable[[list[Outgoing]], None],
) -> None:
    """Pass copies of all messages of these queues to `take`, as they were at one moment."""
    # Only numbers are sorted, not bodies: the order of the joins is fixed, and without LIMIT SQLite
    # would ignore the order of the subquery.
    rows = connection.execute(
        "SELECT q.name, m.ready_at, c.properties, c.body"
        " FROM (SELECT id, queue, ready_at FROM message ORDER BY seq, id LIMIT -1) m"
        " CROSS JOIN queue q ON q.id = m.queue CROSS JOIN content c ON c.id = m.id"
        " WHERE q.name IN (SELECT value FROM json_each(?))",
        (msgspec.json.encode(list(queues)).decode(),),
    )
    while page := rows.fetchmany(EXPORTED):
        take(
            [
                Outgoing(
                    queue=name,
                    message=show(properties, body),
                    delay=max(0.0, ready_at - now) if ready_at else 0.0,
                )
                for name, ready_at, properties, body in page
            ]
        )


def locate(
    connection: sqlite3.Connection, message_id: str, queues: Iterable[QueueName]
) -> QueuePosition | None:
    """Return where a message is; None if it is in none of these queues."""
    row = connection.execute(
        "SELECT q.name, m.owner, m.queue, m.seq, m.id, c.properties, c.body"
        " FROM message m JOIN queue q ON q.id = m.queue JOIN content c ON c.id = m.id"
        " WHERE m.message_id = ? AND q.name IN (SELECT value FROM json_each(?)) LIMIT 1",
        (message_id, msgspec.json.encode(list(queues)).decode()),
    ).fetchone()
    if row is None:
        return None

    name, owner, queue, seq, number, properties, body = row
    ahead = None
    if owner == READY:
        (ahead,) = connection.execute(
            "SELECT count(*) FROM message WHERE owner = ? AND queue = ? AND (seq, id) < (?, ?)",
            (READY, queue, seq, number),
        ).fetchone()

    message = show(properties, body)
    delivered = owner not in (READY, DELAYED)
    return QueuePosition(queue=name, message=message, ahead=ahead, delivered=delivered)
