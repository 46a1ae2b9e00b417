"""Reads the data of panels in threads: only while visible, and only if it may have changed.

A view calls `poll` after each of its own readings, with `ticks=1` and a `stamp`: a value that
changes when the panel's data may have, such as the numbers of the selected processor. With a new
stamp, the panel reads `every` ticks after its last read; with the same one, after `QUIET` ticks.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from flowctl.errors import FlowError, NotFound
from flowctl.tui.core.background_reads import FeedReading, Read
from flowctl.tui.core.view import View

QUIET = 10
"""Readings of the view after which data is read again although nothing indicates a change."""


@dataclass(eq=False)
class TileFeed:
    """The data of one or several panels. It measures time in readings of the view."""

    reader: Callable[[], Read]
    """Returns the function that reads the data for the present selection."""
    show: Callable[[], None]
    """Called when the data has changed."""
    every: int = 1
    """The least number of readings of the view between two reads."""
    value: Any = None
    error: FlowError | None = None
    is_known: bool = False
    """Whether a read has ended since `reset`."""
    _stamp: object = None
    _age: int = QUIET
    """Ticks since the last read began."""
    _running: object = None
    """Identifies the read in progress, so that the result of any other is dropped."""

    def reset(self) -> None:
        """Discard the data, and the result of a read in progress: it is about another object."""
        self.value = None
        self.error = None
        self.is_known = False
        self._running = None
        self.expire()

    def expire(self) -> None:
        """Make the next `poll` read."""
        self._age = QUIET

    def poll(self, view: View, stamp: object, *, ticks: int = 0) -> None:
        """Start a read if one is due; another `stamp` means that the data may have changed."""
        self._age += ticks
        if self._running or self._age < (QUIET if stamp == self._stamp else self.every):
            return
        self._stamp = stamp
        self._age = 0
        self._running = object()
        view.read_aside(self.reader(), partial(self._take, self._running))

    def _take(self, token: object, reading: FeedReading) -> None:
        if token is not self._running:
            return
        # What only a draft contains is not found, and has no data.
        error = None if isinstance(reading.error, NotFound) else reading.error
        is_news = not self.is_known or reading.value != self.value or error or self.error
        self.value = reading.value
        self.error = error
        self.is_known = True
        self._running = None
        if error:
            self._stamp = None
        if is_news:
            self.show()
