import os
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from threading import Event

import pytest

from flowctl.broker.rabbit.loop import Loop, wait_for
from flowctl.errors import BrokerUnavailable
from tests.support.forks import fork_with_threads
from tests.support.inbox import TIMEOUT


@pytest.fixture
def loop() -> Iterator[Loop]:
    loop = Loop("test")
    yield loop
    loop.close()


def test_actions_run_in_the_loop_and_return_results(loop: Loop) -> None:
    assert not loop.inside
    assert loop.call_and_wait(lambda: loop.inside, TIMEOUT)


def test_action_exceptions_propagate_to_the_caller(loop: Loop) -> None:
    def fail() -> None:
        raise ValueError("mine")

    with pytest.raises(ValueError, match="mine"):
        loop.call_and_wait(fail, TIMEOUT)


def test_raising_callback_does_not_stop_the_loop(loop: Loop) -> None:
    reported: list[str] = []
    notified = Event()

    def on_crash(why: str) -> None:
        reported.append(why)
        notified.set()

    loop.on_crash.append(on_crash)
    loop.call(lambda: [][0])
    assert notified.wait(TIMEOUT)
    assert reported == ["IndexError: list index out of range"]
    assert loop.call_and_wait(lambda: 7, TIMEOUT) == 7


def test_timers_fire_unless_cancelled(loop: Loop) -> None:
    fired, wrong = Event(), Event()
    loop.call(lambda: loop.forget(loop.later(0.0, wrong.set)))
    loop.call(lambda: loop.later(0.01, fired.set))
    assert fired.wait(TIMEOUT)
    assert not wrong.is_set()


def test_timeout_raises_unavailable() -> None:
    with pytest.raises(BrokerUnavailable, match="within 0"):
        wait_for(Future(), 0)


def test_a_forked_child_does_not_act_for_the_loop_of_its_parent(loop: Loop) -> None:
    loop.call_and_wait(lambda: 7, TIMEOUT)
    if (child := fork_with_threads()) == 0:
        acts: list[int] = []
        loop.call(lambda: acts.append(7))
        os._exit(len(acts))
    assert os.waitpid(child, 0)[1] == 0
    assert loop.call_and_wait(lambda: 7, TIMEOUT) == 7


def test_closing_twice_ends_the_thread_once() -> None:
    before = set(threading.enumerate())
    loop = Loop("test")
    (thread,) = set(threading.enumerate()) - before
    loop.close()
    loop.close()
    assert not thread.is_alive()


def _run_forked(act: Callable[[], None]) -> int:
    """Run `act` in a forked child, and return its exit code."""
    if (child := fork_with_threads()) == 0:
        code = 1
        try:
            act()
            code = 0
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def _write_to_new_files_in_a_child() -> None:
    """Open pipes, which get the lowest free descriptors, and let a forked child write to them."""
    pipes = [os.pipe() for _ in range(8)]

    def write() -> None:
        for _, end in pipes:
            os.write(end, b"x")

    assert _run_forked(write) == 0
    for reading, writing in pipes:
        os.close(writing)
        assert os.read(reading, 2) == b"x"
        os.close(reading)


def test_a_fork_after_the_end_leaves_new_files_alone() -> None:
    loop = Loop("test")
    loop.close()
    _write_to_new_files_in_a_child()
    assert not loop.io.descriptors


def test_a_fork_of_a_forked_child_leaves_new_files_alone(loop: Loop) -> None:
    here, there = socket.socketpair()
    loop.call_and_wait(
        lambda: loop.io.add_handler(here.fileno(), lambda *_: None, loop.io.READ), TIMEOUT
    )

    def close_and_fork() -> None:
        here.close()
        there.close()
        _write_to_new_files_in_a_child()

    assert _run_forked(close_and_fork) == 0
    loop.call_and_wait(lambda: loop.io.remove_handler(here.fileno()), TIMEOUT)
    here.close()
    there.close()
