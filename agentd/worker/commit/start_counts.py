"""Counts starts of calls that may crash their workers; after too many the call fails.

A redelivered message was often only fetched and returned, so the broker's count of deliveries is
not used, except to decide that the next start is recorded.

A call is *suspect* if its message was redelivered often, or its record shows that it was running. A
start is *lost* if it was recorded and no outcome followed.
"""

from __future__ import annotations

from collections import Counter
from datetime import datetime

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.call_events import AFTER_LOST_START, STARTED
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Failure

MAX_STARTS = 20
"""Number of consecutive starts that may end with the death of the worker."""


def start_event(item: ActiveCall, now: datetime) -> Event:
    """Return the event that counts the start of a suspect call."""
    cause = AFTER_LOST_START if item.is_recorded else "after several deliveries"
    return Event(
        id=0,
        at=now,
        kind="call",
        object=item.message.id,
        action=STARTED,
        note=f"by {item.route.worker}, {cause}",
        network=item.route.network,
        run_id=item.message.run_id,
    )


def crash_loop_failure(item: ActiveCall, lost_starts: Counter[str]) -> Failure | None:
    """Return a failure if the call lost its worker at each of its last starts, else None."""
    if lost_starts[item.message.id] < MAX_STARTS:
        return None
    why = f"its worker died at each of the last {MAX_STARTS} starts"
    return Failure(type="poison", message=why)
