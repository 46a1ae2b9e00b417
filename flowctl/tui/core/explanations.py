"""What the failures on a screen have in common.

For the failed calls of one socket with one exception, an `Explanation` names how they differ from
successful calls (`failures.explain_kind`). Explanations are computed in a thread, one at a time,
and remembered.
"""

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from functools import partial
from typing import NamedTuple

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.causes import Explanation
from flowctl.services.control import Control
from flowctl.services.repairs.failures import ErrorKind
from flowctl.tui.core.background_reads import FeedReading
from flowctl.tui.core.selector_terms import Selectors
from flowctl.tui.core.view import View
lazy from flowctl.services.repairs import failures

_LIFETIME = timedelta(minutes=2)
_GROWTH = 1.25
"""Factor by which the number of failures must change to be explained again within `_LIFETIME`."""


class ShownError(NamedTuple):
    """An error on the screen, with its number of calls and its latest message."""

    kind: ErrorKind
    calls: int
    message: str


class _Explained(NamedTuple):
    reading: FeedReading
    calls: int
    at: datetime


class Explanations:
    """The explanations for a view; `show` is called when another one is known."""

    def __init__(self, view: View, show: Callable[[], None]) -> None:
        self._view = view
        self._show = show
        self._known: dict[ErrorKind, _Explained] = {}
        self._pending: list[ShownError] = []
        self._selectors = Selectors()
        self._is_running = False

    def select(self, selectors: Selectors) -> None:
        """Compare only the calls with these tags and this version."""
        if selectors != self._selectors:
            self._selectors = selectors
            self._known = {}

    def reading(self, kind: ErrorKind) -> FeedReading:
        """Return the explanation or the error that prevented it; neither while it is computed."""
        return self._known[kind].reading if kind in self._known else FeedReading()

    def of(self, kind: ErrorKind) -> Explanation | None:
        """Return the explanation of an error, if it is known."""
        explanation: Explanation | None = self.reading(kind).value
        return explanation

    def request(self, errors: Iterable[ShownError]) -> None:
        """Explain these errors in this order, unless they are up to date."""
        self._pending = [error for error in errors if failures.is_explainable(error.kind)]
        self._start_next()

    def _start_next(self) -> None:
        screen = self._view.main_screen
        due = next((error for error in self._pending if self._is_due(error, screen.now())), None)
        if self._is_running or due is None:
            return
        self._is_running = True
        selectors = self._selectors

        def read(control: Control) -> Explanation:
            within = selectors.applied(control, CallFilter())
            return failures.explain_kind(control, due.kind, due.message, within)

        self._view.read_aside(read, partial(self._take, due, selectors))

    def _is_due(self, error: ShownError, now: datetime) -> bool:
        if (known := self._known.get(error.kind)) is None:
            return True
        lifetime = _LIFETIME / 12 if known.reading.error else _LIFETIME
        has_changed = max(error.calls, known.calls) > _GROWTH * min(error.calls, known.calls)
        return has_changed or now - known.at > lifetime

    def _take(self, error: ShownError, selectors: Selectors, reading: FeedReading) -> None:
        if selectors == self._selectors:
            self._known[error.kind] = _Explained(reading, error.calls, self._view.main_screen.now())
        self._is_running = False
        self._show()
        self._start_next()
