"""Enters the calls of a task with `period` in the records of their periods.

A worker looks up each such call when it arrives (`duplicates.py`). It sets `ActiveCall.answer`, on
which the admission acts.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from flowctl.base.system.backoff import Backoff
from flowctl.model.calls.messages import POLL, RESULT_PLUG, Failure
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.calls.values import Value
from flowctl.services.control import Control
lazy from flowctl.services.calls import period_sends

_PAUSES = Backoff(1.0, 30.0)
"""Between the checks of a call that waits for another run of its period."""
_HAS_RUN = "this period has run before, so the call returns the result of that run\n"


def claim_periods(control: Control, calls: Sequence[ActiveCall]) -> None:
    """Answer the calls whose period is invalid, is good, or runs in another call."""
    for call in calls:
        if call.has_period and not call.refusal and _begins_period(call):
            # A plug into a parameter delivers only a part of the input.
            given = call.whole_input()
            message = structs.replace(
                call.message, body=given.body, content_type=given.content_type
            )
            answer = period_sends.claim(control, call.route.socket, message)
            if answer is not None:
                call.answer = _outcome_of(call, answer, control.clock.now())


def _outcome_of(call: ActiveCall, answer: Value | Failure, now: datetime) -> CallEnd:
    if isinstance(answer, Value):
        # The plugs of the task get the result of a period only from the run that has made it.
        return CallEnd(now, now, duration=0.0, result=answer, outputs=[], printed=_HAS_RUN)
    if answer.type != POLL:
        return CallEnd(now, now, duration=0.0, failure=answer, is_final=True)

    pause = _PAUSES.delay(call.message.attempt)
    return CallEnd(now, now, duration=0.0, failure=answer, retry_after=pause, is_postponed=True)


def _begins_period(call: ActiveCall) -> bool:
    message = call.message
    if message.scheduled or message.round or message.retried:
        return False
    return message.plug != RESULT_PLUG and message.content_type != ABSENT
