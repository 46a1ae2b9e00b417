"""SQLite under several processes: writers that block, die and fork."""

import os
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.base.system.write_lock import Gate
from flowctl.errors import StateUnavailable
from flowctl.state.backends.sqlite import SqliteDriver
from flowctl.state.store import Store, open_store
from tests.support.inbox import TIMEOUT
from tests.support.stores import apply, finished_commit, shop

ROOT = Path(__file__).parents[2]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "state.db"


@pytest.fixture
def store(path: Path) -> Iterator[Store]:
    opened = open_store(f"sqlite:///{path}")
    opened.migrate()
    yield opened
    opened.close()


def _python(code: str, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", code, *arguments],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    )


_COMMIT_FOR_EVER = """
import sys
from itertools import count
from flowctl.state.store import open_store
from tests.support.stores import finished_commit, outgoing
store = open_store(sys.argv[1])
for n in count():
    won = store.traffic.recorder.commit([finished_commit(f"{n}.{i}", outgoing(f"d{n}.{i}")) for i in range(8)]).won
    assert len(won) == 8
    print(n, flush=True)
"""


def test_confirmed_writes_of_a_killed_writer_persist(store: Store, path: Path) -> None:
    writer = _python(_COMMIT_FOR_EVER, f"sqlite:///{path}")
    assert writer.stdout is not None
    reported = [int(writer.stdout.readline()) for _ in range(25)]
    writer.kill()
    reported += [int(line) for line in writer.stdout.read().split()]
    writer.wait()
    writer.stdout.close()
    dumped = store.dump()
    calls = {row["id"] for row in dumped["call"]}
    assert {f"{n}.{i}" for n in reported for i in range(8)} <= calls
    assert len(calls) % 8 == 0
    assert {row["owner"] for row in dumped["outbox"]} == calls
    assert {row["call_id"] for row in dumped["result"]} == calls
    store.traffic.recorder.commit([finished_commit("after")])


def test_lock_of_another_writer_is_awaited_and_then_reported(
    store: Store, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.state.db.database.DATABASE_TIMEOUT", 0.1)
    monkeypatch.setattr("flowctl.state.backends.sqlite.DATABASE_TIMEOUT", 0.1)
    store.close()
    other = sqlite3.connect(path, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    with pytest.raises(StateUnavailable, match="locked") as caught:
        apply(store, shop())
    assert caught.value.remedy == "another process is writing"
    assert store.flows.networks() == []
    other.execute("COMMIT")
    other.close()
    apply(store, shop())


def test_a_writer_does_not_overtake_the_one_whose_turn_it_is(
    store: Store, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(Gate(Path(f"{path}.turns"))) as other:
        other.enter(TIMEOUT)  # it has not locked the database yet, so SQLite would admit any writer
        with monkeypatch.context() as patch:
            patch.setattr("flowctl.state.db.database.DATABASE_TIMEOUT", 0.05)
            patch.setattr("flowctl.state.backends.sqlite.DATABASE_TIMEOUT", 0.05)
            with pytest.raises(StateUnavailable, match="holds the write lock"):
                apply(store, shop())
        other.leave()
        apply(store, shop())
        other.enter(TIMEOUT)  # the commit has ended the turn


def test_a_reader_blocks_no_writer(store: Store, path: Path) -> None:
    apply(store, shop())
    reader = sqlite3.connect(path, isolation_level=None)
    reader.execute("BEGIN")
    assert reader.execute("SELECT count(*) FROM network").fetchone() == (1,)
    store.flows.restart("shop", "parse")
    reader.execute("COMMIT")
    reader.close()


_FORK = """
import os, sys
from flowctl.state.store import open_store
from tests.support.stores import finished_commit
store = open_store(sys.argv[1])
store.traffic.recorder.commit([finished_commit("before")])
child = os.fork()
if child == 0:
    store.traffic.recorder.commit([finished_commit("child")])
    os._exit(0)
store.traffic.recorder.commit([finished_commit("parent")])
assert os.waitpid(child, 0)[1] == 0
assert len(store.traffic.calls.run("run")) == 3
store.close()
"""


def test_a_fork_opens_its_own_connection(store: Store, path: Path) -> None:
    process = _python(_FORK, f"sqlite:///{path}")
    assert process.wait(TIMEOUT) == 0
    assert process.stdout is not None
    process.stdout.close()


def test_exiting_threads_close_their_connections(store: Store, path: Path) -> None:
    for _ in range(20):
        thread = threading.Thread(target=store.revision)
        thread.start()
        thread.join()
    fds = Path("/proc/self/fd")
    held = [entry for entry in fds.iterdir() if _target(entry).startswith(str(path))]
    assert len(held) <= 6


def _target(entry: Path) -> str:
    try:
        return str(entry.readlink())
    except OSError:
        return ""


@pytest.mark.parametrize(("option", "level"), [("", 2), ("?synchronous=normal", 1)])
def test_commit_is_synced_unless_the_url_disables_it(path: Path, option: str, level: int) -> None:
    from flowctl.state.db.drivers import Mode

    store = open_store(f"sqlite:///{path}{option}")
    store.migrate()
    assert _pragma(store, "journal_mode", Mode.WRITE) == "wal"
    assert _pragma(store, "synchronous", Mode.WRITE) == level
    assert _pragma(store, "synchronous", Mode.LOSSY) == 1
    assert _pragma(store, "synchronous", Mode.HOT) == level
    assert _pragma(store, "foreign_keys", Mode.WRITE) == 1
    store.close()


def _pragma(store: Store, name: str, mode: object) -> object:
    def look() -> object:
        return store._database.execute(f"PRAGMA {name}").fetchone()[0]

    return store._database.run(look, mode)  # type: ignore[arg-type]


def test_moved_file_is_detected_and_its_replacement_is_used(
    store: Store, path: Path, tmp_path: Path
) -> None:
    apply(store, shop())
    path.rename(tmp_path / "aside.db")
    with pytest.raises(StateUnavailable):
        store.revision()
    with closing(open_store(f"sqlite:///{path}")) as other:
        other.migrate()
    assert store.revision() == 0
    apply(store, shop())
    assert store.revision() == 1


def test_many_look_ups_leave_transactions_as_they_were(store: Store, path: Path) -> None:
    driver = SqliteDriver(f"sqlite:///{path}")
    looks = [(number,) for number in range(100)]
    with closing(driver.connect()) as connection:
        cursor = connection.cursor()
        assert driver.look_up(cursor, "SELECT {0}", looks) == looks
        assert not connection.in_transaction
        with pytest.raises(sqlite3.OperationalError):
            driver.look_up(cursor, "SELECT {0} FROM missing", looks)
        assert not connection.in_transaction
        cursor.execute("BEGIN")
        driver.look_up(cursor, "SELECT {0}", looks)
        assert connection.in_transaction
