"""A simulation of the file server, the classifier and the search index.

The words in the name of a file decide what happens to it; README.md lists them.
"""

import functools
import json
import os
import sqlite3
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from ingest.models import Document, File, Verdict

_TABLES = """
CREATE TABLE IF NOT EXISTS requests (address TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS uploads (id INTEGER PRIMARY KEY, process INTEGER);
CREATE TABLE IF NOT EXISTS documents (batch, name, label, pages, PRIMARY KEY (batch, name));
"""


@dataclass
class Response:
    status: int
    text: str = ""
    retry_after: float = 0


@dataclass
class Client:
    token: str

    def download(self, file: File) -> Response:
        if "missing" in file.name:
            return Response(404)
        if "busy" in file.name and _is_first(f"files/{file.batch}/{file.name}"):
            return Response(429, retry_after=3)
        if "flaky" in file.name and _is_first(f"files/{file.batch}/{file.name}"):
            return Response(502)
        return Response(200, f"{file.name}, page 1\n\f{file.name}, page 2\n")

    def submit(self, pages: list[str], *, idempotency_key: str) -> str:
        return f"jobs/{idempotency_key}"

    def verdict(self, job: str) -> Verdict | None:
        name = job.rpartition("/")[2]
        if "flaky" in name and _is_first(job):
            raise ConnectionError(f"{job}: status 502")
        if "stuck" in name or ("slow" in name and _is_first(job)):
            return None
        return Verdict("contract", risk=0.9) if "risky" in name else Verdict("letter", risk=0.1)

    def index(self, document: Document) -> None:
        file = document.file
        with transaction() as database:
            upload = database.execute("INSERT INTO uploads VALUES (NULL, ?)", (os.getpid(),))
        if "large" in file.name:
            time.sleep(3)
        row = (file.batch, file.name, document.verdict.label, json.dumps(document.pages))
        with transaction() as database:
            database.execute("INSERT OR REPLACE INTO documents VALUES (?, ?, ?, ?)", row)
            database.execute("DELETE FROM uploads WHERE id = ?", (upload.lastrowid,))

    def remove(self, batch_id: str, keep: Sequence[str] = ()) -> None:
        others = "batch = ? AND name NOT IN (SELECT value FROM json_each(?))"
        with transaction() as database:
            database.execute(f"DELETE FROM documents WHERE {others}", (batch_id, json.dumps(keep)))

    def search(self, batch_id: str) -> dict[str, tuple[str, list[str]]]:
        """Return the label and the pages of each indexed document."""
        with transaction() as database:
            query = "SELECT name, label, pages FROM documents WHERE batch = ?"
            rows = database.execute(query, (batch_id,))
            return {name: (label, json.loads(pages)) for name, label, pages in rows}


@functools.cache
def client() -> Client:
    """Return the client of this process, where a real one would keep its connections."""
    return Client(os.environ["INGEST_TOKEN"])


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    path = Path(os.environ["INGEST_DATA"], "outside.db")
    with closing(sqlite3.connect(path, timeout=30)) as database, database:
        database.executescript(_TABLES)
        yield database


def _is_first(address: str) -> bool:
    with transaction() as database:
        added = database.execute("INSERT OR IGNORE INTO requests VALUES (?)", (address,))
        return bool(added.rowcount)
