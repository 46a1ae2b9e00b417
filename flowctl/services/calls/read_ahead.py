"""Reads the results of many calls with few queries, while a program takes them in their order."""

from collections.abc import Sequence
from contextlib import suppress

from flowctl.base.clock import within
from flowctl.errors import FlowError
from flowctl.model.calls.calls import Answer
from flowctl.model.ids import CallId
from flowctl.services.calls.outcomes import outcomes
from flowctl.services.control import Control

_FEWEST, _MOST = 4, 100
"""Calls of one query; their number grows while they have ended."""
_TIMEOUT = 1.0


class ReadAhead:
    """Keeps the results that follow the one which was taken last."""

    def __init__(self, ids: Sequence[CallId]) -> None:
        self._ids = ids
        self._next = 1
        """The place that continues the order; who takes only the first result needs no others."""
        self._count = _FEWEST
        self._answers: dict[CallId, Answer] = {}

    def take(self, control: Control, place: int) -> Answer | None:
        """Return the result of the call at a place; None if it must be read or awaited alone."""
        call_id = self._ids[place]
        if place == self._next and call_id not in self._answers:
            # The caller's own read reports the error.
            with suppress(FlowError), within(_TIMEOUT):
                self._read(control, self._ids[place : place + self._count])

        self._next = place + 1
        return self._answers.pop(call_id, None)

    def _read(self, control: Control, ids: Sequence[CallId]) -> None:
        # A failed call may run again before its turn; a result never changes.
        ended = outcomes(control, ids)
        self._answers = {id_: answer for id_, answer in ended.items() if answer.result}
        self._count = max(_FEWEST, min(2 * len(ended), _MOST))
