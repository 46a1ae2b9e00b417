"""The connection for administration, which is closed while nobody uses it.

Most workers need it only at their start, and each connection costs the server memory and
heartbeats.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Lock

from flowctl.broker.rabbit.connection import RabbitConnection
from flowctl.broker.rabbit.loop import Loop

CHECK_INTERVAL = 8.0
"""Seconds between checks; the connection is closed if it was not used since the one before."""


class AdminLink:
    """Holds the present connection; any thread but the loop's may use it."""

    def __init__(self, loop: Loop, make: Callable[[], RabbitConnection]) -> None:
        self._loop = loop
        self._make = make
        self._lock = Lock()
        self.present = make()
        self._users = 0
        self._was_used = False
        self._is_checking = False

    @contextmanager
    def use(self) -> Iterator[RabbitConnection]:
        """Yield the connection, which is not closed meanwhile."""
        with self._lock:
            self._users += 1
            link = self.present
            was_checking = self._is_checking
            self._is_checking = True
        try:
            if not was_checking:
                self._loop.call(self._check_later)
            yield link
        finally:
            with self._lock:
                self._users -= 1
                self._was_used = True

    def _check_later(self) -> None:
        self._loop.later(CHECK_INTERVAL, self._check)

    def _check(self) -> None:
        with self._lock:
            link = self.present
            # A connection that is down is kept: it holds the reason and the time of the next try.
            self._is_checking = bool(self._users) or self._was_used or link.connection is None
            self._was_used = False
            if self._is_checking:
                self._check_later()
                return
            self.present = self._make()
        self._loop.on_crash.remove(link.drop)
        link.close(lambda: None)
