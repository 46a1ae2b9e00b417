"""Limits the lines that report the progress of a wait or a long operation."""

import sys
from collections.abc import Callable

from flowctl.base.system.backoff import Backoff

_ON_TERMINAL = Backoff(5.0, 5.0)
_IN_LOG = Backoff(5.0, 60.0)
"""A log keeps every line, so the pauses grow: an hour has about 60 lines."""


class ProgressLines:
    """Passes a line on if it differs from the last one, and a pause since that one is over."""

    def __init__(
        self, write: Callable[[str], object], monotonic: Callable[[], float], delay: float = 0.0
    ) -> None:
        """`delay` is the number of seconds before the first line."""
        self._write = write
        self._monotonic = monotonic
        self._pauses = _ON_TERMINAL if sys.stderr and sys.stderr.isatty() else _IN_LOG
        self._next_at = monotonic() + delay if delay else float("-inf")
        self._last_line = ""
        self._count = 0

    def show(self, line: str) -> None:
        """Offer the present state; offer it again to have it written after the pause."""
        if line != self._last_line and (now := self._monotonic()) >= self._next_at:
            self._last_line = line
            self._count += 1
            self._next_at = now + self._pauses.delay(self._count)
            self._write(line)
