"""The reasons for which a call ends without a start; an earlier delivery may have started."""

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.messages import Failure

POSSIBLE_START = "its message is a repeat, so the call may have started and had effects"


def unscheduled(call: ActiveCall, *, is_paused: bool) -> Failure:
    """Return the cancellation of a call whose schedule was paused, or else removed."""
    reason = f"its schedule was {'paused' if is_paused else 'removed'}"
    if call.redelivered:  # a crash or an outage can leave no record of a start
        return Failure(type="cancelled", message=reason).with_warning(POSSIBLE_START)
    return Failure(type="cancelled", message=f"{reason} before it started")
