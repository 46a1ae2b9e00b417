"""Reads the events in which workers report their commits."""

from collections.abc import Iterator

from flowctl.model.calls.call_events import BATCH, Mark
from flowctl.model.calls.calls import Event
from flowctl.services.control import Control

PAGE = 100
"""Events read at once; each contains all calls of a commit."""
LONGEST = 1.0
"""Seconds for which one run reads events: other tasks wait in the same thread."""


def batches_after(
    control: Control, mark: Mark, network: str = ""
) -> Iterator[tuple[Mark, Event | None]]:
    """Yield the commits after a position, each with its own, for `LONGEST` seconds at most.

    If no further ones exist, the last item is the position to continue from, without an event.
    """
    clock = control.clock
    events = control.store.events
    mark = events.relocate(mark)
    newest = events.mark()
    until = clock.monotonic() + LONGEST
    while newest > mark:
        page = events.stream(mark, network=network, kind=BATCH, limit=PAGE)
        yield from page
        mark = page[-1][0] if page else mark
        if len(page) < PAGE:
            break
        if clock.monotonic() >= until:
            return
    yield max(mark, newest), None
