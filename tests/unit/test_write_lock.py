import threading
from pathlib import Path

import pytest

from flowctl.base.system.write_lock import Gate, TimedLock

SHORT = 0.05
LONG = 90.0


def test_writers_hold_the_lock_one_at_a_time(tmp_path: Path) -> None:
    first, second = Gate(tmp_path), Gate(tmp_path)
    first.enter(LONG)
    entered = threading.Event()

    def follow() -> None:
        second.enter(LONG)
        entered.set()

    thread = threading.Thread(target=follow)
    thread.start()
    assert not entered.wait(SHORT)
    first.leave()
    assert entered.wait(LONG)
    thread.join()
    with pytest.raises(TimeoutError):
        first.enter(SHORT)
    second.leave()
    first.enter(LONG)
    first.leave()
    first.close()
    second.close()


def test_waiter_that_timed_out_blocks_no_other(tmp_path: Path) -> None:
    holder, short_wait, long_wait = Gate(tmp_path), Gate(tmp_path), Gate(tmp_path)
    holder.enter(LONG)
    for _ in range(3):
        with pytest.raises(TimeoutError):
            short_wait.enter(SHORT)
    holder.leave()
    long_wait.enter(LONG)
    long_wait.leave()
    short_wait.enter(LONG)
    short_wait.leave()
    for gate in (holder, short_wait, long_wait):
        gate.close()


def test_previous_writer_cannot_overtake_waiters(tmp_path: Path) -> None:
    order: list[str] = []
    hog, other = Gate(tmp_path), Gate(tmp_path)
    hog.enter(LONG)
    waiting = threading.Event()

    def wait_my_turn() -> None:
        waiting.set()
        other.enter(LONG)
        order.append("other")
        other.leave()

    thread = threading.Thread(target=wait_my_turn)
    thread.start()
    waiting.wait(LONG)
    # It holds its turn once nobody else can take it.
    turn = TimedLock(tmp_path / "turn")
    while turn.take(0):
        turn.give()
    hog.leave()
    hog.enter(LONG)
    order.append("hog")
    hog.leave()
    thread.join()
    assert order == ["other", "hog"]
    hog.close()
    other.close()


def test_a_lock_that_is_closed_leaves_no_open_file(tmp_path: Path) -> None:
    before = open_files()
    gate = Gate(tmp_path / "made")
    gate.close()
    gate.enter(LONG)
    gate.leave()
    gate.close()
    # Something of an earlier test may be closed meanwhile.
    assert open_files() <= before


def open_files() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


def test_a_gate_that_cannot_be_used_costs_no_descriptor_at_each_try(tmp_path: Path) -> None:
    gate = Gate(tmp_path)
    (tmp_path / "write").mkdir()
    for _ in range(3):
        with pytest.raises(IsADirectoryError):
            gate.enter(SHORT)
        opened = [item.resolve() for item in Path("/proc/self/fd").iterdir()]
        assert opened.count(tmp_path / "turn") == 1
    gate.close()
    assert tmp_path / "turn" not in [item.resolve() for item in Path("/proc/self/fd").iterdir()]
