"""What a connection to the file is asked to do, and what it keeps of that."""

import sqlite3
from typing import Any

from flowctl.state.backends.sqlite import SqliteDriver


class RecordingCursor(sqlite3.Cursor):
    """A cursor that remembers its statements: its connection keeps them, compiled."""

    statements: set[str]

    def execute(self, sql: str, parameters: Any = ()) -> sqlite3.Cursor:
        self.statements.add(sql)
        return super().execute(sql, parameters)


def test_few_statements_serve_batches_of_all_lengths() -> None:
    driver, connection = SqliteDriver("sqlite:////nowhere/state.db"), sqlite3.connect(":memory:")
    cursor = connection.cursor(RecordingCursor)
    cursor.statements = set()
    connection.execute("CREATE TABLE word (id TEXT PRIMARY KEY, place INTEGER)")
    for length in range(1, 300):
        rows = [(f"{length}/{place}", place) for place in range(length)]
        written = driver.upsert(cursor, "word", ("id", "place"), rows, "ON CONFLICT DO NOTHING")
        assert written == [id_ for id_, _ in rows]
    assert len(cursor.statements) < 10
    connection.close()


def test_many_rows_are_inserted_whole_and_in_order() -> None:
    driver, connection = SqliteDriver("sqlite:////nowhere/state.db"), sqlite3.connect(":memory:")
    connection.execute("CREATE TABLE word (shared, id UNIQUE, once, last, data)")
    rows = [("a", n, "b" if n == 57 else "c", int(n > 220), b"x") for n in range(250)]
    columns = ("shared", "id", "once", "last", "data")
    for some in rows[:3], rows:
        driver.insert(connection.cursor(), "word", columns, some, "ON CONFLICT DO NOTHING")
    assert connection.execute("SELECT * FROM word ORDER BY rowid").fetchall() == rows
    connection.close()
