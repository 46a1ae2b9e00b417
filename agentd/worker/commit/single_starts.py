"""Lets each attempt of a call with `at_most_once` start only once.

Such a call is leased when it arrives, like a possible duplicate (`duplicates.py`). If it has a
start on record and no outcome, its worker was lost, and the call fails. Otherwise its start is
stored when an executor is free for it, and only then does the function begin.

Used only in the committer's thread. It sets `ActiveCall.refusal`, on which the admission acts.
"""

from collections.abc import Sequence

from agentd.worker.call.active_call import ActiveCall
from flowctl.base.failpoints import reach
from flowctl.model.calls.call_events import LOST_START, RECOVERY
from flowctl.model.calls.messages import Failure
from flowctl.services.control import Control

_RECOVERED = Failure(
    type="interrupted",
    message="its run was recovered from a backup, and the call may have run since",
)


def refuse_started(control: Control, calls: Sequence[ActiveCall]) -> None:
    """Refuse those of these leased calls that have started before."""
    if single := [call for call in calls if call.starts_once]:
        messages = [call.message for call in single]
        tokens = control.store.traffic.starts.earlier(single[0].route.network, messages)
        for call in single:
            if token := tokens.get(call.message.id):
                call.refusal = _RECOVERED if token == RECOVERY else LOST_START


def record_starts(control: Control, calls: Sequence[ActiveCall]) -> None:
    """Store the starts of calls, and refuse those that another worker has started meanwhile."""
    if single := [call for call in calls if call.starts_once and not call.is_given_up]:
        starts = [(call.message, call.start_token) for call in single]
        tokens = control.store.traffic.starts.record(single[0].route.network, starts)
        reach("worker.started")
        for call in single:
            if tokens.get(call.message.id) != call.start_token:
                call.refusal = LOST_START


def withdraw_starts(control: Control, calls: Sequence[ActiveCall]) -> None:
    """Undo the starts of calls that return to their queues instead."""
    control.store.traffic.starts.withdraw([(call.message, call.start_token) for call in calls])
