"""Operations of the embedded broker on messages, each inside an open transaction.

Only this module changes the counters of queues: every function that moves a message between ready,
reserved and delayed counts it, and `Transaction.flush` writes the sums.

A message counts as `unacked` from when a session reserves the message until the session
acknowledges or returns it. `file.py` describes the tables.
"""

import sqlite3
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

import msgspec
from msgspec import Struct

from flowctl.broker.base import QueueSpec
from flowctl.broker.embedded.file import DELAYED, READY, mark
from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName

SWEEP = 1000
"""Maximum due or expired messages processed in one transaction."""
_NO_COUNTS = {"ready": 0, "unacked": 0, "delayed": 0}
_COUNT = f"UPDATE queue SET {', '.join(f'{name} = {name} + ?' for name in _NO_COUNTS)} WHERE id = ?"


class QueueRow(Struct, kw_only=True):
    """A queue as this transaction sees it."""

    id: int
    spec: QueueSpec
    ready: int


class NewMessage(Struct, frozen=True, kw_only=True):
    """An encoded message to insert."""

    queue: QueueName
    message_id: str
    properties: bytes
    body: bytes


class ReservedMessage(Struct, frozen=True, kw_only=True):
    """A message that was reserved by a session."""

    id: int
    queue: QueueName
    deliveries: int
    properties: bytes
    body: bytes


class Transaction:
    """An open transaction and the actions after its commit."""

    def __init__(self, connection: sqlite3.Connection, now: float, uptime: float) -> None:
        self.execute = connection.execute
        self.executemany = connection.executemany
        self.now = now
        """Wall clock time, for times that must survive a restart of the machine."""
        self.uptime = uptime
        """Monotonic time, equal in all processes, for leases."""

        self.touched: set[int] = set()
        """Queues whose consumers must be notified."""
        self.next_due: float | None = None
        """The earliest time at which a message written here expires."""
        self.awake = 0
        """The session of this process, which needs no notification."""
        self.after: list[Callable[[], object]] = []
        """Actions after the commit."""

        self._queues: dict[QueueName, QueueRow | None] = {}
        self._counts: dict[int, dict[str, int]] = {}
        """Changes of the counters that are not written yet, by queue."""
        self._next_id = 0

    def queue(self, name: QueueName) -> QueueRow | None:
        """Return the queue of that name, or None."""
        if name not in self._queues:
            self._queues[name] = _read_queue(self, name)
        return self._queues[name]

    def find(self, name: QueueName) -> QueueRow:
        """Return the queue of that name.

        Raises:
            NotFound: there is no such queue.
        """
        row = self.queue(name)
        if row is None:
            raise NotFound("queue", name)
        return row

    def forget(self) -> None:
        """Clear the cache of queues, because one was created or deleted."""
        self._queues.clear()

    def count(self, what: str, queue: int, number: int) -> None:
        """Add to a counter of a queue."""
        if queue not in self._counts:
            self._counts[queue] = _NO_COUNTS.copy()
        self._counts[queue][what] += number

    def take_ids(self, number: int) -> range:
        """Reserve ids, which also define the position at the end of a queue."""
        if not self._next_id:
            self._next_id = self.execute("SELECT next_id FROM counter").fetchone()[0]
        first = self._next_id
        self._next_id += number
        return range(first, self._next_id)

    def plan(self, moment: float | None) -> None:
        """Record that a message will be due at this time."""
        if moment is not None and (self.next_due is None or moment < self.next_due):
            self.next_due = moment

    def flush(self) -> None:
        """Write the counters."""
        while self._counts:
            queue, sums = self._counts.popitem()
            self.execute(_COUNT, (*sums.values(), queue))
        if self._next_id:
            self.execute("UPDATE counter SET next_id = ?", (self._next_id,))
            self._next_id = 0


def make_queue(tx: Transaction, spec: QueueSpec) -> None:
    """Create a queue that does not exist."""
    tx.execute(
        "INSERT INTO queue (name, ttl, max_length, dead_letter) VALUES (?, ?, ?, ?)",
        (spec.name, spec.ttl, spec.max_length, spec.dead_letter),
    )
    tx.forget()


def insert(tx: Transaction, posted: Sequence[NewMessage]) -> dict[str, str]:
    """Insert messages into their queues; return id and reason of refused ones."""
    refused: dict[str, str] = {}
    accepted: list[tuple[NewMessage, QueueRow]] = []
    for message in posted:
        row = tx.queue(message.queue)
        if row is None:
            refused[message.message_id] = "unroutable"
        elif 0 < row.spec.max_length <= row.ready:
            refused[message.message_id] = "full"
        else:
            accepted.append((message, row))
            row.ready += 1
    _write(tx, accepted)
    return refused


def reserve(
    tx: Transaction,
    session: int,
    number: int,
    remaining: int,
    rotation: int,
    mark_of: Callable[[QueueName], float] = lambda _queue: 0.0,
) -> list[ReservedMessage]:
    """Reserve up to `remaining` messages for a consumer, equally from its queues, oldest first.

    `number` is the consumer within its session. Queues with a lower mark go first, and
    `rotation` selects the first of equal ones.
    """
    queues = tx.execute(
        "SELECT q.id, q.name FROM consumer c JOIN queue q ON q.id = c.queue"
        " WHERE c.session = ? AND c.number = ? AND q.ready > 0 ORDER BY q.id",
        (session, number),
    ).fetchall()

    rotation = rotation % len(queues) if queues else 0
    queues = sorted(queues[rotation:] + queues[:rotation], key=lambda queue: mark_of(queue[1]))

    reserved: list[ReservedMessage] = []
    while queues and remaining:
        share = max(1, remaining // len(queues))
        not_exhausted = []
        for queue in queues:
            from_queue = _reserve_from(tx, session, queue, min(share, remaining))
            reserved += from_queue
            remaining -= len(from_queue)
            if len(from_queue) == share:
                not_exhausted.append(queue)
        queues = not_exhausted
    return reserved


def remove_done(tx: Transaction, session: int, ids: Sequence[int]) -> None:
    """Delete acknowledged messages of this session."""
    acknowledged = _received_messages(tx, session, ids)
    _count_each(tx, "unacked", acknowledged, -1)
    erase(tx, acknowledged)


def release(tx: Transaction, session: int, ids: Sequence[int]) -> None:
    """Return messages of this session to their positions."""
    _give_back(tx, _received_messages(tx, session, ids))


def release_all(tx: Transaction, session: int) -> None:
    """Return all messages of this session."""
    held = tx.execute("SELECT id, queue FROM message WHERE owner = ?", (session,))
    _give_back(tx, held.fetchall())


def flag_waiting(tx: Transaction, session: int) -> None:
    """Count a delivery for the ready messages in the queues of this session, if they have none."""
    tx.execute(
        f"UPDATE message SET deliveries = 1 WHERE owner = {READY} AND deliveries = 0"
        " AND queue IN (SELECT queue FROM consumer WHERE session = ?)",
        (session,),
    )


def process_due(tx: Transaction) -> None:
    """Make messages ready that earlier releases delayed, and move expired ones."""
    # The indexes are named explicitly: SQLite would otherwise scan all waiting messages.
    due = tx.execute(
        "SELECT id, queue FROM message INDEXED BY message_due"
        f" WHERE owner = {DELAYED} AND ready_at <= ?"
        " ORDER BY ready_at, id LIMIT ?",
        (tx.now, SWEEP),
    ).fetchall()
    if due:
        _promote(tx, due)

    expired = tx.execute(
        "SELECT m.id, m.queue, c.properties, c.body"
        " FROM message m INDEXED BY message_expiry JOIN content c ON c.id = m.id"
        f" WHERE m.owner = {READY} AND m.expires_at <= ? ORDER BY m.expires_at, m.id LIMIT ?",
        (tx.now, SWEEP),
    ).fetchall()
    for row in expired:
        _expire(tx, *row)
    tx.flush()


def next_due_time(connection: sqlite3.Connection | Transaction) -> float | None:
    """Return the wall clock time at which `process_due` has work next."""
    rows = connection.execute(
        f"SELECT min(ready_at) FROM message INDEXED BY message_due WHERE owner = {DELAYED}"
        " UNION ALL SELECT min(expires_at) FROM message INDEXED BY message_expiry"
        f" WHERE owner = {READY} AND expires_at IS NOT NULL"
    ).fetchall()
    return min((moment for (moment,) in rows if moment is not None), default=None)


def _read_queue(tx: Transaction, name: QueueName) -> QueueRow | None:
    row = tx.execute(
        "SELECT id, ttl, max_length, dead_letter, ready FROM queue WHERE name = ?", (name,)
    ).fetchone()
    if row is None:
        return None
    spec = QueueSpec(name=name, ttl=row[1], max_length=row[2], dead_letter=row[3])
    return QueueRow(id=row[0], spec=spec, ready=row[4])


def _write(tx: Transaction, accepted: Sequence[tuple[NewMessage, QueueRow]]) -> None:
    messages = []
    contents = []
    for place, (message, row) in zip(tx.take_ids(len(accepted)), accepted, strict=True):
        expires_at = _expiry(tx, row.spec)
        messages.append((place, row.id, READY, place, message.message_id, expires_at))
        contents.append((place, message.properties, message.body))
        tx.plan(expires_at)
        tx.count("ready", row.id, 1)
        tx.touched.add(row.id)

    tx.executemany(
        "INSERT INTO message (id, queue, owner, seq, message_id, expires_at)"
        " VALUES (?, ?, ?, ?, ?, ?)",
        messages,
    )
    tx.executemany("INSERT INTO content VALUES (?, ?, ?)", contents)


def _expiry(tx: Transaction, spec: QueueSpec) -> float | None:
    return tx.now + spec.ttl if spec.ttl else None


def _reserve_from(
    tx: Transaction, session: int, queue: tuple[int, QueueName], remaining: int
) -> list[ReservedMessage]:
    rows = tx.execute(
        "SELECT m.id, m.deliveries, c.properties, c.body FROM message m"
        f" JOIN content c ON c.id = m.id WHERE m.owner = {READY} AND m.queue = ?"
        " ORDER BY m.seq, m.id LIMIT ?",
        (queue[0], remaining),
    ).fetchall()
    if not rows:
        return []

    tx.execute(
        "UPDATE message SET owner = ?, deliveries = deliveries + 1"
        " WHERE id IN (SELECT value FROM json_each(?))",
        (session, as_json([row[0] for row in rows])),
    )
    tx.count("ready", queue[0], -len(rows))
    tx.count("unacked", queue[0], len(rows))

    return [
        ReservedMessage(
            id=row[0], queue=queue[1], deliveries=row[1], properties=row[2], body=row[3]
        )
        for row in rows
    ]


def _promote(tx: Transaction, due: Sequence[tuple[int, int]]) -> None:
    """Make delayed messages (id, queue) ready."""
    # They are appended to their queue in the order of their due times.
    places = zip(tx.take_ids(len(due)), due, strict=True)
    tx.executemany(
        f"UPDATE message SET owner = {READY}, ready_at = NULL, seq = ?, expires_at ="
        " (SELECT CASE WHEN ttl > 0 THEN ? + ttl END FROM queue WHERE id = message.queue)"
        " WHERE id = ?",
        [(place, tx.now, row) for place, (row, _) in places],
    )
    _count_each(tx, "delayed", due, -1)
    _count_each(tx, "ready", due, 1)
    tx.touched |= {queue for _, queue in due}


def _expire(tx: Transaction, row: int, queue: int, properties: bytes, body: bytes) -> None:
    name, dead_letter = tx.execute(
        "SELECT name, dead_letter FROM queue WHERE id = ?", (queue,)
    ).fetchone()
    if not dead_letter:
        discard(tx, [row])
        return
    if tx.queue(dead_letter) is None:
        make_queue(tx, QueueSpec(name=dead_letter))
    marked = mark(properties, body, reason="expired", origin=name)
    tx.execute("UPDATE content SET properties = ? WHERE id = ?", (marked, row))
    transfer(tx, [row], queue, tx.find(dead_letter))


def transfer(tx: Transaction, rows: Sequence[int], source: int, goal: QueueRow) -> None:
    """Move these ready messages to the end of another queue."""
    _flag_delivered(tx, rows)
    places = zip(tx.take_ids(len(rows)), rows, strict=True)
    expires_at = _expiry(tx, goal.spec)
    tx.executemany(
        "UPDATE message SET queue = ?, seq = ?, expires_at = ?, deliveries = 0 WHERE id = ?",
        [(goal.id, place, expires_at, row) for place, row in places],
    )
    tx.count("ready", source, -len(rows))
    tx.count("ready", goal.id, len(rows))
    goal.ready += len(rows)
    tx.touched.add(goal.id)


def _flag_delivered(tx: Transaction, rows: Sequence[int]) -> None:
    """Flag messages as repeats if a consumer has had them: their calls may have run."""
    delivered = tx.execute(
        "SELECT m.id, c.properties, c.body FROM message m JOIN content c ON c.id = m.id"
        " WHERE m.id IN (SELECT value FROM json_each(?)) AND m.deliveries > 0",
        (as_json(rows),),
    )
    flagged = [(mark(properties, body, again=True), row) for row, properties, body in delivered]
    tx.executemany("UPDATE content SET properties = ? WHERE id = ?", flagged)


def discard(tx: Transaction, rows: Sequence[int]) -> int:
    """Remove these ready messages and return their number."""
    messages = tx.execute(
        "SELECT id, queue FROM message WHERE id IN (SELECT value FROM json_each(?))",
        (as_json(rows),),
    ).fetchall()
    _count_each(tx, "ready", messages, -1)
    erase(tx, messages)
    return len(messages)


def erase(tx: Transaction, gone: Sequence[tuple[int, int]]) -> None:
    """Delete messages (id, queue) with their content; the caller updates the counters."""
    ids = as_json([row for row, _ in gone])
    for table in ("message", "content"):
        tx.execute(f"DELETE FROM {table} WHERE id IN (SELECT value FROM json_each(?))", (ids,))


def _received_messages(tx: Transaction, session: int, ids: Sequence[int]) -> list[tuple[int, int]]:
    """Return those of these messages (id, queue) that the session holds."""
    # The `+` keeps SQLite from using the index on `owner`, so it looks up the IDs.
    return tx.execute(
        "SELECT id, queue FROM message WHERE +owner = ? AND id IN (SELECT value FROM json_each(?))",
        (session, as_json(ids)),
    ).fetchall()


def _give_back(tx: Transaction, back: Sequence[tuple[int, int]]) -> None:
    tx.execute(
        f"UPDATE message SET owner = {READY} WHERE id IN (SELECT value FROM json_each(?))",
        (as_json([row for row, _ in back]),),
    )
    _count_each(tx, "unacked", back, -1)
    _count_each(tx, "ready", back, 1)
    tx.touched |= {queue for _, queue in back}


def _count_each(tx: Transaction, what: str, rows: Iterable[tuple[int, int]], sign: int) -> None:
    for queue, number in Counter(queue for _, queue in rows).items():
        tx.count(what, queue, sign * number)


def as_json(values: Sequence[int] | Sequence[str]) -> str:
    """Return values as one parameter for `json_each`."""
    return msgspec.json.encode(values).decode()
