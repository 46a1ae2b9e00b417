"""Client-side timeout for Postgres: for a suspended server or a network that drops packets.

libpq waits as long as the connection exists, and the server's own limits do not apply while it does
not run. So a thread closes the socket after the timeout.
"""

import socket
import threading
from contextlib import suppress
from math import inf

from flowctl.base.clock import SystemClock, time_left

LIMIT = 35.0
"""Seconds; more than the server's own statement timeout."""
_REST = 10.0
"""Seconds between checks while no deadline is nearer than that."""


class StatementTimeout:
    """Closes a connection whose unit of work exceeds `LIMIT` or the deadline of its caller."""

    def __init__(self) -> None:
        self._clock = SystemClock()
        self._lock = threading.Lock()
        self._line: socket.socket | None = None
        self._over = threading.Event()
        self._until = inf
        self._woken = threading.Event()
        self._is_resting = False

    def attach(self, line: socket.socket) -> None:
        """Watch this connection instead of the previous one."""
        self.detach()
        self._line = line
        self._over = threading.Event()
        self._woken = threading.Event()
        arguments = line, self._over, self._woken
        threading.Thread(
            target=self._look, args=arguments, name="database-watch", daemon=True
        ).start()

    def detach(self) -> None:
        """Watch nothing; the thread ends, so that it does not delay the exit."""
        self._over.set()
        self._woken.set()
        with self._lock:
            line = self._line
            self._line = None
        if line is not None:
            line.close()

    def leave(self) -> None:
        """Reset in a forked child, which does not have the thread."""
        line = self._line
        self._line = None
        self._lock = threading.Lock()
        self._over = threading.Event()
        self._woken = threading.Event()
        if line is not None:
            line.close()

    def __enter__(self) -> None:
        """Start the timeout of a unit of work."""
        left = time_left(LIMIT)
        self._until = self._clock.monotonic() + left
        if left < _REST and self._is_resting:
            self._woken.set()

    def __exit__(self, *_error: object) -> None:
        """End the timeout."""
        self.lift()

    def lift(self) -> None:
        """Let the present unit of work take any time."""
        self._until = inf

    def _look(self, line: socket.socket, over: threading.Event, woken: threading.Event) -> None:
        """Cut the connection whenever its deadline has passed, until `over` is set."""
        while not over.wait(min(1.0, LIMIT / 4)):
            if self._clock.monotonic() > self._until:
                self._cut(line)

            # Before the check: a unit of work that begins after it must wake this thread.
            self._is_resting = True
            if self._until - self._clock.monotonic() > _REST:
                woken.wait(_REST - 1.0)
            self._is_resting = False
            woken.clear()

    def _cut(self, line: socket.socket) -> None:
        with self._lock, suppress(OSError):
            if self._line is line:
                line.shutdown(socket.SHUT_RDWR)
