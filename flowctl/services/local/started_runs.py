"""The runs of a job such as `flowctl run`: its own, and the separate ones that follow from it.

A job waits for all of them and reports them together, since its temporary instance ends with it.
"""

from collections import defaultdict
from datetime import timedelta

from flowctl.model.calls.runs import RunState
from flowctl.model.ids import RunId
from flowctl.services.control import Control
from flowctl.state.calls.separate_runs import SENT

_CLOCK_SKEW = 300.0
"""Seconds by which the clock of a worker may be behind."""
_ALL = 1 << 30


def find(control: Control, run_id: RunId, seconds: float | None = None) -> list[RunId]:
    """Return a run, then those that it has started at any depth.

    Its age in `seconds` shortens the search in a shared instance.
    """
    since = None
    if seconds is not None:
        since = control.clock.now() - timedelta(seconds=seconds + _CLOCK_SKEW)
    started = defaultdict[str, list[RunId]](list)
    for event in control.store.events.list("call", action=SENT, since=since, limit=_ALL):
        started[event.run_id].append(RunId(event.object))
    run_ids = [run_id]
    for sender in run_ids:  # it grows meanwhile
        run_ids += started.pop(sender, [])
    return list(dict.fromkeys(run_ids))


class JobState:
    """Reads the state of a run together with those that it starts."""

    def __init__(self, control: Control, run_id: RunId) -> None:
        self._control = control
        self._began = control.clock.monotonic()
        self._run_ids = [run_id]

    def read(self) -> RunState:
        """Return the sum of their states; it is at rest only if none can start another run."""
        while (state := self._read_known()).is_at_rest:
            seconds = self._control.clock.monotonic() - self._began
            run_ids = find(self._control, state.id, seconds)
            if len(run_ids) <= len(self._run_ids):
                break
            self._run_ids = run_ids
        return state

    def _read_known(self) -> RunState:
        states = self._control.store.traffic.runs.states(self._run_ids).values()
        return RunState(
            id=self._run_ids[0],
            finished=sum(state.finished for state in states),
            failed=sum(state.failed for state in states),
            cancelled=sum(state.cancelled for state in states),
            omitted=sum(state.omitted for state in states),
            caught=sum(state.caught for state in states),
            waits=tuple(calls for state in states for calls in state.waits),
            compositions=sum(state.compositions for state in states),
            awaited=tuple(call_id for state in states for call_id in state.awaited),
        )
