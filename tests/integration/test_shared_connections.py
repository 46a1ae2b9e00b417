"""The workers of one agent share their connections to Postgres."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from threading import Event
from typing import Any

import psycopg2
import pytest

from flowctl.errors import InvalidInput, SchemaMismatch, StateDenied
from flowctl.model.ids import new_id
from flowctl.state.backends import lending
from flowctl.state.backends import shared_postgres as sharing
from flowctl.state.backends.worker_channel import WorkerSockets
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.cluster import until

Open = Callable[[], Store]
OTHER_WORKER = """
import pathlib, sys
from flowctl.state.db.drivers import Mode
from flowctl.state.store import open_store
database = open_store(sys.argv[1], shared=pathlib.Path(sys.argv[2]))._database
def work():
    database.execute("INSERT INTO note VALUES (1)")
    print(flush=True)
    sys.stdin.read()
database.run(work, Mode.WRITE)
"""


@pytest.fixture
def url(shared_postgres: PostgresServer) -> str:
    """A migrated database with a table `note`, which allows 3 connections for the workers of one agent."""
    name = f"shared_{new_id()[-8:]}"
    shared_postgres.query(f"CREATE ROLE {name} LOGIN CONNECTION LIMIT 12")
    shared_postgres.query(f"CREATE DATABASE {name} OWNER {name}")
    url = f"postgresql://{name}@127.0.0.1:{shared_postgres.port}/{name}"
    with closing(open_store(url)) as store:
        store.migrate()
        query(store, "CREATE TABLE note (number int); SELECT 1")
    return url


@pytest.fixture
def worker(url: str, tmp_path: Path) -> Iterator[Open]:
    with ExitStack() as stack:
        yield lambda: stack.enter_context(closing(open_store(url, shared=tmp_path)))


@pytest.fixture
def never_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sharing, "BUSY", 1000.0)


def query(store: Store, sql: str, *params: object) -> Any:
    database = store._database
    return database.run(lambda: database.execute(sql, params).fetchone()[0], Mode.READ)


def backend(store: Store) -> int:
    return int(query(store, "SELECT pg_backend_pid()"))


@contextmanager
def in_transaction(url: str, folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Yield another worker process, which has written a note and not committed it."""
    command = [sys.executable, "-c", OTHER_WORKER, url, str(folder)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout
            assert process.stdout.readline()
            yield process
        finally:
            process.kill()


@pytest.mark.usefixtures("never_busy")
def test_a_borrowed_connection_gives_the_same_rows_and_errors(worker: Open) -> None:
    lender, borrower = worker(), worker()
    assert backend(lender) == backend(borrower)
    stores.apply(borrower, stores.shop())
    assert borrower.dump() == lender.dump()
    for blob in (b"\0\xff" * 500_000, memoryview(b"a"), psycopg2.Binary(b"b")):
        assert query(borrower, "SELECT %s", blob) == bytes(query(lender, "SELECT %s", blob))
    with pytest.raises(InvalidInput, match="NUL"):
        query(borrower, "SELECT %s", "\0")
    with pytest.raises(InvalidInput, match="division by zero"):
        query(borrower, "SELECT 1 / 0")
    with pytest.raises(StateDenied, match="permission denied for table pg_authid"):
        query(borrower, "SELECT 1 FROM pg_authid")
    lender.drop()
    with pytest.raises(SchemaMismatch):
        borrower.revision()


def test_connections_follow_the_work(
    worker: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lending, "_LIMIT_INTERVAL", 0.0)
    monkeypatch.setattr(sharing, "REVIEW_INTERVAL", 0.1)
    workers, over, seen = [worker() for _ in range(12)], Event(), set()

    def work(store: Store) -> int:
        database, done = store._database, 0
        while not over.is_set():
            sql = "INSERT INTO note SELECT 1 FROM pg_sleep(0.005) RETURNING pg_backend_pid()"
            seen.add(database.run(lambda: database.execute(sql).fetchone()[0], Mode.WRITE))  # noqa: B023
            done += 1
        return done

    with ThreadPoolExecutor(len(workers)) as pool:
        counts = pool.map(work, workers)
        try:
            until(lambda: len(seen) >= 3, "busy workers open more connections")
        finally:
            over.set()
    assert query(workers[0], "SELECT count(*) FROM note") == sum(counts)
    assert len(list(tmp_path.glob("*.lock"))) == 3  # one for each connection that was ever tried
    monkeypatch.setattr(sharing, "BUSY", 1000.0)
    monkeypatch.setattr(sharing, "CALM_AFTER", 0.1)
    until(lambda: len({backend(store) for store in workers}) == 1, "calm workers share one")


@pytest.mark.usefixtures("never_busy")
def test_a_lost_connection_is_replaced_once(worker: Open, shared_postgres: PostgresServer) -> None:
    workers = [worker() for _ in range(3)]
    (first,) = {backend(store) for store in workers}
    workers[0].close()
    (second,) = {backend(store) for store in reversed(workers)}
    shared_postgres.query(f"SELECT pg_terminate_backend({second})")
    until(lambda: backend(workers[0]) not in (first, second), "a new connection")
    assert len({backend(store) for store in workers}) == 1


@pytest.mark.parametrize("role", ["lender", "borrower"])
@pytest.mark.parametrize("fate", [signal.SIGKILL, signal.SIGSTOP])
def test_a_killed_or_suspended_worker_stops_no_other(
    url: str, tmp_path: Path, worker: Open, monkeypatch: pytest.MonkeyPatch, role: str, fate: int
) -> None:
    monkeypatch.setattr(sharing, "FIRST_WAIT", 0.2)
    if role == "borrower":
        worker().revision()
    with in_transaction(url, tmp_path) as other:
        os.kill(other.pid, fate)
        for store in (worker(), worker()):
            assert query(store, "SELECT count(*) FROM note") == 0


def test_a_process_without_the_url_gets_nothing(worker: Open, tmp_path: Path) -> None:
    worker().revision()
    (path,) = tmp_path.glob("*-0")
    with socket.socket(socket.AF_UNIX) as line, suppress(ConnectionResetError):
        line.connect(f"/proc/self/fd/{(folder := os.open(tmp_path, os.O_PATH))}/{path.name}")
        os.close(folder)
        line.sendall(bytes(64))
        with line.makefile("rb") as reader:
            assert len(reader.read()) == 64  # the challenge and the proof, then the end
    assert WorkerSockets(tmp_path, "another URL").numbers() == []


def test_a_worker_without_a_writable_folder_connects_alone(url: str, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with closing(open_store(url, shared=tmp_path / "file" / "folder")) as store:
        assert backend(store)
