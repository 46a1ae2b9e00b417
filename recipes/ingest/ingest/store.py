"""The database of the application. Several hosts need a database server instead of SQLite."""

import json
import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import asdict
from pathlib import Path

from ingest.models import Batch, File

_TABLES = """
CREATE TABLE IF NOT EXISTS batches (id TEXT PRIMARY KEY, request, status, call_id);
CREATE TABLE IF NOT EXISTS outbox (id TEXT PRIMARY KEY REFERENCES batches);
CREATE TABLE IF NOT EXISTS decisions (batch, name, decision, PRIMARY KEY (batch, name));
"""


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    path = Path(os.environ["INGEST_DATA"], "ingest.db")
    with closing(sqlite3.connect(path, timeout=30)) as database, database:
        database.executescript(_TABLES)
        yield database


def add(database: sqlite3.Connection, batch: Batch) -> bool:
    """Store a batch with the intention to send it; return False for a repeat."""
    row = (batch.id, json.dumps(asdict(batch)))
    added = database.execute("INSERT OR IGNORE INTO batches VALUES (?, ?, 'open', NULL)", row)
    if added.rowcount:
        database.execute("INSERT INTO outbox VALUES (?)", (batch.id,))
    return bool(added.rowcount)


def find(batch_id: str) -> tuple[Batch, str | None] | None:
    """Return a batch and the ID of its call, which is None until it is sent."""
    with transaction() as database:
        query = "SELECT request, call_id FROM batches WHERE id = ?"
        row = database.execute(query, (batch_id,)).fetchone()
    return (Batch(**json.loads(row[0])), row[1]) if row else None


def unsent() -> list[Batch]:
    with transaction() as database:
        rows = database.execute("SELECT request FROM outbox JOIN batches USING (id) LIMIT 400")
        return [Batch(**json.loads(request)) for (request,) in rows]


def mark_sent(batch_id: str, call_id: str) -> None:
    with transaction() as database:
        database.execute("UPDATE batches SET call_id = ? WHERE id = ?", (call_id, batch_id))
        database.execute("DELETE FROM outbox WHERE id = ?", (batch_id,))


def status(batch_id: str) -> str:
    """Return `open`, `complete`, `failed`, `deadline` or `cancelled`."""
    with transaction() as database:
        query = "SELECT status FROM batches WHERE id = ?"
        return str(database.execute(query, (batch_id,)).fetchone()[0])


def close(batch_id: str, status: str) -> None:
    with transaction() as database:
        database.execute("UPDATE batches SET status = ? WHERE id = ?", (status, batch_id))


def decide(file: File, decision: str) -> str:
    """Store `approved`, `rejected` or `asked` unless the file has one; return the first."""
    key = (file.batch, file.name)
    with transaction() as database:
        database.execute("INSERT OR IGNORE INTO decisions VALUES (?, ?, ?)", (*key, decision))
        query = "SELECT decision FROM decisions WHERE batch = ? AND name = ?"
        return str(database.execute(query, key).fetchone()[0])
