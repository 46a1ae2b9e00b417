"""An outage of the database server that a send has met; a thread, not a send, finds its end."""

import threading
from collections.abc import Callable

from flowctl.base.clock import SystemClock, time_left
from flowctl.errors import StateUnavailable
from flowctl.state.db.drivers import DATABASE_TIMEOUT

_PAUSE = 0.2
"""Seconds between two probes."""
_LEAST_WAIT = 0.35
"""Seconds in which a probe finds a server that has just returned."""


class Outage:
    """Lasts from the monotonic time `since` until `probe` returns True, or `end` is called."""

    def __init__(self, error: StateUnavailable, since: float, probe: Callable[[], bool]) -> None:
        self._message = error.message
        self._remedy = error.remedy
        self._since = since
        self._ended = threading.Event()
        threading.Thread(
            target=self._watch, args=(probe,), name="database-outage", daemon=True
        ).start()

    @property
    def has_ended(self) -> bool:
        """Whether the server has answered since."""
        return self._ended.is_set()

    def end(self) -> None:
        """Let sends use the database again, and end the thread."""
        self._ended.set()

    def wait(self) -> None:
        """Wait for the end, for as long as the outage may be a restart."""
        age = SystemClock().monotonic() - self._since
        self._ended.wait(time_left(max(DATABASE_TIMEOUT - age, _LEAST_WAIT)))

    def check(self) -> None:
        """Raise `StateUnavailable` unless it has ended."""
        if not self.has_ended:
            raise StateUnavailable(self._message, remedy=self._remedy)

    def _watch(self, probe: Callable[[], bool]) -> None:
        try:
            while not self._ended.wait(_PAUSE) and not probe():
                pass
        finally:
            self.end()
