"""The event loop: who acts, and what the others may rely on."""

import select
import selectors
import socket
import threading
from collections.abc import Iterator
from threading import Event, Thread, get_ident

import pytest

from flowctl.broker.rabbit.amqp.io_loop import MAX_CANCELLED, IOLoop
from tests.support.inbox import TIMEOUT


@pytest.fixture
def patched(monkeypatch: pytest.MonkeyPatch) -> None:
    """What gevent and eventlet do: they delete what would block all their threads."""
    monkeypatch.delattr(select, "epoll")
    monkeypatch.setattr("selectors.DefaultSelector", selectors.SelectSelector)


@pytest.fixture
def loop() -> Iterator[IOLoop]:
    made = IOLoop()
    thread = Thread(target=made.start)
    thread.start()
    yield made
    made.call(made.stop)
    thread.join(TIMEOUT)
    assert not thread.is_alive()
    made.close()


def idle(loop: IOLoop) -> None:
    """Wait until the loop waits for events."""
    while not loop._loop_lock.lasts_beyond(0.0):
        Event().wait(0.001)


def test_caller_runs_its_action_directly_while_the_loop_waits(loop: IOLoop) -> None:
    idle(loop)
    actors = []
    loop.call(lambda: actors.append((get_ident(), loop.is_mine)))
    assert actors == [(get_ident(), True)]
    assert not loop.is_mine


def test_one_thread_runs_at_a_time_and_calls_keep_their_order(loop: IOLoop) -> None:
    entered, leave, done, acts = Event(), Event(), Event(), []

    def hold() -> None:
        entered.set()
        leave.wait(TIMEOUT)
        acts.append("first")

    loop.add_callback(hold)
    assert entered.wait(TIMEOUT)
    loop.call(lambda: acts.append("second"))
    loop.call(done.set)
    assert acts == []
    leave.set()
    assert done.wait(TIMEOUT)
    assert acts == ["first", "second"]


def test_calls_made_by_an_action_run_after_it(loop: IOLoop) -> None:
    idle(loop)
    acts, done = [], Event()

    def act() -> None:
        loop.call(lambda: acts.append("then"))
        loop.call(done.set)
        acts.append("first")

    loop.call(act)
    assert done.wait(TIMEOUT)
    assert acts == ["first", "then"]


def test_a_timer_of_another_thread_wakes_the_loop(loop: IOLoop) -> None:
    idle(loop)
    fired, threads = Event(), []
    loop.call(lambda: loop.call_later(0.01, lambda: (threads.append(get_ident()), fired.set())))
    assert fired.wait(TIMEOUT)
    assert threads != [get_ident()]


def test_cancelled_timers_do_not_accumulate(loop: IOLoop) -> None:
    def act() -> None:
        for _ in range(5 * MAX_CANCELLED):
            loop.remove_timeout(loop.call_later(60.0, lambda: None))

    loop.call(act)
    assert len(loop._timers) <= 2 * MAX_CANCELLED


def test_handlers_get_only_what_they_await(loop: IOLoop) -> None:
    here, there = socket.socketpair()
    with here, there:
        here.setblocking(False)
        got, came = [], Event()

        def handle(number: int, events: int) -> None:
            got.append((number, events, here.recv(10)))
            came.set()

        loop.call(lambda: loop.add_handler(here.fileno(), handle, loop.READ))
        there.send(b"1")
        assert came.wait(TIMEOUT)
        assert got == [(here.fileno(), loop.READ, b"1")]
        assert loop.descriptors == {here.fileno()}
        idle(loop)
        loop.call(lambda: loop.remove_handler(here.fileno()))
        assert loop.descriptors == set()


def test_the_end_of_a_connection_is_an_event_for_its_reader(loop: IOLoop) -> None:
    here, there = socket.socketpair()
    with here:
        ended = Event()

        def handle(_number: int, _events: int) -> None:
            assert here.recv(10) == b""
            loop.remove_handler(here.fileno())
            ended.set()

        loop.call(lambda: loop.add_handler(here.fileno(), handle, loop.READ))
        there.close()
        assert ended.wait(TIMEOUT)


def test_interrupted_action_ends_the_loop_and_releases_the_turn() -> None:
    loop, raised = IOLoop(), []

    def run() -> None:
        try:
            loop.start()
        except InterruptedError as error:
            raised.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    idle(loop)
    with pytest.raises(KeyboardInterrupt):
        loop.call(_interrupt)
    thread.join(TIMEOUT)
    assert len(raised) == 1
    loop.close()


def _interrupt() -> None:
    raise KeyboardInterrupt


@pytest.mark.usefixtures("patched")
def test_a_program_patched_by_gevent_has_its_events_and_calls(loop: IOLoop) -> None:
    here, there = socket.socketpair()
    with here, there:
        for end in (here, there):
            end.setblocking(False)
        got, came = [], Event()

        def read(number: int, events: int) -> None:
            got.append((number, events, here.recv(10), get_ident()))
            for end in (here, there):
                loop.remove_handler(end.fileno())
            came.set()

        def write(number: int, events: int) -> None:
            got.append((number, events, there.send(b"1"), get_ident()))
            loop.update_handler(number, loop.READ)

        def begin() -> None:
            loop.add_handler(here.fileno(), read, loop.READ)
            loop.add_handler(there.fileno(), write, loop.WRITE | loop.ERROR)

        loop.call(begin)
        assert came.wait(TIMEOUT)
        (thread,) = {one[3] for one in got}
        assert thread != get_ident()
        assert got == [
            (there.fileno(), loop.WRITE, 1, thread),
            (here.fileno(), loop.READ, b"1", thread),
        ]
        assert loop.descriptors == set()
