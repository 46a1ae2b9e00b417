"""Deleting rows by their keys, whatever Postgres knows of the table."""

import pytest

from flowctl.state.db.bulk_sql import delete_rows, insert_rows
from flowctl.state.db.database import Mode
from flowctl.state.store import Store

KEY = ("run_id", "call_id")
COLUMNS = (*KEY, "queue", "parent", "cleans_up")


def insert(store: Store, keys: list[tuple[str, str]]) -> None:
    insert_rows(store._database, "queued_call", COLUMNS, [(*key, "", "", False) for key in keys])


@pytest.mark.parametrize("runs", [1, 3])
def test_only_the_given_combinations_are_deleted(store: Store, runs: int) -> None:
    names = ['"a",\\{}', "line\nbreak", *map(str, range(38))]
    stored = [(run, call) for run in names[:runs] for call in names]
    keys = [(names[index % runs], call) for index, call in enumerate(names[:-1])]

    def remaining() -> set[tuple[str, str]]:
        insert(store, stored)
        delete_rows(store._database, "queued_call", KEY, [*keys, *keys])
        return set(store._database.execute("SELECT run_id, call_id FROM queued_call").fetchall())

    assert store._database.run(remaining, Mode.WRITE) == set(stored) - set(keys)


@pytest.mark.parametrize("state_url", ["postgres"], indirect=True)
def test_a_backlog_is_not_read_although_its_table_was_analyzed_as_empty(store: Store) -> None:
    database = store._database
    keys = [("run", f"call {number}") for number in range(2000)]
    read_so_far = """SELECT pg_stat_get_xact_tuples_returned('queued_call'::regclass)
        + pg_stat_get_xact_tuples_returned('queued_call_pkey'::regclass)"""

    def entries_read() -> int:
        insert(store, keys)
        database.execute("DELETE FROM queued_call; ANALYZE queued_call")
        insert(store, keys)
        before = database.execute(read_so_far).fetchone()[0]
        delete_rows(database, "queued_call", KEY, keys[:50])
        return int(database.execute(read_so_far).fetchone()[0] - before)

    assert 50 <= database.run(entries_read, Mode.WRITE) < 500
