"""Counts the calls of each processor from the events of the workers, for `/metrics` and charts.

The totals and the position in the events are stored in one transaction, so that the next leader continues
without missing a call or counting one twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime

from flowctl.errors import StateDenied
from flowctl.model.calls.call_events import BATCH, Mark, unpack
from flowctl.model.calls.call_totals import MICROSECONDS, OUTCOMES, Totals, totals_of
from flowctl.model.cluster.reports import Sample
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from schedulerd.monitoring.rates import EVERY

PAGE = 100
"""Events read at once; each contains all calls of a commit."""
LONGEST = 1.0
"""Seconds for which one run reads events: other tasks wait in the same thread."""


class CallCounter:
    """The totals in one term."""

    def __init__(self, control: Control, term: int | None) -> None:
        self._control = control
        self._term = term
        self._totals: Totals = {}
        self._changed: set[tuple[str, str]] = set()
        """Processors whose totals are not stored yet."""
        self._mark: Mark | None = None
        self._charted_at: float | None = None
        self._charted: Totals = {}
        """The totals at the last point of the charts."""
        self._active: set[tuple[str, str]] = set()
        """Processors whose last point may not be zero."""
        self._revision: int | None = None
        """The desired state in which removed processors were looked for."""

    def run(self, now: datetime) -> None:
        """Count the calls that ended since the last run.

        Raises:
            Conflict: this scheduler no longer leads.
        """
        if self._mark is None:
            self._mark = self._begin()
        self._mark = self._read(self._mark)
        if self._changed:
            totals = {place: self._totals[place] for place in self._changed}
            self._control.store.call_totals.record(totals, self._mark, term=self._term)
            self._changed.clear()
        moment = self._control.clock.monotonic()
        if self._charted_at is None:  # the calls until now belong to the time without a leader
            self._chart_from(moment)
        elif (seconds := moment - self._charted_at) >= EVERY:
            self._control.store.scheduling.sample([*self._points(now, seconds)])
            self._forget_removed()
            self._chart_from(moment)

    def _begin(self) -> Mark:
        """Load the totals, and return the position to continue from."""
        store = self._control.store
        self._totals = store.call_totals.read()
        stored, newest = store.call_totals.mark(), store.events.mark()
        # After a restoration to another database server, the stored position may never be reached
        mark = newest if stored is None else min(stored, newest)
        if mark != stored:
            store.call_totals.record({}, mark, term=self._term)
        self._forget_removed()
        # The last point was written by the former leader, and charts show it until the next one
        self._active = set(self._totals)
        return mark

    def _forget_removed(self) -> None:
        """Delete the totals of processors that no longer exist."""
        store = self._control.store
        if (revision := store.revision()) == self._revision:
            return
        present = {(processor.network, processor.name) for processor in store.flows.processors()}
        if removed := self._totals.keys() - present:
            with suppress(StateDenied):  # accounts of earlier versions may not delete them
                store.call_totals.forget(self._totals, removed)
            for place in removed:
                del self._totals[place]
        self._revision = revision

    def _read(self, mark: Mark) -> Mark:
        """Add the calls after a position to the totals; return the position to continue from."""
        clock, events = self._control.clock, self._control.store.events
        newest = events.mark()
        if newest <= mark:
            return mark
        until = clock.monotonic() + LONGEST
        while True:
            found = events.stream(mark, kind=BATCH, limit=PAGE)
            for place_after, event in found:
                place = event.network, event.object
                added = totals_of(unpack(event.note).attempts)
                self._totals.setdefault(place, Counter()).update(added)
                self._changed.add(place)
                # At once: the next page may not be readable
                self._mark = mark = place_after
            if len(found) < PAGE:
                # Events of other kinds would be searched again each time
                return max(mark, newest)
            if clock.monotonic() >= until:
                return mark

    def _chart_from(self, moment: float) -> None:
        self._charted_at = moment
        self._charted = {place: Counter(totals) for place, totals in self._totals.items()}

    def _points(self, now: datetime, seconds: float) -> Iterator[Sample]:
        """Yield the rates since the last point; processors without calls get a single zero."""
        active = set()
        for place, totals in self._totals.items():
            new = totals - self._charted.get(place, Counter())
            ended = sum(new[outcome] for outcome in OUTCOMES)
            values = {"calls": ended / seconds, "failed": new[CallStatus.FAILED] / seconds}
            if ended:
                active.add(place)
                values["duration"] = new[MICROSECONDS] / ended / 1e6
            if ended or place in self._active:
                for metric, value in values.items():
                    yield Sample(
                        at=now, kind="processor", object="/".join(place), metric=metric, value=value
                    )
        self._active = active
