"""Counts the calls of each processor and task from workers' events, for `/metrics` and charts.

The totals and the position in the events are stored in one transaction, so that the next leader
continues without missing a call or counting one twice.

Each event lists the attempts in one commit of a worker, and a `Mark` is a position in the events.
The counter also passes the attempts to its `meters`, which read no events themselves.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import timedelta

from flowctl.features.monitoring.jobs.send_learner import SendLearner
from flowctl.features.monitoring.jobs.traffic import TrafficMeter
from flowctl.model.calls.call_events import Attempt, Mark, unpack
from flowctl.model.calls.call_totals import Totals, totals_of
from flowctl.services.control import Control
from flowctl.services.records.commit_events import batches_after

FIRST_CALLS = timedelta(minutes=5)
"""How far the first leader of a cluster looks back: calls can end before it first counts."""


class CallCounter:
    """The totals, while this scheduler leads; `term` numbers that time."""

    def __init__(
        self, control: Control, term: int | None, meters: Sequence[TrafficMeter | SendLearner] = ()
    ) -> None:
        self._control = control
        self._meters = meters
        self._term = term
        self._totals: Totals = {}
        self._changed: set[tuple[str, str]] = set()
        """Processors and tasks whose totals are not stored yet."""
        self._mark: Mark | None = None
        self._revision: int | None = None
        """The revision of the desired state at the last search for removed processors."""

    def run(self) -> None:
        """Count the calls that ended since the last run.

        Raises:
            Conflict: this scheduler no longer leads.
        """
        if self._mark is None:
            self._mark = self._begin()
        self._read(self._mark)
        if self._changed:
            totals = {place: self._totals[place] for place in self._changed}
            self._control.store.call_totals.record(totals, self._mark, term=self._term)
            self._changed.clear()
        self._forget_removed()

    def _begin(self) -> Mark:
        """Load the totals, and return the position to continue from."""
        store = self._control.store
        self._totals = store.call_totals.read()
        mark = store.call_totals.mark()
        if mark is None:
            mark = store.events.mark(since=self._control.clock.now() - FIRST_CALLS)
            store.call_totals.record({}, mark, term=self._term)
        return mark

    def _forget_removed(self) -> None:
        """Delete the totals of processors and tasks that no longer exist."""
        store = self._control.store
        if (revision := store.revision()) == self._revision:
            return
        present = {(processor.network, processor.name) for processor in store.flows.processors()}
        present |= {(socket.network, socket.name) for socket in store.flows.sockets()}
        if removed := self._totals.keys() - present:
            store.call_totals.forget(self._totals, removed)
            for place in removed:
                del self._totals[place]
        self._revision = revision

    def _read(self, mark: Mark) -> None:
        """Add the calls after a position to the totals."""
        for place_after, event in batches_after(self._control, mark):
            if event:
                attempts = unpack(event.note).attempts
                self._add(event.network, event.object, attempts)
                for meter in self._meters:
                    meter.count(event.network, attempts)
            self._mark = place_after  # at once: the next page may not be readable

    def _add(self, network: str, processor: str, attempts: Sequence[Attempt]) -> None:
        """Add the calls of a commit to the totals of their tasks and of their processor."""
        by_socket: dict[str, list[Attempt]] = defaultdict(list)
        for attempt in attempts:
            by_socket[attempt.socket].append(attempt)
        for socket, socket_attempts in by_socket.items():
            added = totals_of(socket_attempts)
            for place in {(network, processor), (network, socket)}:
                self._totals.setdefault(place, Counter()).update(added)
                self._changed.add(place)
