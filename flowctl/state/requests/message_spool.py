"""Collects the messages of a backup on the disk, each once."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any

from msgspec import structs

from flowctl.errors import Unavailable
from flowctl.model.addresses import is_dead
from flowctl.model.calls.messages import Outgoing
from flowctl.state.db.fields import encode, micros

COLUMNS = ("message_id", "attempt", "owner", "queue", "created_at", "outgoing")
"""The columns of the outbox, in the order of the rows here."""
_BEFORE = 3600 * 1_000_000
"""Microseconds by which messages of queues predate the backup: they are sent before others."""
_PAGE = 100
_NAMES = ", ".join(COLUMNS)
_TABLE = (
    f"CREATE TABLE message (place INTEGER PRIMARY KEY, {_NAMES},"
    " UNIQUE (message_id, attempt, queue))"
)


class MessageSpool:
    """Messages as rows of the outbox, in a temporary file that ends with this process."""

    def __init__(self, now: datetime) -> None:
        self.began_at = now
        self._next = micros(now) - _BEFORE
        with _translate_errors():
            # SQLite creates the file in TMPDIR, readable by its owner only, and deletes it at once.
            self._connection = sqlite3.connect("", isolation_level=None, check_same_thread=False)
            for setting in ("journal_mode = OFF", "synchronous = OFF", "cache_size = -16000"):
                self._connection.execute(f"PRAGMA {setting}")
            self._connection.execute(_TABLE)

    def take(self, messages: Sequence[Outgoing]) -> None:
        """Add messages of queues, in their order."""
        rows = []
        for outgoing in messages:
            rows.append(outbox_row(outgoing, outgoing.message.id, self._next))
            self._next += 1
        self.add(rows)

    def add(self, rows: Sequence[Sequence[Any]]) -> None:
        """Add rows of the outbox; messages that are already here are skipped."""
        marks = ", ".join("?" * len(COLUMNS))
        with _translate_errors():
            self._connection.execute("BEGIN")
            self._connection.executemany(
                f"INSERT OR IGNORE INTO message ({_NAMES}) VALUES ({marks})", rows
            )
            self._connection.execute("COMMIT")

    def contains(self, call_id: str) -> bool:
        """Return whether there is a message that runs a call; a dead letter does not."""
        query = "SELECT queue FROM message WHERE message_id = ?"
        with _translate_errors():
            rows = self._connection.execute(query, (call_id,)).fetchall()
        return any(not is_dead(queue) for (queue,) in rows)

    def pages(self) -> Iterator[list[tuple[Any, ...]]]:
        """Yield all rows in the order of `COLUMNS`."""
        with _translate_errors():
            cursor = self._connection.execute(f"SELECT {_NAMES} FROM message ORDER BY place")
            while page := cursor.fetchmany(_PAGE):
                yield page

    def close(self) -> None:
        """Delete the messages."""
        self._connection.close()


def outbox_row(outgoing: Outgoing, owner: str, created_at: int) -> tuple[Any, ...]:
    """Return a copy of a message for a backup, in the order of `COLUMNS`."""
    # The sender does not wait any more when a backup is restored.
    message = structs.replace(outgoing.message, reply_to="")
    sent = structs.replace(outgoing, message=message)
    return message.id, message.attempt, owner, sent.queue, created_at, encode(sent)


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        raise Unavailable(
            f"cannot store the messages of a backup temporarily: {error}",
            remedy="free some disk space, or set TMPDIR to another folder",
        ) from error
