"""Calls whose messages wait in a queue that has lost its task or plug.

Their status is `cancelled`, but no user has asked for that, so they are listed with the failures.
They are repaired by moving or purging their messages, and not by a retry.
"""

from collections.abc import Iterable
from contextlib import suppress

from msgspec.structs import replace

from flowctl.errors import Refused, StateDenied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import REMOVED
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
lazy from flowctl.services.queues import left_queues


def filters(control: Control, of_failures: CallFilter) -> list[CallFilter]:
    """Return the filter for such calls beside these failures, unless there can be none."""
    # No index separates them from other cancelled calls, of which a purge can leave millions.
    with suppress(StateDenied):
        if left_queues.may_exist(control, of_failures.network):
            return [replace(of_failures, status=(CallStatus.CANCELLED,), is_left_behind=True)]
    return []


def is_left(call: Call) -> bool:
    """Return whether a call has ended because its task or plug was removed."""
    is_removed = call.failure is not None and call.failure.reason == REMOVED
    return is_removed and call.status is CallStatus.CANCELLED


def refuse(calls: Iterable[Call]) -> None:
    """Raise `Refused` with the remedy if one of these calls is such a call."""
    for call in calls:
        if is_left(call):
            raise Refused(
                f"call {call.id[:12]} of {call.socket} has not run: its task or plug was removed",
                remedy="`flowctl ls queues` lists its queue as `left`; run the calls with "
                "`flowctl queue move QUEUE TASK`, or discard them with `flowctl queue purge QUEUE`",
            )
