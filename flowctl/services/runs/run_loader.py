"""Loads the records from which the tree of a run is built (`model/calls/run_nodes.py`).

A small run is loaded whole. Of a large one, these are: some unfinished calls of each kind, the last
finished ones, the calls above all of these, and the children of the calls that a screen asks for.
If a call has more than `PAGE` children, they are counted, and only some are loaded.

Records that have finished are kept between reads. What costs time in proportion to the size of the
run is also kept, for a time in that proportion.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain
from math import inf

from flowctl.errors import StateDenied
from flowctl.model.calls.call_events import Repair
from flowctl.model.calls.calls import Call
from flowctl.model.calls.run_nodes import PAGE, RunRecords, Tally
from flowctl.model.calls.run_periods import LEAST_DELAY
from flowctl.model.calls.runs import RunState, RunStatus, SentCall
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.control import Control
from flowctl.services.runs.queued_steps import QueuedSteps, TaskDefinitions
from flowctl.state.calls.run_branches import QueuedChildren
lazy from flowctl.services.calls import calls, run_summaries
lazy from flowctl.services.waits import waits

WHOLE = 1000
"""The calls of the largest run that is loaded whole."""
_SAMPLE = 200
"""Unfinished calls of each kind that are loaded."""
_MOST_LEVELS = 200
_KEPT_PER_CALL = 100e-6
"""Seconds for which the result of a query is kept, for each call that it had to read."""

Page = tuple[str, str, int]
"""A parent, the socket of its children or "" for all, and how many of the first to load."""


def keeping_time(size: int) -> float:
    """Return for how many seconds the result of a query that reads so many calls is kept."""
    return size * _KEPT_PER_CALL if size > WHOLE else 0.0


def _may_be_interrupted(call: Call) -> bool:
    if call.started_at is None:
        return False
    is_late = call.sent_at is None or call.started_at - call.sent_at >= LEAST_DELAY
    return is_late or call.status is CallStatus.RECEIVED


def _interrupted(control: Control, recorded: Sequence[Call]) -> set[str]:
    """Return the calls that have lost their worker during an attempt."""
    call_ids = [call.id for call in recorded if _may_be_interrupted(call)]
    with suppress(StateDenied):  # an account that may only call
        return control.store.events.interrupted(call_ids) if call_ids else set()
    return set()


def _repairs(control: Control, recorded: Sequence[Call]) -> dict[str, Repair]:
    call_ids = [
        call.id
        for call in recorded
        if call.status is CallStatus.QUEUED or _may_be_interrupted(call)
    ]
    with suppress(StateDenied):  # an account that may only call
        return control.store.events.repairs(call_ids) if call_ids else {}
    return {}


@dataclass
class _CountedChildren:
    """The counted children of a call that has more than `PAGE` children."""

    parent: Call | None
    """The record of that call when the children were counted."""
    totals: Counter[str]
    """The numbers of children by socket, with the queued ones."""
    ids: list[str]
    expires_at: float
    pages: set[Page] = field(default_factory=set)
    """The pages that `ids` contains."""


class RunLoader:
    """Loads one run again and again: `begin`, any number of `add` and `descend`, and `records`."""

    def __init__(self, run_id: str, definitions: TaskDefinitions) -> None:
        self._run_id = run_id
        self._definitions = definitions
        self.queued_steps = QueuedSteps(definitions)
        self._finished: dict[str, Call] = {}
        self._counted: dict[str, _CountedChildren] = {}
        self._state: RunState
        self._calls: dict[str, Call] = {}
        self._read: set[str] | None = None
        self._sent: dict[str, SentCall] = {}
        self._queued: dict[str, list[QueuedChildren]] = {}
        """By parent, as this read has counted them."""
        self._has_all_unfinished = True
        self._has_all_sent = True

    @property
    def is_whole(self) -> bool:
        """Whether all records of the run are loaded."""
        return self._read is None

    def begin(self, control: Control, state: RunState) -> None:
        """Forget the last read, and load what every screen needs."""
        traffic = control.store.traffic
        self._state = state
        self._calls = {}
        self._sent = {}
        self._queued = {}

        # Before the records, so that a call which gets one meanwhile is not missed.
        with suppress(StateDenied):  # an account that may only call
            self._sent = {call.id: call for call in traffic.runs.unrecorded(self._run_id, _SAMPLE)}
        self._has_all_sent = len(self._sent) < _SAMPLE
        self._has_all_unfinished = True

        ids = traffic.branches.some(self._run_id, WHOLE + 1)
        if len(ids) <= WHOLE:
            self._read = None
            self._load(control, ids)
            return

        self._read = set()
        ids, has_all = traffic.branches.unfinished(self._run_id, _SAMPLE)
        self._has_all_unfinished = has_all and self._has_all_sent
        with suppress(StateDenied):
            ids += traffic.branches.last(self._run_id)
        parents = [call.parent for call in self._sent.values()]
        self.add(control, [self._run_id, *traffic.branches.some(self._run_id, 1), *ids, *parents])

    def add(self, control: Control, ids: Iterable[str]) -> None:
        """Load calls, and those above them."""
        level = set(ids)
        for _ in range(_MOST_LEVELS):
            if not (loaded := self._load(control, level)):
                return
            level = {call.parent for call in loaded if call.parent}

    def add_queued(self, control: Control, ids: Sequence[str]) -> None:
        """Load those of these calls that were sent and have no record, and the calls above them."""
        with suppress(StateDenied):
            sent = control.store.traffic.branches.find_queued(self._run_id, ids)
            self._sent |= {call.id: call for call in sent}
            self.add(control, [call.parent for call in sent])

    def _load(self, control: Control, ids: Iterable[str]) -> list[Call]:
        """Return those of these calls that were not loaded before."""
        new = [id_ for id_ in ids if id_ not in self._calls]
        loaded = [self._finished[id_] for id_ in new if id_ in self._finished]
        if others := [id_ for id_ in new if id_ not in self._finished]:
            loaded += control.store.traffic.calls.find(others)
        loaded = [call for call in loaded if call.run_id == self._run_id]
        for call in loaded:
            self._calls[call.id] = call
            if call.status is CallStatus.FINISHED:
                self._finished[call.id] = call
        return loaded

    def descend(self, control: Control, pages: Collection[Page]) -> None:
        """Load pages of children."""
        if self._read is None:
            return

        branches = control.store.traffic.branches
        parents = {parent for parent, _, _ in pages} - self._read
        self._read |= parents
        self._forget_outdated(parents, control.clock.monotonic())

        below = branches.children(sorted(parents - self._counted.keys()), PAGE + 1)
        self._count_children(control, [parent for parent, ids in below.items() if len(ids) > PAGE])

        counted_pages = {page for page in pages if page[0] in self._counted}
        new_pages = sorted(
            page for page in counted_pages if page not in self._counted[page[0]].pages
        )
        for parent, first in branches.first_children(new_pages).items():
            self._counted[parent].ids += first
        for page in new_pages:
            self._counted[page[0]].pages.add(page)

        ids = {id_ for parent, _, _ in counted_pages for id_ in self._counted[parent].ids}
        ids.update(id_ for some in below.values() if len(some) <= PAGE for id_ in some)
        self._load(control, ids)

    def _forget_outdated(self, parents: set[str], now: float) -> None:
        for parent in parents & self._counted.keys():
            counted = self._counted[parent]
            has_changed = counted.parent != self._calls.get(parent)
            has_ended_since = self._state.has_ended and counted.expires_at < inf
            if has_changed or has_ended_since or now >= counted.expires_at:
                del self._counted[parent]

    def _count_children(self, control: Control, parents: Sequence[str]) -> None:
        if not parents:
            return
        for parent, survey in control.store.traffic.branches.survey(self._run_id, parents).items():
            totals = survey.recorded
            self._queued[parent] = survey.queued
            for sample, number in survey.queued:
                totals[self._definitions.target_of(sample.queue)[1]] += number
            call = self._calls.get(parent)
            is_closed = call is not None and bool(call.canvas) and call.status in TERMINAL
            expires_at = control.clock.monotonic() + keeping_time(totals.total())
            if self._state.has_ended or (is_closed and not survey.queued):
                expires_at = inf
            self._counted[parent] = _CountedChildren(call, totals, [*survey.ids], expires_at)

    def outline(self, control: Control) -> RunRecords:
        """Return the records so far, without further queries; enough to choose the next ones."""
        return RunRecords(
            run_id=self._run_id,
            now=control.clock.now(),
            calls=list(self._calls.values()),
            read=self._read,
            further=self._further(list(self._calls.values()), {}),
        )

    def records(self, control: Control) -> RunRecords:
        """Return the records with queued calls, counts, and what the open calls wait for."""
        traffic = control.store.traffic
        unfinished = self._count_unfinished(control)
        recorded = traffic.branches.present(list(self._calls.values()))

        queued = [call for call in self._sent.values() if call.id not in self._calls]
        known = [*recorded, *self.queued_steps.calls(control, self._calls, queued, self._state)]
        further = self._further(known, unfinished)
        if self.is_whole and recorded:
            known = self._with_others(control, known)

        statuses: Mapping[str, RunStatus] = {}
        with suppress(StateDenied):
            statuses = traffic.runs.statuses(known)

        parts = run_summaries.parts(control, self._run_id)
        return RunRecords(
            run_id=self._run_id,
            now=control.clock.now(),
            calls=known,
            statuses=statuses,
            read=self._read,
            further=further,
            has_all_unfinished=self._has_all_unfinished and self._has_all_sent,
            part_totals={socket: counted.total for socket, counted in parts.items()},
            patterns=self.queued_steps.patterns(control, (call.parent for call in queued)),
            holds=self._definitions.holds,
            interrupted=_interrupted(control, recorded),
            repairs=_repairs(control, recorded),
        )

    def _with_others(self, control: Control, known: list[Call]) -> list[Call]:
        """Add the calls of runs that joins connect, and the open calls of 0.6.0."""
        known = calls.with_connected(control, known)
        if self._has_all_sent and self._state.open > sum(c.status not in TERMINAL for c in known):
            return waits.with_held(control, known)
        return known

    def _count_unfinished(self, control: Control) -> dict[str, Tally]:
        """Count the unfinished children of the calls of which only some are loaded."""
        branches = control.store.traffic.branches
        tallies = defaultdict[str, Tally](Counter)
        parents = self._calls.keys() if self._read is None else self._read
        counted_parents = sorted(self._counted.keys() & parents)

        for parent, socket, status, number in branches.count_unfinished(
            self._run_id, counted_parents
        ):
            tallies[parent][socket, status] += number

        status = CallStatus.CANCELLED if self._state.has_ended else CallStatus.QUEUED
        with suppress(StateDenied):
            senders = counted_parents if self._has_all_sent else sorted(parents)
            uncounted = [parent for parent in senders if parent not in self._queued]
            counted = branches.count_queued(self._run_id, uncounted)
            for sample, number in chain(counted, *self._queued.values()):
                socket = self._definitions.target_of(sample.queue)[1]
                tallies[sample.parent][socket, status] += number
                self._sent.setdefault(sample.id, sample)

        return tallies

    def _further(self, known: Sequence[Call], unfinished: Mapping[str, Tally]) -> dict[str, Tally]:
        """Return the children that are not among the `known` calls."""
        loaded = defaultdict[str, Tally](Counter)
        for call in known:
            if not call.replays:
                loaded[call.parent][call.socket, call.status] += 1
        counted_parents = self._counted.keys() & (self._read or set())
        further = {}
        for parent in counted_parents | unfinished.keys():
            tally = Tally(unfinished.get(parent, ())) - loaded[parent]
            ended = self._counted[parent].totals.copy() if parent in counted_parents else Counter()
            for (socket, _), number in (tally + loaded[parent]).items():
                ended[socket] -= number
            tally.update({(socket, CallStatus.FINISHED): n for socket, n in (+ended).items()})
            further[parent] = tally
        return further
