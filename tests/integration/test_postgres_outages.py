"""A Postgres that restarts, dies, or loses an answer: the store goes on by itself."""

import os
import re
import signal
import threading
from collections.abc import Iterator
from typing import Any

import psycopg2
import pytest

from flowctl.errors import (
    Conflict,
    Misconfigured,
    OutcomeUnknown,
    StateDenied,
    StateUnavailable,
)
from flowctl.model.states import Desired
from flowctl.state.db import database
from flowctl.state.db.drivers import Mode
from flowctl.state.db.rows import bump_revision
from flowctl.state.store import Store, open_store
from tests.servers.ports import free_port
from tests.servers.postgres import PostgresServer
from tests.servers.proxy import Proxy
from tests.support.stores import apply, finished_commit, outgoing, shop

LONG = 240.0


@pytest.fixture
def url(postgres_server: PostgresServer) -> str:
    return postgres_server.migrated_database()


@pytest.fixture
def store(url: str) -> Iterator[Store]:
    opened = open_store(url)
    opened.migrate()
    yield opened
    opened.close()


def test_restart_between_two_queries_is_transparent(
    store: Store, postgres_server: PostgresServer
) -> None:
    apply(store, shop())
    for end in (postgres_server.stop, postgres_server.kill):
        end()
        postgres_server.start()
        assert [network.name for network in store.flows.networks()] == ["shop"]
        store.flows.restart("shop", "parse")
    assert store.flows.processor("parse").restarts == 2


@pytest.fixture
def long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give up only long after a server can have started, however slow the machine is."""
    monkeypatch.setattr("flowctl.state.db.database.DATABASE_TIMEOUT", LONG)


@pytest.mark.usefixtures("long_timeout")
def test_crash_during_a_transaction_retries_all_of_it(
    store: Store, postgres_server: PostgresServer
) -> None:
    apply(store, shop())
    database, before, tries = store._database, store.revision(), []

    def work() -> None:
        tries.append(1)
        bump_revision(database)
        if len(tries) == 1:
            postgres_server.kill()
            postgres_server.start()
        bump_revision(database, "shop")

    database.run(work, Mode.WRITE)
    assert len(tries) == 2
    assert store.revision() == before + 2


def test_outage_is_reported_promptly_and_recovers_automatically(
    store: Store, postgres_server: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Long enough for a second try: the first may still hear how the server said goodbye.
    monkeypatch.setattr("flowctl.state.db.database.DATABASE_TIMEOUT", 1.5)
    store.traffic.recorder.commit([finished_commit("c1")])
    postgres_server.stop()
    try:
        with pytest.raises(StateUnavailable) as caught:
            store.traffic.recorder.commit([finished_commit("c2", outgoing("d"))])
        assert re.fullmatch(r"postgresql://\S+: Connection refused", caught.value.message)
    finally:
        postgres_server.start()
    assert store.traffic.recorder.commit([finished_commit("c2", outgoing("d"))]).won == {"c2"}
    assert store.traffic.calls.get("c1").id == "c1"


@pytest.mark.usefixtures("long_timeout")
def test_many_threads_outlast_a_restart_on_one_connection(
    store: Store, postgres_server: PostgresServer
) -> None:
    going, failures = threading.Event(), []

    def work(number: int) -> None:
        for turn in range(40):
            try:
                store.traffic.recorder.commit(
                    [finished_commit(f"c{number}.{turn}", outgoing(f"d{number}.{turn}"))]
                )
            except StateUnavailable as error:
                failures.append(error)
            if turn == 5:
                going.set()

    threads = [threading.Thread(target=work, args=(number,)) for number in range(3)]
    for thread in threads:
        thread.start()
    assert going.wait(LONG)
    postgres_server.kill()
    postgres_server.start()
    for thread in threads:
        thread.join(LONG)
    assert failures == []
    assert len(store.traffic.calls.run("run")) == 120
    count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'flowctl'"
    assert postgres_server.query(count) == "1"


class _Deaf:
    """A connection that loses the server's answer to one COMMIT."""

    def __init__(self, connection: Any, *, before: bool) -> None:
        self._connection = connection
        self._before = before

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)

    def cursor(self) -> Any:
        return _DeafCursor(self._connection, self._connection.cursor(), before=self._before)


class _DeafCursor:
    def __init__(self, connection: Any, cursor: Any, *, before: bool) -> None:
        self._connection, self._cursor, self._before = connection, cursor, before

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cursor, name)

    def execute(self, sql: str, params: Any = None) -> None:
        if sql != "COMMIT":
            self._cursor.execute(sql, params)
            return
        if not self._before:
            self._cursor.execute(sql)
        self._connection.close()
        raise psycopg2.OperationalError("server closed the connection unexpectedly")


@pytest.mark.parametrize("before", [False, True])
def test_lost_commit_response_does_not_duplicate_writes(
    store: Store, monkeypatch: pytest.MonkeyPatch, before: bool
) -> None:
    """Neither when the server had committed, nor when the COMMIT never reached it."""
    network = apply(store, shop())
    driver = store._database.driver
    connect, made = driver.connect, []

    def deaf() -> Any:
        made.append(1)
        return _Deaf(connect(), before=before) if len(made) == 1 else connect()

    monkeypatch.setattr(driver, "connect", deaf)
    store.close()
    read = store.flows.processor("parse")
    written = store.flows.request("shop", "parse", Desired.PAUSED, receipt=read.receipt)
    assert written.requested_status is Desired.PAUSED
    assert store.flows.network("shop").revision == network.revision + 1
    assert len(made) == 2
    with pytest.raises(Conflict):
        store.flows.request("shop", "parse", Desired.RUNNING, receipt=read.receipt)


def test_server_that_hangs_during_the_commit_status_check_is_abandoned(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply(store, shop())
    monkeypatch.setattr("flowctl.state.backends.statement_timeout.LIMIT", 2.0)
    driver = store._database.driver
    connect, fate, made, stopped = driver.connect, driver.transaction_outcome, [], []

    def deaf() -> Any:
        made.append(1)
        return _Deaf(connect(), before=False) if len(made) == 1 else connect()

    def stop_then_check(cursor: Any, transaction: str) -> bool | None:
        if not stopped:
            stopped.append(cursor.connection.get_backend_pid())
            os.kill(stopped[0], signal.SIGSTOP)
        return fate(cursor, transaction)

    monkeypatch.setattr(driver, "connect", deaf)
    monkeypatch.setattr(driver, "transaction_outcome", stop_then_check)
    store.close()
    try:
        store.flows.restart("shop", "parse")
    finally:
        os.kill(stopped[0], signal.SIGCONT)
    assert store.flows.processor("parse").restarts == 1


def test_commit_outcome_is_unknown_if_the_server_stays_down(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply(store, shop())
    driver = store._database.driver
    connect, made = driver.connect, []

    def once() -> Any:
        made.append(1)
        if len(made) > 1:
            raise psycopg2.OperationalError("Connection refused")
        return _Deaf(connect(), before=False)

    monkeypatch.setattr(database, "DATABASE_TIMEOUT", 0.2)
    read = store.flows.processor("parse")
    monkeypatch.setattr(driver, "connect", once)
    store.close()
    with pytest.raises(OutcomeUnknown, match="unknown whether the change took effect"):
        store.flows.request("shop", "parse", Desired.PAUSED, receipt=read.receipt)
    monkeypatch.setattr(driver, "connect", connect)
    assert store.flows.processor("parse").requested_status is Desired.PAUSED


def test_lost_response_to_a_fast_path_commit_keeps_the_winners(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.revision()
    driver = store._database.driver
    connect, made = driver.connect, []

    def deaf() -> Any:
        made.append(1)
        return _Deaf(connect(), before=False) if len(made) == 1 else connect()

    monkeypatch.setattr(driver, "connect", deaf)
    store.close()
    assert store.traffic.recorder.commit([finished_commit("c1", outgoing("d1"))]).won == {"c1"}
    assert len(store.dump()["outbox"]) == 1


def test_dropped_connection_is_reopened(
    url: str, store: Store, postgres_server: PostgresServer
) -> None:
    proxy = Proxy(postgres_server.port)
    name = url.rpartition("/")[2]
    through = open_store(postgres_server.url_of(name, port=proxy.port))
    try:
        apply(through, shop())
        proxy.cut()
        assert through.revision() == 1
        proxy.cut()
        through.flows.restart("shop", "parse")
        assert through.revision() == 2
    finally:
        through.close()
        proxy.close()


def test_each_transaction_may_use_a_different_connection(
    store: Store, postgres_server: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As behind a transaction pooler: nothing may rest on the session."""
    monkeypatch.setattr(store._database.driver, "is_usable", lambda connection: False)
    apply(store, shop())
    store.traffic.recorder.commit([finished_commit("c1", outgoing("d1"))])
    lease = store.scheduling.acquire("me", 600)
    assert lease is not None
    store.fleet.place([], term=lease.term)
    assert store.flows.spec("shop") == shop()
    assert store.fleet.snapshot().revision == 1


def test_session_used_for_listen_does_not_accumulate_memory(store: Store) -> None:
    """As a transaction pooler lends it."""
    apply(store, shop())
    database = store._database
    database.run(lambda: database.execute("LISTEN flowctl"), Mode.READ)
    for _ in range(3):
        store.flows.restart("shop", "parse")
    assert store.revision() == 4
    assert not database.run(lambda: len(database.cursor().connection.notifies), Mode.READ)


def test_no_session_state_is_left_behind(store: Store) -> None:
    apply(store, shop())
    store.traffic.recorder.commit([finished_commit("c1")])

    def look() -> list[tuple[Any, ...]]:
        changed = (
            "SELECT name FROM pg_settings WHERE source = 'session'"
            " UNION ALL SELECT name FROM pg_prepared_statements"
            " UNION ALL SELECT locktype FROM pg_locks"
            " WHERE pid = pg_backend_pid() AND locktype = 'advisory'"
        )
        return list(store._database.execute(changed).fetchall())

    assert store._database.run(look, Mode.READ) == []


def test_hung_server_is_abandoned(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    apply(store, shop())
    monkeypatch.setattr("flowctl.state.backends.statement_timeout.LIMIT", 2.0)

    def backend() -> int:
        return int(store._database.execute("SELECT pg_backend_pid()").fetchone()[0])

    store.close()
    pid = store._database.run(backend, Mode.READ)
    os.kill(pid, signal.SIGSTOP)
    try:
        assert [network.name for network in store.flows.networks()] == ["shop"]
    finally:
        os.kill(pid, signal.SIGCONT)
    assert store._database.run(backend, Mode.READ) != pid


def test_deadlocked_transactions_both_finish(store: Store, url: str) -> None:
    apply(store, shop())
    other = open_store(url)
    both = threading.Barrier(2)
    tries: list[str] = []

    def lock(mine: Store, first: str, second: str) -> None:
        def work() -> None:
            tries.append(first)
            _touch(mine, first)
            if tries.count(first) == 1:
                both.wait(LONG)
            _touch(mine, second)

        mine._database.run(work, Mode.WRITE)

    thread = threading.Thread(target=lock, args=(other, "parse", "store"))
    thread.start()
    lock(store, "store", "parse")
    thread.join(LONG)
    assert not thread.is_alive()
    other.close()
    assert [processor.restarts for processor in store.flows.processors()] == [2, 2]
    assert len(tries) == 3


def _touch(store: Store, name: str) -> None:
    store._database.execute("UPDATE processor SET restarts = restarts + 1 WHERE name = %s", (name,))


@pytest.mark.parametrize(
    ("path", "expected"),
    [("nodb", "does not exist"), ("?no_such_option=1", "invalid URI query parameter")],
)
def test_wrong_address_is_reported_immediately(
    postgres_server: PostgresServer, path: str, expected: str
) -> None:
    url = postgres_server.url_of("x").removesuffix("x") + path
    store = open_store(url)
    with pytest.raises(Misconfigured, match=expected):
        store.revision()


def test_a_refused_user_is_denied_and_may_be_let_in_later(postgres_server: PostgresServer) -> None:
    store = open_store(postgres_server.url.replace("flow@", "nobody@"))
    with pytest.raises(StateDenied, match=r"role .* does not exist"):
        store.revision()
    postgres_server.query("CREATE ROLE nobody SUPERUSER LOGIN")
    try:
        assert store.schema()[0] == 0
    finally:
        store.close()
        postgres_server.query("DROP ROLE nobody")


def test_recreated_database_counts_as_a_temporary_outage(
    store: Store, url: str, postgres_server: PostgresServer
) -> None:
    apply(store, shop())
    name = url.rpartition("/")[2]
    end = f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"
    postgres_server.query(end)
    postgres_server.query(f'ALTER DATABASE "{name}" RENAME TO aside')
    with pytest.raises(StateUnavailable, match="does not exist"):
        store.revision()
    with pytest.raises(Misconfigured, match="does not exist"):
        open_store(url).revision()
    postgres_server.query(f'ALTER DATABASE aside RENAME TO "{name}"')
    assert store.revision() == 1


def test_password_is_never_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flowctl.state.db.database.DATABASE_TIMEOUT", 0.0)
    store = open_store(f"postgresql://me:s3cret-canary@127.0.0.1:{free_port()}/x")
    with pytest.raises(StateUnavailable) as caught:
        store.revision()
    assert "s3cret-canary" not in str(caught.value)
    assert "me:***@127.0.0.1" in str(caught.value)


def test_listeners_resume_after_a_restart(
    store: Store, url: str, postgres_server: PostgresServer
) -> None:
    notified = threading.Event()
    apply(store, shop())
    listener = store.listen(notified.set)
    try:
        for end in (postgres_server.stop, postgres_server.kill):
            assert notified.wait(60)
            assert listener.is_listening
            end()
            notified.clear()
            postgres_server.start()
        # It begins by telling: a change may have gone by while nobody listened.
        assert notified.wait(60)
        notified.clear()
        store.flows.restart("shop", "parse")
        assert notified.wait(60)
    finally:
        listener.close()
    assert not listener.is_alive()
