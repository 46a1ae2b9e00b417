"""Cancels scheduled calls that were still queued when their schedule was paused or removed.

The worker decides this, as only it knows that a call has not started.
"""

from __future__ import annotations

from datetime import datetime

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.placement import Assignment


def end_if_paused(item: ActiveCall, assignment: Assignment | None, now: datetime) -> CallEnd | None:
    """Return the cancellation of a call of the scheduler, or None if the call is to run."""
    message, sockets = item.message, assignment.sockets if assignment else ()
    has_started = message.attempt > 1 or item.is_recorded
    socket = next((own for own in sockets if own.id == item.route.socket.id), None)
    if has_started or item.parts or socket is None or message.sent_at is None:
        return None
    schedule = socket.spec.schedule
    if (schedule and not schedule.paused) or message.sent_at >= socket.timed_at:
        return None
    reason = f"its schedule was {'paused' if schedule else 'removed'} before it started"
    failure = Failure(type="cancelled", message=reason)
    return CallEnd(started_at=now, finished_at=now, duration=0.0, failure=failure)
