"""Operations on whole queues of the embedded broker."""

from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from flowctl.broker.base import QueueSpec
from flowctl.broker.embedded.file import READY, show
from flowctl.broker.embedded.rows import (
    Transaction,
    as_json,
    discard,
    erase,
    make_queue,
    transfer,
)
from flowctl.errors import PublishFailed, QueueMismatch
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message

CHUNK = 10_000
"""Maximum messages removed in one transaction, so that other writers do not wait long."""

SHRINK = 1000
"""Maximum pages returned to the disk in one transaction."""


def declare(tx: Transaction, specs: Iterable[QueueSpec]) -> None:
    """Create missing queues.

    Raises:
        QueueMismatch: queues exist with other arguments; all others were created.
    """
    mismatches: list[str] = []
    for spec in specs:
        row = tx.queue(spec.name)
        if row is None:
            make_queue(tx, spec)
        elif row.spec != spec:
            mismatches.append(f'"{spec.name}" ({_difference(row.spec, spec)})')
    if mismatches:
        name = mismatches[0].split('"')[1]
        raise QueueMismatch(
            f"queue {', '.join(mismatches)} exists with other arguments",
            remedy="start a scheduler, which applies the limits of the recipe; "
            f"or move its messages away (flowctl queue move {name} OTHER) and delete it",
        )


def declare_missing(tx: Transaction, specs: Iterable[QueueSpec]) -> None:
    """Create missing queues and leave the others unchanged."""
    for spec in specs:
        if tx.queue(spec.name) is None:
            make_queue(tx, spec)


def set_limits(tx: Transaction, spec: QueueSpec) -> None:
    """Change the limits of a queue, if that exists; a new `ttl` begins now for all its messages."""
    if (row := tx.queue(spec.name)) is None:
        return

    if row.spec.ttl != spec.ttl:
        expires_at = tx.now + spec.ttl if spec.ttl else None
        tx.execute("UPDATE message SET expires_at = ? WHERE queue = ?", (expires_at, row.id))
        tx.plan(expires_at)

    tx.execute(
        "UPDATE queue SET ttl = ?, max_length = ?, dead_letter = ? WHERE id = ?",
        (spec.ttl, spec.max_length, spec.dead_letter, row.id),
    )
    tx.forget()


def purge(tx: Transaction, name: QueueName) -> int:
    """Remove up to `CHUNK` ready messages of a queue and return their number."""
    return discard(tx, _choose(tx, tx.find(name).id, None, CHUNK))


def remove(tx: Transaction, name: QueueName, message_id: str) -> bool:
    """Remove the oldest ready message with that id."""
    return discard(tx, _choose(tx, tx.find(name).id, [message_id], 1)) > 0


def move(
    tx: Transaction, source: QueueName, target: QueueName, ids: Sequence[str] | None, limit: int
) -> int:
    """Move ready messages to the end of another queue and return their number.

    Raises:
        PublishFailed: the target is full; only some messages were moved.
    """
    origin = tx.find(source)
    goal = tx.find(target)
    if origin.id == goal.id:
        return 0
    chosen = _choose(tx, origin.id, ids, limit or -1)
    room = len(chosen)
    if goal.spec.max_length:
        room = max(0, min(room, goal.spec.max_length - goal.ready))
    transfer(tx, chosen[:room], origin.id, goal)
    if room < len(chosen):
        raise PublishFailed(dict.fromkeys(_message_ids(tx, chosen[room:]), "full"))
    return room


def drain(
    tx: Transaction,
    name: QueueName,
    keep: Callable[[list[Message]], None],
    ids: Sequence[str] | None,
    limit: int,
) -> int:
    """Pass the oldest ready messages to `keep`, then remove them and return their number."""
    if not (chosen := _choose(tx, tx.find(name).id, ids, limit)):
        return 0

    stored = tx.execute(
        "SELECT m.deliveries, c.properties, c.body FROM message m JOIN content c ON c.id = m.id"
        " WHERE m.id IN (SELECT value FROM json_each(?)) ORDER BY m.seq, m.id",
        (as_json(chosen),),
    )
    # If a consumer has had a message, its call may have run.
    shown = ((deliveries, show(properties, body)) for deliveries, properties, body in stored)
    keep([replace(message, again=True) if had else message for had, message in shown])
    return discard(tx, chosen)


def delete(tx: Transaction, name: QueueName, if_empty: bool) -> bool:
    """Delete a queue; False if it is missing, or not empty and `if_empty` is set."""
    row = tx.queue(name)
    if row is None:
        return False
    held = tx.execute("SELECT ready + unacked + delayed FROM queue WHERE id = ?", (row.id,))
    if held.fetchone()[0] and if_empty:
        return False
    erase(tx, tx.execute("SELECT id, queue FROM message WHERE queue = ?", (row.id,)).fetchall())
    tx.execute("DELETE FROM queue WHERE id = ?", (row.id,))
    tx.forget()
    return True


def shrink(tx: Transaction) -> None:
    """Return some unused space of the file to the disk."""
    # Repeated, because sqlite3 stops after the first page, which returns no row.
    for _ in range(SHRINK):
        tx.execute("PRAGMA incremental_vacuum(1)")


def _difference(actual: QueueSpec, desired: QueueSpec) -> str:
    fields = ("ttl", "max_length", "dead_letter")
    pairs = [(name, getattr(actual, name), getattr(desired, name)) for name in fields]
    return ", ".join(
        f"{name} is {present!r}, expected {expected!r}"
        for name, present, expected in pairs
        if present != expected
    )


def _message_ids(tx: Transaction, rows: Sequence[int]) -> list[str]:
    cursor = tx.execute(
        "SELECT message_id FROM message WHERE id IN (SELECT value FROM json_each(?))",
        (as_json(rows),),
    )
    return [row[0] for row in cursor.fetchall()]


def _choose(tx: Transaction, queue: int, ids: Sequence[str] | None, limit: int) -> list[int]:
    """Return the rows of the oldest ready messages; `ids` restricts them to these messages."""
    named = "" if ids is None else " AND message_id IN (SELECT value FROM json_each(?))"
    values = () if ids is None else (as_json(ids),)
    rows = tx.execute(
        f"SELECT id FROM message WHERE owner = {READY} AND queue = ?{named}"
        " ORDER BY seq, id LIMIT ?",
        (queue, *values, limit),
    )
    return [row[0] for row in rows.fetchall()]
