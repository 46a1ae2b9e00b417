"""A database that hangs or is locked: the deadline of the caller ends the wait, and `status` names the cause."""

import os
import signal
import sqlite3
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from flowctl.base.clock import within
from flowctl.base.config.settings import load
from flowctl.errors import StateUnavailable
from flowctl.features.monitoring.services import status
from flowctl.services.control import Control, open_control
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support.inbox import TIMEOUT
from tests.support.stores import apply, shop

FOR_EVER = 3 * TIMEOUT


@pytest.fixture
def long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a deadline of the caller ends a wait for the database."""
    monkeypatch.setattr("flowctl.state.backends.statement_timeout.LIMIT", FOR_EVER)
    for place in ("db.database", "backends.sqlite"):
        monkeypatch.setattr(f"flowctl.state.{place}.DATABASE_TIMEOUT", FOR_EVER)


def in_time(act: Callable[[], object]) -> None:
    """Run an act that has half a second; it must fail long before its own timeout."""

    def run() -> None:
        with within(0.5):
            act()

    with ThreadPoolExecutor(1) as pool, pytest.raises(StateUnavailable):
        pool.submit(run).result(TIMEOUT)


@pytest.mark.usefixtures("long_timeout")
def test_hung_postgres_is_abandoned_at_the_deadline(shared_postgres: PostgresServer) -> None:
    store = open_store(shared_postgres.database())
    store.migrate()
    server = psutil.Process(int((shared_postgres.folder / "server.pid").read_text()))
    stopped = [server, *server.children()]
    try:
        for process in stopped:
            os.kill(process.pid, signal.SIGSTOP)
        in_time(store.flows.networks)  # over a connection that is open
        in_time(store.flows.networks)  # over a new one
    finally:
        for process in reversed(stopped):
            os.kill(process.pid, signal.SIGCONT)
        store.close()


def test_a_read_only_postgres_is_noticed(shared_postgres: PostgresServer) -> None:
    url = shared_postgres.database()
    store = open_store(url)
    store.migrate()
    store.check_writable()
    name = url.rpartition("/")[2].partition("?")[0]
    shared_postgres.query(f"ALTER DATABASE {name} SET default_transaction_read_only = on")
    store.close()
    with within(0.5), pytest.raises(StateUnavailable, match="read-only"):
        store.check_writable()
    assert store.flows.networks() == []
    store.close()


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings) as opened:
        opened.store.migrate()
        yield opened


@pytest.fixture
def locked(control: Control) -> Iterator[Store]:
    """A SQLite file that another process has locked."""
    other = sqlite3.connect(control.settings.state.removeprefix("sqlite://"), isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    yield control.store
    other.execute("ROLLBACK")
    other.close()


@pytest.mark.usefixtures("long_timeout")
def test_wait_for_a_locked_file_ends_at_the_deadline(locked: Store) -> None:
    in_time(lambda: apply(locked, shop()))


@pytest.mark.usefixtures("locked")
def test_a_locked_database_is_a_problem(control: Control) -> None:
    with within(1.0):
        problems = status.read(control).problems
    assert "the database accepts no changes" in problems[0]
    assert "locked" in problems[0]
