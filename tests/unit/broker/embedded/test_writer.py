"""When the disk is waited for: at once where somebody asked for it, a moment later where nobody did."""

import os
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.base.clock import SystemClock
from flowctl.base.system.write_lock import Gate
from flowctl.broker.embedded.sessions import sessions_folder
from flowctl.broker.embedded.writer import Writer
from flowctl.errors import BrokerUnavailable
from tests.support.cluster import until
from tests.support.inbox import TIMEOUT


class Disk:
    """Counts what is synced."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.synced = threading.Semaphore(0)
        self.count = 0
        monkeypatch.setattr(os, "fdatasync", self._sync)

    def _sync(self, _number: int) -> None:
        self.count += 1
        self.synced.release()


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Disk:
    return Disk(monkeypatch)


@pytest.fixture
def writer(tmp_path: Path, disk: Disk) -> Iterator[Writer]:
    made = Writer(tmp_path / "broker.db", SystemClock(), "test")
    yield made
    made.close()


def test_durable_write_returns_only_after_sync(writer: Writer, disk: Disk) -> None:
    assert writer.submit(lambda tx: tx.now > 0).result(TIMEOUT)
    assert disk.count == 1


def test_unawaited_write_is_synced_soon_without_further_work(writer: Writer, disk: Disk) -> None:
    writer.submit(lambda _tx: None, sync=False).result(TIMEOUT)
    assert disk.synced.acquire(timeout=TIMEOUT)
    assert disk.count == 1


def test_an_idle_writer_lets_the_caller_write_and_syncs_later(writer: Writer, disk: Disk) -> None:
    writer.call(lambda _tx: None)
    assert disk.synced.acquire(timeout=TIMEOUT)
    threads: list[threading.Thread] = []

    def is_run_here() -> bool:  # the thread of the writer may not have finished its turn yet
        ran = threading.Event()
        writer.run_if_idle(lambda _tx: (threads.append(threading.current_thread()), ran.set()))
        assert ran.wait(TIMEOUT)
        return threads[-1] is threading.current_thread()

    until(is_run_here, "the caller writes")
    assert disk.synced.acquire(timeout=TIMEOUT)


def test_a_busy_writer_does_the_work_itself_afterwards(writer: Writer) -> None:
    began, go_on, done = threading.Event(), threading.Event(), threading.Event()
    writer.submit(lambda _tx: began.set() or go_on.wait(TIMEOUT))
    assert began.wait(TIMEOUT)
    writer.run_if_idle(lambda _tx: done.set())
    assert not done.is_set()
    go_on.set()
    assert done.wait(TIMEOUT)


def test_a_caller_that_cannot_wait_leaves_its_work_to_the_writer(
    writer: Writer, tmp_path: Path
) -> None:
    writer.call(lambda _tx: None)
    done = threading.Event()
    with closing(Gate(sessions_folder(tmp_path / "broker.db"))) as other_process:
        other_process.enter(TIMEOUT)
        writer.run_if_idle(lambda _tx: done.set(), timeout=0.0)
        assert not done.is_set()
        other_process.leave()
    assert done.wait(TIMEOUT)


class Ahead(SystemClock):
    """A clock that can be put forward."""

    seconds = 0.0

    def monotonic(self) -> float:
        return super().monotonic() + self.seconds


def test_abandoned_write_is_skipped(tmp_path: Path, disk: Disk) -> None:
    clock, done = Ahead(), list[str]()
    began, go_on = threading.Event(), threading.Event()
    writer = Writer(tmp_path / "late.db", clock, "test")
    first = writer.submit(lambda _tx: began.set() or go_on.wait(TIMEOUT))
    assert began.wait(TIMEOUT)  # so that the next is done in a transaction of its own
    late = writer.submit(lambda _tx: done.append("late"), timeout=600)
    clock.seconds = 601
    go_on.set()
    assert first.result(TIMEOUT)
    with pytest.raises(BrokerUnavailable, match="is busy"):
        late.result(TIMEOUT)
    writer.close()
    assert done == []


def test_a_writer_that_closes_leaves_nothing_unsynced(tmp_path: Path, disk: Disk) -> None:
    writer = Writer(tmp_path / "other.db", SystemClock(), "test")
    writer.submit(lambda _tx: None, sync=False).result(TIMEOUT)
    writer.close()
    assert disk.count == 1
