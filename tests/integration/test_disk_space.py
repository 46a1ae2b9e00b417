"""`gc` returns the space of deleted records in a SQLite file to the disk."""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.state import disk_space
from flowctl.state.store import Store, open_store
from tests.support import stores

MEGABYTE = 1024**2


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "state.db"


@pytest.fixture
def store(file: Path) -> Iterator[Store]:
    with closing(open_store(f"sqlite:///{file}")) as store:
        store.migrate()
        yield store


def fill_and_delete(store: Store) -> None:
    for number in range(10):
        store.traffic.recorder.commit(
            [stores.finished_commit(f"old{number}", result=os.urandom(MEGABYTE))]
        )
    store.traffic.calls.expire(stores.NOON + timedelta(days=1), 100, "")
    store.traffic.recorder.commit([stores.finished_commit("kept")])


def make_earlier(file: Path, *statements: str) -> None:
    """Give the file the format of earlier versions."""
    with closing(sqlite3.connect(file, isolation_level=None)) as connection:
        for statement in ("PRAGMA auto_vacuum = NONE", "VACUUM", *statements):
            connection.execute(statement)


def size_of(file: Path) -> int:
    return sum(part.stat().st_size for part in file.parent.glob("state.db*") if part.is_file())


@pytest.mark.parametrize("is_earlier", [False, True])
def test_the_files_shrink_while_others_have_them_open(
    store: Store, file: Path, monkeypatch: pytest.MonkeyPatch, is_earlier: bool
) -> None:
    with closing(sqlite3.connect(file)) as connection:
        empty_size = len(connection.serialize())
    if is_earlier:
        make_earlier(file)
    with closing(open_store(f"sqlite:///{file}")) as other:
        for _ in range(2):
            fill_and_delete(other)
            assert size_of(file) > 10 * MEGABYTE
            if not is_earlier:
                stores.beat(other, "host")
                monkeypatch.setattr(disk_space, "REWRITTEN_IN_USE", 0)
            assert store.disk_space.release() > 9 * MEGABYTE
            assert size_of(file) < empty_size + MEGABYTE / 10
            assert other.traffic.calls.result("kept") is not None
            is_earlier = False  # only the first time is it rewritten


def test_a_large_file_of_an_earlier_version_is_not_rewritten_under_daemons(
    store: Store, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_earlier(file)
    fill_and_delete(store)
    store.scheduling.acquire("scheduler", 600.0)
    monkeypatch.setattr(disk_space, "REWRITTEN_IN_USE", 0)
    with pytest.raises(Refused, match=r"MiB of .* are unused") as caught:
        store.disk_space.release()
    assert caught.value.remedy.startswith("flowctl down")


def test_tables_of_other_applications_are_not_rewritten(store: Store, file: Path) -> None:
    make_earlier(file, "CREATE TABLE customer (name TEXT)")
    fill_and_delete(store)
    with pytest.raises(Refused) as caught:
        store.disk_space.release()
    assert "other applications" in caught.value.remedy
