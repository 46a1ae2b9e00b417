"""The thread of the connections to RabbitMQ; other threads submit functions to it."""

import logging
from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread
from typing import Any

from flowctl.base.forking import ProcessBound, notice, sever
from flowctl.broker.rabbit.amqp.io_loop import IOLoop
from flowctl.errors import BrokerUnavailable

_log = logging.getLogger(__name__)

# pika logs several lines for every failed attempt; we log the relevant part ourselves.
logging.getLogger("pika").addHandler(logging.NullHandler())
logging.getLogger("pika").propagate = False


class Loop(ProcessBound):
    """An I/O loop in a separate thread; `on_crash` is called when a callback raised."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.io = IOLoop()
        self.on_crash: list[Callable[[str], None]] = []
        self._ended = False
        self._thread = Thread(target=self._run, name=f"{name}-rabbit", daemon=True)
        self._thread.start()

    @property
    def inside(self) -> bool:
        """Whether the caller is called by the loop, and so must never wait for it."""
        return self.io.is_mine

    def call(self, act: Callable[[], object]) -> None:
        """Call `act` now in this thread if the loop waits for events, else soon in its thread.

        Thread-safe. Callers must hold no lock that `act` acquires.
        """
        notice()  # a forked child must not use the connections of its parent
        self.io.call(act)

    def call_and_wait[T](self, act: Callable[[], T], timeout: float) -> T:
        """Call `act` in the loop's thread and return its result; call it from other threads.

        Raises:
            BrokerUnavailable: the loop did not answer within `timeout`.
        """
        answer: Future[T] = Future()
        self.call(lambda: complete_with(answer, act))
        return wait_for(answer, timeout)

    def later(self, delay: float, act: Callable[[], object]) -> Any:
        """Call `act` after `delay` seconds; only from the loop's thread."""
        return self.io.call_later(delay, act)

    def forget(self, timer: Any) -> None:
        """Cancel a timer of `later`."""
        if timer is not None:
            self.io.remove_timeout(timer)

    def close(self) -> None:
        """End the thread."""
        if self._ended:
            return
        self._ended = True
        self.call(self.io.stop)
        if not self.inside:
            self._thread.join(10)

    def in_child(self) -> None:
        """Drop the connections without closing them: they belong to the parent."""
        for descriptor in self.io.descriptors:
            sever(descriptor)
        self.io.abandon()

    def _run(self) -> None:
        while not self._ended:
            try:
                self.io.start()
            except Exception as error:  # noqa: BLE001 - reported and logged below
                # A bug, or data that pika cannot read: reconnect instead of stopping.
                _log.exception("unexpected error in the broker thread; reconnecting")
                self._report_crash(f"{type(error).__name__}: {error}")
        self.io.close()

    def _report_crash(self, why: str) -> None:
        for listener in self.on_crash:
            self.call(lambda listener=listener: listener(why))  # type: ignore[misc]


def complete_with[T](answer: Future[T], act: Callable[[], T]) -> None:
    """Complete a future with the result or exception of `act`."""
    try:
        answer.set_result(act())
    except Exception as error:  # noqa: BLE001 - it is raised where the answer is awaited
        answer.set_exception(error)


def wait_for[T](answer: Future[T], timeout: float) -> T:
    """Return the result of a future.

    Raises:
        BrokerUnavailable: it is not done within `timeout`.
    """
    try:
        return answer.result(timeout)
    except TimeoutError as error:
        if answer.done():
            raise
        raise BrokerUnavailable(f"the broker did not answer within {timeout:g} s") from error
