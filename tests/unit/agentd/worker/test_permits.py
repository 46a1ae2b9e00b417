"""Who may begin a call: the executor and the worker reach for the same permits."""

import os
import threading
from collections import Counter
from collections.abc import Iterator

import pytest

from agentd.worker.executors.process import Permits


@pytest.fixture
def permits() -> Iterator[Permits]:
    made = Permits()
    yield made
    made.hand_over()
    made.close()


def read(permits: Permits) -> bytes:
    """Read as the executor does, one at a time."""
    return os.read(permits.theirs, 1)


def test_started_call_cannot_be_recalled(permits: Permits) -> None:
    permits.give(3)
    assert read(permits) == b"R"
    assert permits.take_back(64) == 2
    assert permits.take_back(64) == 0
    assert [read(permits), read(permits)] == [b"D", b"D"]


def test_only_the_last_calls_are_recalled_and_frame_order_is_kept(permits: Permits) -> None:
    permits.give(3)
    assert permits.take_back(1) == 1
    permits.give(2)
    assert permits.take_back(1) == 1
    # Frames: run, run, dropped, run, dropped. A drop that lies behind a run stays behind it.
    assert [read(permits) for _ in range(5)] == [b"R", b"R", b"D", b"R", b"D"]


def test_the_executor_still_waits_for_a_permit(permits: Permits) -> None:
    assert permits.take_back(64) == 0
    assert os.get_blocking(permits.theirs)


def test_each_call_is_started_or_recalled_but_never_both(permits: Permits) -> None:
    found: Counter[bytes] = Counter()
    turn = threading.Condition()

    def execute() -> None:
        for _ in range(3000):
            kind = read(permits)
            with turn:
                found[kind] += 1
                turn.notify()

    executor = threading.Thread(target=execute)
    executor.start()
    taken = 0
    for number in range(1000):
        permits.give(3)
        if number % 2:  # one of these three was begun, however slowly threads take turns
            with turn:
                assert turn.wait_for(lambda: found.total() > 3 * number, 60)  # noqa: B023
        taken += permits.take_back(64)
    executor.join(60)
    assert found == Counter({b"R": 3000 - taken, b"D": taken})
    assert found[b"R"] >= 500
