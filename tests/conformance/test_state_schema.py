"""Migrations, connections and the store as a whole, on both databases."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from flowctl.errors import InvalidInput, Misconfigured, SchemaMismatch
from flowctl.state.backends import statement_timeout
from flowctl.state.db import postgres_commit
from flowctl.state.schema import Schema
from flowctl.state.store import Store, open_store
from tests.support.cluster import until
from tests.support.inbox import TIMEOUT
from tests.support.stores import apply, beat, finished_commit, shop


def test_empty_database_reports_the_missing_schema(fresh_url: str) -> None:
    store = open_store(fresh_url)
    assert store.schema()[0] == 0
    with pytest.raises(SchemaMismatch, match="has schema version 0"):
        store.check_schema()
    with pytest.raises(SchemaMismatch) as caught:
        store.flows.networks()
    assert "flowctl db migrate" in caught.value.remedy
    store.close()


def test_migrating_is_done_once(fresh_url: str) -> None:
    store = open_store(fresh_url)
    done = store.migrate()
    assert done[0] == "0001_ground"
    assert store.migrate() == []
    store.check_schema()
    assert store.revision() == 0
    store.close()


@pytest.mark.slow
def test_concurrent_migrations_run_once(fresh_url: str) -> None:
    done: list[list[str]] = []

    def migrate() -> None:
        store = open_store(fresh_url)
        done.append(store.migrate())
        store.close()

    threads = [threading.Thread(target=migrate) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT)
    assert sorted(map(bool, done)) == [False, False, False, True]


@pytest.mark.parametrize("was_interrupted", [False, True])
def test_calls_are_recorded_while_postgres_builds_their_index(
    postgres_empty_url: str, was_interrupted: bool
) -> None:
    is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('call_run_status')"
    write = "UPDATE call SET outputs = 0"
    with (
        closing(open_store(postgres_empty_url)) as store,
        closing(psycopg2.connect(postgres_empty_url)) as long_writer,
        closing(psycopg2.connect(postgres_empty_url)) as other,
        ThreadPoolExecutor(1) as thread,
    ):
        Schema(store._database).migrate_to(43)
        other.autocommit = True
        cursor = other.cursor()

        def rows_of(query: str) -> list[tuple[object, ...]]:
            cursor.execute(query)
            return cursor.fetchall()

        def is_waiting() -> bool:
            with long_writer.cursor() as observer:
                observer.execute("SELECT 1 FROM pg_locks WHERE NOT granted")
                return bool(observer.fetchall())

        long_writer.cursor().execute(write)  # a build waits for the end of this transaction
        if was_interrupted:
            create = "CREATE INDEX CONCURRENTLY call_run_status ON call (run_id)"
            build = thread.submit(cursor.execute, create)
            until(is_waiting, "the build waits")
            other.cancel()  # a pooler would not keep a timeout of the session
            with pytest.raises(psycopg2.errors.QueryCanceled):
                build.result(TIMEOUT)
        migration = thread.submit(store.migrate)
        try:
            until(is_waiting, "the migration waits")
            cursor.execute(f"SET LOCAL lock_timeout = '1s'; {write}")
            assert rows_of(is_valid) == [(False,)]
        finally:
            long_writer.commit()
        assert migration.result(TIMEOUT)
        assert rows_of(is_valid) == [(True,)]


def test_a_migration_may_take_long(
    postgres_empty_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(open_store(postgres_empty_url)) as store:
        Schema(store._database).migrate_to(43)
        limits = []

        def apply_slowly(self: Schema, _number: int, name: str) -> str:
            query = "SELECT current_setting('statement_timeout'), pg_sleep(0.4)"
            limits.append(self.database.execute(query).fetchone()[0])
            return name

        monkeypatch.setattr(statement_timeout, "LIMIT", 0.5)
        monkeypatch.setattr(Schema, "_apply", apply_slowly)
        monkeypatch.setattr(postgres_commit, "install", lambda _: None)
        assert len(store.migrate()) == len(limits)
        assert set(limits) == {"0"}


def test_daemons_accept_a_newer_schema_unless_it_excludes_them(fresh_url: str) -> None:
    store = open_store(fresh_url)
    with pytest.raises(SchemaMismatch):
        store.check_compatible()
    store.migrate()
    _, required = store.schema()
    row = "INSERT INTO schema_version VALUES ({0}, '{0:04}_{1}.sql', 0)"
    _execute(store, row.format(required + 1, "notes"))
    _execute(store, row.format(required + 2, f"drop_needs_{required:04}"))
    store.check_compatible()
    _execute(store, row.format(required + 3, f"split_needs_{required + 1:04}"))
    _execute(store, row.format(required + 4, "notes"))
    with pytest.raises(SchemaMismatch, match=f"has schema version {required + 4}"):
        store.check_compatible()
    store.close()


def test_a_newer_schema_is_refused(fresh_url: str) -> None:
    store = open_store(fresh_url)
    store.migrate()
    _, required = store.schema()
    _execute(store, f"INSERT INTO schema_version VALUES ({required + 1}, 'later', 0)")
    with pytest.raises(SchemaMismatch, match="has schema") as caught:
        store.check_schema()
    assert caught.value.found == required + 1
    with pytest.raises(SchemaMismatch):
        store.migrate()
    store.close()


def test_tables_match_the_models(store: Store) -> None:
    from flowctl.state.db.all_tables import ALL
    from flowctl.state.db.tables import table_name

    store.revision()
    dumped = {name: set(_columns(store, name)) for name in map(table_name, ALL)}
    believed = {table_name(table): set(table._meta.columns) for table in ALL}
    extra = {name: dumped[name] - believed[name] for name in dumped}
    assert {
        name: believed[name] - dumped[name] for name in dumped if believed[name] - dumped[name]
    } == {}
    extra["event"].discard("written_by")  # only Postgres has it
    # Workers of the previous release still write this column.
    assert {name: columns for name, columns in extra.items() if columns} == {
        "worker_report": {"release_expires_at"}
    }


@pytest.mark.slow
def test_drop_removes_everything_and_migrate_recreates_it(fresh_url: str) -> None:
    store = open_store(fresh_url)
    store.migrate()
    apply(store, shop())
    store.drop()
    assert store.schema()[0] == 0
    store.migrate()
    assert store.flows.networks() == []
    store.close()


def test_a_dump_is_plain_json_of_everything(store: Store) -> None:
    apply(store, shop())
    beat(store, "host")
    dumped = json.loads(json.dumps(store.dump()))
    assert [row["name"] for row in dumped["processor"]] == ["parse", "store"]
    assert dumped["agent"][0]["name"] == "host"


def test_check_names_the_database(store: Store, state_url: str) -> None:
    line = store.check()
    assert line.endswith(": ok")
    assert line.startswith("SQLite 3" if state_url.startswith("sqlite") else "Postgres 1")


def test_a_closed_store_opens_again(store: Store) -> None:
    apply(store, shop())
    store.close()
    assert [network.name for network in store.flows.networks()] == ["shop"]


def test_unknown_database_type_is_reported() -> None:
    with pytest.raises(Misconfigured, match="mysql"):
        open_store("mysql://host/db")


def test_a_sqlite_url_must_be_absolute() -> None:
    with pytest.raises(Misconfigured, match="invalid database URL"):
        open_store("sqlite://state.db").revision()


def test_reading_does_not_create_the_file(tmp_path: Path) -> None:
    store = open_store(f"sqlite:///{tmp_path / 'none.db'}")
    with pytest.raises(SchemaMismatch):
        store.flows.networks()
    assert list(tmp_path.iterdir()) == []


def test_the_file_is_private(tmp_path: Path) -> None:
    path = tmp_path / "made" / "state.db"
    store = open_store(f"sqlite:///{path}")
    store.migrate()
    assert path.stat().st_mode & 0o077 == 0
    store.close()


def test_non_database_file_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "state.db"
    path.write_text("this is not a database, it is a long letter to a friend " * 20)
    store = open_store(f"sqlite:///{path}")
    with pytest.raises(Misconfigured, match="not a database"):
        store.check_schema()
    store.close()


def _execute(store: Store, sql: str) -> None:
    from flowctl.state.db.drivers import Mode

    store._database.run(lambda: store._database.execute(sql), Mode.WRITE)


def _columns(store: Store, table: str) -> list[str]:
    from flowctl.state.db.drivers import Mode

    def look() -> list[str]:
        cursor = store._database.execute(f'SELECT * FROM "{table}" LIMIT 0')
        return [column[0] for column in cursor.description]

    return store._database.run(look, Mode.READ)


@pytest.fixture
def fresh_url(state_url: str, tmp_path: Path, request: pytest.FixtureRequest) -> str:
    """The URL of a database in which nothing is."""
    if state_url.startswith("sqlite"):
        return f"sqlite:///{tmp_path / 'fresh.db'}"
    return str(request.getfixturevalue("postgres_empty_url"))


def test_an_older_schema_is_named(fresh_url: str) -> None:
    store = open_store(fresh_url)
    store.migrate()
    _execute(store, "DELETE FROM schema_version WHERE version > 1")
    _execute(store, "ALTER TABLE processor RENAME COLUMN error TO trouble")
    found, required = store.schema()
    with pytest.raises(SchemaMismatch) as caught:
        store.flows.processors()
    assert (caught.value.found, caught.value.required) == (found, required)
    store.close()


def test_unstorable_value_is_invalid_input(store: Store) -> None:
    with pytest.raises(InvalidInput):
        store.traffic.recorder.commit([finished_commit("c1", attempt=2**70)])
    with pytest.raises(InvalidInput):
        store.flows.network("half \ud800")
    store.traffic.recorder.commit([finished_commit("c1")])


def test_data_from_a_newer_version_is_reported(store: Store) -> None:
    apply(store, shop())
    _execute(store, "UPDATE processor SET spec = '{\"name\": 1}'")
    with pytest.raises(
        Misconfigured, match="contains a spec that this version of flowctl cannot read"
    ):
        store.flows.processors()
