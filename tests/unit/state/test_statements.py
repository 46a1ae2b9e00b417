"""A statement that is written once finds and writes what one finds that peewee writes each time."""

from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from peewee import SQL, fn

from flowctl.model.states import AgentStatus
from flowctl.state.db.database import Database
from flowctl.state.db.drivers import Mode
from flowctl.state.db.rows import delete, insert, select, update
from flowctl.state.db.tables import AgentRow, CounterRow
from flowctl.state.store import open_store
from tests.support import stores

CONDITIONS = {
    "equal": (AgentRow.name == "h1", AgentRow.name == "h2"),
    "enumeration": (AgentRow.status == AgentStatus.LOST, AgentRow.status == AgentStatus.RUNNING),
    "moment": (AgentRow.heartbeat_at < stores.NOON, AgentRow.heartbeat_at > stores.NOON),
    "one of some": (AgentRow.name.in_(["h1", "h2"]), AgentRow.name.in_(["h2", "h3"])),
    "one of none": (AgentRow.name.in_(["h1"]), AgentRow.name.in_([])),
    "one of many": (
        AgentRow.name.in_([*"abcdefghijklm"]),
        AgentRow.name.in_([*"abcdefghijkl", "h1"]),
    ),
    "one of a set": (AgentRow.name.in_(frozenset({"h1", "h2"})), AgentRow.name.in_(("h2", "h3"))),
    "negated": (AgentRow.name == "h1", ~(AgentRow.name == "h1")),
    "function": (fn.UPPER(AgentRow.name) == "H1", fn.LOWER(AgentRow.name) == "h2"),
    "argument": (fn.SUBSTR(AgentRow.name, 2) == "1", fn.SUBSTR(AgentRow.name, 1) == "h2"),
    "either": (
        (AgentRow.name == "h1") | (AgentRow.slots > 8),
        (AgentRow.name == "h3") | (AgentRow.slots > 3),
    ),
    "not": (~(AgentRow.name == "h1"), ~(AgentRow.name == "h3")),
    "part of a text": (AgentRow.sentence.contains("50%"), AgentRow.sentence.contains("idle")),
    "nothing": (AgentRow.node.is_null(), AgentRow.node.is_null(is_null=False)),
    "by hand": (SQL("cpus > ?", [9]), SQL("cpus > ?", [3])),
}


@pytest.fixture
def database(tmp_path: Path) -> Iterator[Database]:
    store = open_store(f"sqlite:///{tmp_path}/state.db")
    stores.migrate(store)
    for name in ("h1", "h2", "h3"):
        stores.beat(store, name)
    yield store.fleet.database
    store.close()


@pytest.mark.parametrize("name", CONDITIONS)
@pytest.mark.slow
def test_rows_are_found_regardless_of_earlier_queries(database: Database, name: str) -> None:
    def run_queries() -> None:
        for condition in CONDITIONS[name] * 2:
            query = AgentRow.select(AgentRow.name).where(condition).order_by(AgentRow.name)
            found = select(database, [AgentRow.name], condition, order=[AgentRow.name])
            assert found == database.rows(query)

    database.run(run_queries, Mode.READ)


def test_limit_is_not_part_of_the_cached_statement(database: Database) -> None:
    def count_rows(limit: int) -> int:
        return len(select(database, [AgentRow.name], order=[AgentRow.name], limit=limit))

    assert [database.run(lambda: count_rows(limit), Mode.READ) for limit in (1, 2)] == [1, 2]  # noqa: B023


def test_offset_is_not_taken_for_a_limit(database: Database) -> None:
    def names(**page):
        rows = select(database, [AgentRow.name], order=[AgentRow.name], **page)
        return [name for (name,) in rows]

    def run_queries() -> None:
        assert names(limit=1) == ["h1"]
        assert names(offset=1) == ["h2", "h3"]
        assert names(limit=1, offset=2) == ["h3"]
        assert names(limit=2, offset=1) == ["h2", "h3"]

    database.run(run_queries, Mode.READ)


def test_columns_get_their_own_values_in_any_order(database: Database) -> None:
    later = datetime(2031, 5, 6, tzinfo=UTC)
    fields = [AgentRow.port, AgentRow.sentence, AgentRow.heartbeat_at, AgentRow.labels]

    def write(name: str, port: int, **more: Any) -> Any:
        where = [AgentRow.name == name]
        update(database, AgentRow, where, sentence=name, port=port, heartbeat_at=later, **more)
        return select(database, fields, *where)[0]

    def act() -> None:
        assert write("h1", 1, labels={"a": "b"}) == (1, "h1", later, {"a": "b"})
        assert write("h2", 2, labels={}) == (2, "h2", later, {})
        assert write("h3", 3, slots=AgentRow.slots + 1) == (3, "h3", later, {})
        assert select(database, [AgentRow.slots], AgentRow.name == "h3") == [(5,)]

    database.run(act, Mode.WRITE)


def test_expressions_count_with_their_own_numbers(database: Database) -> None:
    def act() -> None:
        before = select(database, [CounterRow.value], CounterRow.name == "revision")[0][0]
        for step in (1, 10):
            where = [CounterRow.name == "revision"]
            assert update(database, CounterRow, where, value=CounterRow.value + step) == 1
        after = select(database, [CounterRow.value], CounterRow.name == "revision")[0][0]
        assert after == before + 11
        assert [delete(database, AgentRow, AgentRow.name == name) for name in ("h1", "h0")] == [
            1,
            0,
        ]

    database.run(act, Mode.WRITE)


def test_sql_is_cached_by_query_shape(database: Database) -> None:
    def run_queries() -> None:
        for name in ("h1", "h2"):
            select(database, [AgentRow.port], AgentRow.name == name)

    database.statements.clear()
    database.run(run_queries, Mode.READ)
    assert len(database.statements) == 1


def test_inserted_columns_get_their_own_values_in_any_order(database: Database) -> None:
    def write(name: str, value: int) -> None:
        insert(
            database, CounterRow, [{"value": value, "name": name}, {"name": f"{name}2", "value": 7}]
        )

    def act() -> None:
        database.statements.clear()
        for name, value in (("a", 1), ("b", 2)):
            write(name, value)
        assert len(database.statements) == 1
        found = select(database, [CounterRow.name, CounterRow.value], CounterRow.name != "revision")
        assert {("a", 1), ("a2", 7), ("b", 2), ("b2", 7)} <= set(found)

    database.run(act, Mode.WRITE)


def test_databases_of_one_kind_share_cached_sql(
    database: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(open_store(f"sqlite:///{tmp_path}/state.db")) as store:
        other = store.fleet.database
        monkeypatch.setattr(other, "write", None)  # it would generate the SQL again
        for one in (database, other):
            ports = one.run(partial(select, one, [AgentRow.port], AgentRow.name == "h1"), Mode.READ)
            assert ports == [(0,)]
