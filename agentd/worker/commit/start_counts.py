"""Counts starts of calls that may crash their workers; after too many the call fails.

A redelivered message was often only fetched and returned, so the broker's count of deliveries is
not used, except to decide that the next start is recorded.

The start is recorded if `ActiveCall.suspect` is set: the message was redelivered often, or the
record shows that the call was running. A recorded start without an outcome counts as lost.
"""

from datetime import datetime

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.call_events import AFTER_LOST_START, STARTED
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Failure

MAX_STARTS = 20
"""Number of consecutive starts that may end with the death of the worker."""


def start_event(call: ActiveCall, now: datetime) -> Event:
    """Return the event that counts the start of a suspect call."""
    cause = AFTER_LOST_START if call.is_recorded else "after several deliveries"
    return Event(
        id=0,
        at=now,
        kind="call",
        object=call.message.id,
        action=STARTED,
        note=f"by {call.route.worker}, {cause}",
        network=call.route.network,
        run_id=call.message.run_id,
    )


def crash_loop_failure(call: ActiveCall) -> Failure | None:
    """Return a failure if the call lost its worker at each of its last starts, else None."""
    if call.lost_starts < MAX_STARTS:
        return None
    why = f"its worker died at each of the last {MAX_STARTS} starts"
    return Failure(type="poison", message=why)
