"""Enters the calls of a task with `period` in the records of their periods.

A worker looks up each such call when it arrives (`duplicates.py`). It sets `ActiveCall.refusal`, on
which the admission acts.
"""

from collections.abc import Sequence

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.calls.tickets import ABSENT
from flowctl.services.control import Control
lazy from flowctl.services.calls import period_sends


def claim_periods(control: Control, calls: Sequence[ActiveCall]) -> None:
    """Refuse the calls whose period is invalid, is good, or runs in another call."""
    for call in calls:
        if call.has_period and not call.refusal and _begins_period(call):
            call.refusal = period_sends.claim(control, call.route.socket, call.message)


def _begins_period(call: ActiveCall) -> bool:
    message = call.message
    if message.attempt > 1 or message.round or message.retried:
        return False
    if message.plug == RESULT_PLUG or message.content_type == ABSENT:
        return False

    task = call.route.socket.task
    first = task.arguments[0].name if task and task.arguments else ""
    return not message.scheduled and message.argument in ("", first)
