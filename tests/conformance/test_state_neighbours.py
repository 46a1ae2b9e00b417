"""An installation changes only what it has created, in a database that others use as well."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from flowctl.errors import Conflict, Denied, InvalidInput, SchemaMismatch
from flowctl.state.requests.message_spool import COLUMNS
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support import stores

_OBJECTS = """
SELECT relname::text FROM pg_class WHERE relnamespace = 'public'::regnamespace
UNION SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace
"""


def execute(url: str, *statements: str) -> list[tuple[Any, ...]]:
    """Execute statements as another application; return the rows of the last."""
    is_file = url.startswith("sqlite:")
    connection = (
        sqlite3.connect(url.removeprefix("sqlite://")) if is_file else psycopg2.connect(url)
    )
    with closing(connection):
        cursor = connection.cursor()
        for statement in statements:
            cursor.execute(statement)
        rows = cursor.fetchall() if cursor.description else []
        connection.commit()
        return rows


def objects(url: str) -> set[str]:
    of_file = "SELECT name FROM sqlite_master WHERE name NOT LIKE 'sqlite_%'"
    return {name for (name,) in execute(url, of_file if url.startswith("sqlite:") else _OBJECTS)}


def dump_of(store: Store) -> list[str]:
    parts: list[bytes] = []
    store.dumps.dump(parts.append)
    return b"".join(parts).decode().splitlines()


@pytest.fixture(params=["sqlite", "postgres"])
def url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path / 'shared.db'}"
    return str(request.getfixturevalue("postgres_empty_url"))


@pytest.fixture
def shared(url: str) -> Iterator[Store]:
    with closing(open_store(url)) as store:
        yield store


@pytest.fixture(scope="module")
def dump(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    with closing(open_store(f"sqlite:///{tmp_path_factory.mktemp('dump') / 'state.db'}")) as store:
        stores.migrate(store)
        return dump_of(store)


@pytest.mark.parametrize(
    ("table", "columns"),
    [
        ("task", "7 AS id"),
        ("schema_version", "'1.2' AS version, 'V1__init.sql' AS script"),
        ("schema_version", "3 AS version, 'users' AS name, 0 AS applied_at"),
    ],
)
def test_a_table_of_the_same_name_is_named_and_kept(
    url: str, shared: Store, dump: list[str], table: str, columns: str
) -> None:
    rows = execute(url, f"CREATE TABLE {table} AS SELECT {columns}", f"SELECT * FROM {table}")
    with pytest.raises(SchemaMismatch, match="schema version 0"):
        shared.flows.networks()
    for operation in (
        shared.migrate,
        lambda: shared.dumps.restore(iter(dump), "dump"),
        lambda: shared.dumps.restore(iter(dump), "dump", replace=True),
    ):
        with pytest.raises(Conflict, match=table) as caught:
            operation()
        assert "another application" in caught.value.remedy
    shared.drop()
    assert objects(url) == {table}
    assert execute(url, f"SELECT * FROM {table}") == rows


def test_a_table_with_a_name_of_a_later_version_is_kept(url: str, shared: Store) -> None:
    execute(url, "CREATE TABLE token AS SELECT 1 AS id", "CREATE TABLE account AS SELECT 1 AS id")
    shared._schema.migrate_to(14)
    with pytest.raises(Conflict, match="token"):
        shared.migrate()
    shared.drop()
    assert objects(url) == {"token", "account"}


@pytest.mark.slow
def test_backup_restore_and_drop_leave_other_tables_and_nothing_else(
    url: str, shared: Store, dump: list[str]
) -> None:
    execute(url, "CREATE TABLE sent_message AS SELECT 7 AS id")
    shared.migrate()
    shared.sent_messages.keep_sent("test")
    shared.sent_messages.forget_sent("test")
    shared.dumps.restore(iter(dump), "dump", replace=True)
    altered = [line.replace('"table":"sample"', '"table":"sent_message"') for line in dump]
    with pytest.raises(InvalidInput, match='no table "sent_message"'):
        shared.dumps.restore(iter(altered), "dump", replace=True)
    shared.sent_messages.keep_sent("test")
    shared.drop()
    assert objects(url) == {"sent_message"}
    assert execute(url, "SELECT * FROM sent_message") == [(7,)]


def test_drop_removes_the_table_of_earlier_backups(url: str, shared: Store) -> None:
    shared.migrate()
    execute(url, f"CREATE TABLE sent_message AS SELECT {', '.join(COLUMNS)} FROM outbox")
    shared.drop()
    assert objects(url) == set()


def test_a_view_of_another_application_stops_the_drop(postgres_empty_url: str) -> None:
    with closing(open_store(postgres_empty_url)) as store:
        store.migrate()
        execute(postgres_empty_url, "CREATE VIEW report AS SELECT id FROM call")
        with pytest.raises(Conflict, match="view report") as caught:
            store.drop()
        assert "did not create" in caught.value.remedy
        store.check_schema()


def test_an_installation_later_in_the_search_path_is_kept(shared_postgres: PostgresServer) -> None:
    name = shared_postgres.database().rpartition("/")[2]
    url = shared_postgres.url_of(name)
    with (
        closing(open_store(url)) as first,
        closing(open_store(f"{url}?options=-csearch_path%3Dsecond,public")) as second,
    ):
        first.migrate()
        first.sent_messages.keep_sent("test")
        before = objects(url)
        execute(url, "CREATE SCHEMA second")
        second.migrate()
        second.drop()
        assert objects(url) == before


def test_a_schema_without_the_right_to_create_has_a_remedy(shared_postgres: PostgresServer) -> None:
    name = shared_postgres.database().rpartition("/")[2]
    shared_postgres.query(
        f"CREATE ROLE guest_{name} LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC", database=name
    )
    url = shared_postgres.url_of(name).replace("flow@", f"guest_{name}@")
    with closing(open_store(url)) as store, pytest.raises(Denied) as caught:
        store.migrate()
    assert "CREATE SCHEMA" in caught.value.remedy


def test_rows_of_all_tables_can_be_deleted_under_a_publication(
    shared_postgres: PostgresServer, postgres_empty_url: str
) -> None:
    name = postgres_empty_url.rpartition("/")[2]
    shared_postgres.query("CREATE PUBLICATION everything FOR ALL TABLES", database=name)
    with closing(open_store(postgres_empty_url)) as store:
        store.migrate()
        store.sent_messages.keep_sent("test")
        store.sent_messages.forget_sent("test")
    tables = execute(postgres_empty_url, "SELECT tablename FROM pg_publication_tables")
    assert {("sample",), ("flowctl_sent_message",)} < set(tables)
    execute(postgres_empty_url, *(f'DELETE FROM "{table}"' for (table,) in tables))
