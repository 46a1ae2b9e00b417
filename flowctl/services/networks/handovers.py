"""Follows a value that a debounce or a join has handed over to a call of another run.

A caller waits for the result of its run. If a debounce supersedes its call, or a join combines its
value with that of another run, the result comes from a call in that other run. `Handovers` finds
those calls in the records, also over several such steps.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from contextlib import suppress

from flowctl.errors import NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.joining import JOINED_BY
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.planning.descent import Descent, Link
from flowctl.services.control import Control

_HANDED_OVER = (CallStatus.SUPERSEDED, CallStatus.JOINED)
_OF_VALUES = (CallStatus.WAITING, CallStatus.JOINED)
_MADE = frozenset({Link.SENT, Link.KEYED, Link.STEP, Link.REPEATED})
"""Without the links of joins: a caller needs the one call that took its value."""


class _Run:
    """The calls of a run, by how a value passes from one to the next."""

    def __init__(self, control: Control, run_id: RunId) -> None:
        traffic = control.store.traffic
        state = traffic.runs.state(run_id)  # first: calls may follow
        self.is_at_rest = state is not None and state.is_at_rest
        self.calls: dict[str, Call] = {call.id: call for call in traffic.calls.run(run_id)}
        self.descent = Descent(self.calls.values())

        self.receivers = defaultdict[str, list[Call]](list)
        """By socket, the calls that may have received values of its join or gather."""

        for call in self.calls.values():
            is_value = call.status in _OF_VALUES and call.started_at is None
            if not (is_value or call.replays):
                self.receivers[call.socket].append(call)

        values = [id_ for id_, call in self.calls.items() if call.status is CallStatus.JOINED]
        self.joined_by = dict(traffic.joins.links(values, JOINED_BY)) if values else {}


class Handovers:
    """The calls that continue the superseded and joined calls of a run."""

    def __init__(self, control: Control, run_id: RunId) -> None:
        self._control = control
        self._runs: dict[RunId, _Run] = {}
        self.calls: dict[CallId, Call] = {}
        """Those calls and all that result from them, nearest first."""
        self.is_complete = True
        """Whether no further call can result from them."""
        self.ambiguous: Call | None = None
        """A value of which the records do not show which of several calls has received it."""

        self._run_id = run_id
        self._joined_in_run: deque[Call] = deque()

        handed_over = CallFilter(run_id=run_id, status=_HANDED_OVER, limit=1)
        if control.store.traffic.calls.page(handed_over)[0]:
            calls = self._read_run(run_id).calls.values()
            self._add_with_descendants([call for call in calls if call.status in _HANDED_OVER])
        while self._joined_in_run:
            self._follow_join(self._joined_in_run.popleft())

    def _add_with_descendants(self, first: Sequence[Call]) -> None:
        pending = deque(first)
        while pending:
            call = pending.popleft()
            if call.id not in self.calls:
                self.calls[call.id] = call
                run = self._read_run(call.run_id)
                self.is_complete &= run.is_at_rest and call.status is not CallStatus.WAITING
                made = run.descent.targets(call.id, _MADE)
                pending += [run.calls[id_] for id_ in made if id_ in run.calls]
                pending += self._successors(call, run)

    def _successors(self, call: Call, run: _Run) -> list[Call]:
        """Return the calls that have taken over from a call."""
        if call.status is CallStatus.SUPERSEDED and call.failure:
            successors = self._find_call(call.failure.call_id)
        elif call.id in run.joined_by:
            successors = self._find_call(run.joined_by[call.id])
        else:
            # The first run has no result, so its own joins lead to none.
            if call.status is CallStatus.JOINED and call.run_id != self._run_id:
                self._joined_in_run.append(call)
            return []
        self.is_complete &= bool(successors)
        return successors

    def _follow_join(self, value: Call) -> None:
        """Follow a value to the call of its run that has received it; no record names that call."""
        run = self._read_run(value.run_id)
        receivers = run.receivers[value.socket]
        # After a fork, the last value is the call of the join, and has the same origin.
        if not run.is_at_rest or any(call.id in self.calls for call in receivers):
            return
        if len(receivers) > 1:
            self.ambiguous = value
        else:
            self.is_complete &= bool(receivers)
            self._add_with_descendants(receivers)

    def _find_call(self, call_id: str) -> list[Call]:
        with suppress(NotFound):
            return [self._control.store.traffic.calls.get(CallId(call_id))]
        return []

    def _read_run(self, run_id: RunId) -> _Run:
        """Return the calls of a run, which are read only once."""
        if run_id not in self._runs:
            self._runs[run_id] = _Run(self._control, run_id)
        return self._runs[run_id]
