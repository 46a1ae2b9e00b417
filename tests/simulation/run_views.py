"""What `wait run`, `run_result` and `find` report about a run, through the services behind them."""

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from typing import NamedTuple

from flowctl.base.clock import Clock
from flowctl.client.values import value_of
from flowctl.errors import CallFailed, NotFound, Refused
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import Match
from flowctl.services.calls import results
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.runs import found_runs, run_results
from flowctl.services.runs.run_progress import RunProgress
from tests.simulation import values

WAIT, RESULT, FIND = VIEWS = ("wait run", "run_result", "find")
_FAILED = {RunStatus.DEAD, RunStatus.FAILED}
_LOST = {*_FAILED, RunStatus.PARTIAL, RunStatus.CANCELLED}
_ENDED = {*_LOST, RunStatus.DONE}


class Report(NamedTuple):
    has_ended: bool
    text: str
    has_failure: bool | None = None
    """None if the view does not report that."""
    has_loss: bool | None = None
    """Whether a call has failed, was cancelled or was omitted."""


class _UserClock:
    """The simulated time, also as the monotonic one, so that a busy machine changes no report."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.waited = 0.0
        """Seconds for which only the user has waited."""

    def now(self) -> datetime:
        return self._clock.now() + timedelta(seconds=self.waited)

    def monotonic(self) -> float:
        return self.now().timestamp()


class RunViews:
    """The commands of a user who follows one run, which began at the socket with this address."""

    def __init__(self, control: Control, run: str, entry: str) -> None:
        self._clock = _UserClock(control.clock)
        self._control = replace(control, clock=self._clock)
        self._run = run
        network, _, socket = entry.partition("/")
        self._match = Match(run, network, socket, control.clock.now())
        self._progress = RunProgress(self._control, run)
        self._end = run_results.RunEnd(self._control, run)

    def report(self, view: str, waits: tuple[float, ...] = ()) -> Report:
        """Return what a view reports at once, or else after the user has waited for each of these seconds."""
        look: Callable[[], Report] = {WAIT: self._wait, RESULT: self._result, FIND: self._find}[
            view
        ]
        for self._clock.waited in (0.0, *waits):
            try:
                report = look()
            except (NotFound, Refused, CallFailed) as error:
                report = Report(has_ended=False, text=error.message)
            if report.has_ended:
                break
        return report

    def _wait(self) -> Report:
        condition = self._progress.check()
        state = self._progress.state
        has_failure = bool(state and state.failed) if condition.done else None
        return Report(condition.done, condition.sentence, has_failure)

    def _result(self) -> Report:
        state = self._end.check()
        return Report(state.done, state.sentence)

    def _find(self) -> Report:
        found = found_runs.describe(self._control, self._match)
        statuses = {place.status for place in found.places}
        text = ", ".join(f"{place.status} at {place.socket}" for place in found.places)
        return Report(
            found.status in _ENDED, text, bool(statuses & _FAILED), bool(statuses & _LOST)
        )

    def result(self, address: str) -> str | None:
        """Return the value of `run_result` for a socket in short, or None if it raises."""
        control = self._control
        try:
            call = run_results.only_call(control, self._run, sockets.find(control, address))
        except Refused, CallFailed:
            return None
        answer = results.recorded_outcome(control, call)  # a round has the outcome of its loop
        return None if answer.failure else values.text(value_of(answer.result, control))
