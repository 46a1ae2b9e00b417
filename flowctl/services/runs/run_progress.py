"""Follows a run until it has ended, and describes its state in one sentence."""

from collections.abc import Sequence
from functools import partial
from math import inf

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Denied, NotFound, Refused
from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_events import LOST_START
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Track
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.run_summaries import Parts
from flowctl.services.calls.outcomes import MissingCall
from flowctl.services.calls.stalled_calls import ProcessorKeys, StallWatch
from flowctl.services.control import Control
from flowctl.services.waiting import ConditionState
lazy from flowctl.services.calls import run_states, run_summaries
lazy from flowctl.services.cluster import health
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs import remedies

_MANY_CALLS = 1000
_PAUSE_PER_CALL = 50e-6
"""Seconds between two reads for each open call, from `_MANY_CALLS` on: a read counts them all."""


class RunProgress:
    """Follows one run, given as for `run_states.read`."""

    def __init__(self, control: Control, name: str) -> None:
        self._control = control
        self._name = name
        self._missing = MissingCall([CallId(name)])
        self._stall = StallWatch(control)
        self._read_at = -inf
        """The monotonic time before which the state is not read again."""
        self._parts: dict[str, Parts] = {}
        self.state: RunState | None = None
        """What the last `check` has found; None while the run has no record."""

    def check(self) -> ConditionState:
        """Return whether the run has ended.

        Raises:
            NotFound: no call of the run is recorded yet.
            Refused: no call is queued either, or one waits for a processor that cannot run.
            Denied: the run continues at sockets that this account may not read.
        """
        try:
            state = self._read()
        except NotFound as unrecorded:
            return self._without_record(unrecorded)

        if state.has_ended:
            return ConditionState(True, self._describe_end(state))
        if state.status is RunStatus.UNKNOWN:
            raise Denied(
                f"run {state.id} continues at tasks that this account may not read",
                remedy="wait for the result of a call, or use an account that may read",
            )

        if state.awaited and state.is_at_rest and state.status is RunStatus.JOIN:
            return self._awaits_retry(state)

        if names := state.queues(RunStatus.QUEUED):
            self._stall.check(lambda: _consumers(self._control, names))
        sentences = (state.reason, run_summaries.describe_parts(self._parts))
        return self._waiting("; ".join(filter(None, sentences)))

    def _waiting(self, sentence: str) -> ConditionState:
        find_remedy = partial(remedies.of_wait, self._control, self._name)
        return ConditionState(False, sentence, find_remedy=find_remedy)

    def _read(self) -> RunState:
        control = self._control
        if self.state is None:
            self.state = run_states.read(control, self._name)
        elif control.clock.monotonic() >= self._read_at:
            # A run whose calls `track` excludes leaves nothing behind.
            self.state = control.store.traffic.runs.state(self.state.id) or RunState(
                id=self.state.id
            )
        else:
            return self.state
        if self.state.compositions or self._parts:
            self._parts = run_summaries.parts(control, self.state.id)
        if self.state.open >= _MANY_CALLS:
            self._read_at = control.clock.monotonic() + self.state.open * _PAUSE_PER_CALL
        return self.state

    def _awaits_retry(self, state: RunState) -> ConditionState:
        records = self._control.store.traffic.calls
        awaited = records.find(state.awaited[:1])
        steps = records.find([call.failed_step for call in awaited if call.failed_step])
        sentence = state.reason
        if call := next(iter(steps or awaited), None):
            sentence = f"a gather or join waits for call {call.id} of {call.socket}"
        return self._waiting(sentence)

    def _without_record(self, unrecorded: NotFound) -> ConditionState:
        """Return the end of a run whose first call will never be recorded.

        Raises `unrecorded` while the call may still get a record.
        """
        try:
            answer = self._missing.outcome(self._control)
        except NotFound as error:
            raise self._unknown_outcome(error) from error
        if answer is None:
            self._stall.check_call(self._name)
            raise unrecorded
        outcome = f"over: 1 call {answer.status}"
        return ConditionState(True, self._sentence(outcome, answer.failure))

    def _unknown_outcome(self, missing: NotFound) -> Refused:
        """Return the error for a run that has left neither a record nor a message."""
        processors = self._control.store.flows.processors()
        untracked = [known.name for known in processors if known.spec.track is not Track.ALL]
        if not untracked:
            return Refused(missing.message, remedy=missing.remedy)

        return Refused(
            f"{missing.message}; the run may have succeeded, "
            f"because successful calls of {first_of(untracked)} are not recorded",
            remedy="to wait for a run, set `track: all` for the processor of its first task",
        )

    def _describe_end(self, state: RunState) -> str:
        if state.status is RunStatus.DONE:
            caught = f" ({plural(state.caught, 'failure')} caught)" if state.caught else ""
            left_out = f" ({plural(state.left_out, 'call')} cancelled)" if state.left_out else ""
            return self._sentence(f"done{caught}{left_out}", None)
        statuses = (CallStatus.FAILED, CallStatus.CANCELLED)
        lost = self._control.store.traffic.calls.with_status(state.id, statuses)
        unrun = (
            call.failure
            for call in lost
            if call.is_unrun and not (call.is_omitted or call.is_caught)
        )
        unmentioned = (SKIPPED.type, LOST_START.type)
        failure = next((why for why in unrun if why and why.type not in unmentioned), None)
        return self._sentence(_outcome(state, lost), failure)

    def _sentence(self, outcome: str, unrun: Failure | None) -> str:
        sentence = f"run {self._name} is {outcome}"
        if unrun:
            sentence += f"; a call did not finish: {unrun.type}: {unrun.message}"
        return sentence


def _outcome(state: RunState, lost: Sequence[Call]) -> str:
    """Return how a run has ended that has lost these calls."""
    for call in lost:
        if call.failure and call.is_omitted:
            return f"partial: {call.socket}: {call.failure.message}"
    if state.failed:
        return f"over: {plural(state.failed, 'call')} failed"
    return f"over: {plural(state.cancelled, 'call')} cancelled"


def _consumers(control: Control, names: Sequence[QueueName]) -> ProcessorKeys:
    """Return the processors of these queues, unless a user has moved their messages elsewhere."""
    present = {*names, *renamed_queues.present_names(control, names).values()}
    return [health.consumer_of(control, name) for name in queues.count_waiting(control, present)]
