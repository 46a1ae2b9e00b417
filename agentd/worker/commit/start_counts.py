"""Counts starts of calls that may crash their workers, and decides when one has.

A redelivered message was often only fetched and returned, so the broker's count of deliveries is
not used, except to decide that the next start is recorded.

The start is recorded if `ActiveCall.suspect` is set: the message was redelivered often or just
after a crash, or the record shows that the call was running. A recorded start without an outcome
counts as lost. A crash ends all calls of a worker, so lost starts alone do not show the cause. That
takes trials, of which a worker runs one at a time (`intake/trials.py`).
"""

from collections.abc import Sequence
from datetime import datetime
from itertools import pairwise

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.call_events import (
    AFTER_LOST_START,
    CLEARED,
    ON_TRIAL,
    POISON,
    STARTED,
    WORKER_DIED,
    LostStart,
)
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Failure

MAX_STARTS = 20
"""Number of consecutive starts that may end with the death of the worker."""
MAX_TRIALS = 2
"""The same for starts on trial."""
CRASH_LOOP = 60.0
"""Seconds within which a second lost start leads to trials; a host rarely fails so often."""
_SLOW_STARTS = 10
"""Lost starts after which trials begin in any case."""
_LEAST_TRIAL = 2.0
_RESERVE = 1.5


def start_event(call: ActiveCall, now: datetime) -> Event:
    """Return the event that counts the start of a suspect call."""
    cause = AFTER_LOST_START if call.is_recorded else "after several deliveries"
    prefix = ON_TRIAL if call.trial else ""
    return _event(call, STARTED, f"{prefix}by {call.route.worker}, {cause}", now)


def cleared_event(call: ActiveCall, now: datetime) -> Event:
    """Return the event that resets the count: the call has passed its trial, or did not begin."""
    passed = "its worker has survived the trial"
    return _event(call, CLEARED, "returned to its queue" if call.is_given_up else passed, now)


def _event(call: ActiveCall, action: str, note: str, now: datetime) -> Event:
    return Event(
        id=0,
        at=now,
        kind="call",
        object=call.message.id,
        action=action,
        note=note,
        network=call.route.network,
        run_id=call.message.run_id,
    )


def trial_seconds(lost: Sequence[LostStart]) -> float:
    """Return for how long the next start is on trial; 0 if it needs none.

    The shortest time between two starts was enough for the worker to die.
    """
    gaps = [(later.at - earlier.at).total_seconds() for earlier, later in pairwise(lost)]
    if not gaps or (min(gaps) > CRASH_LOOP and len(lost) < _SLOW_STARTS):
        return 0.0
    return max(_LEAST_TRIAL, _RESERVE * min(gaps))


def crash_loop_failure(lost: Sequence[LostStart]) -> Failure | None:
    """Return a failure if these lost starts show that their call ends its workers, else None."""
    if len(lost) < MAX_STARTS and sum(start.is_trial for start in lost) < MAX_TRIALS:
        return None
    return Failure(type=POISON, message=f"{WORKER_DIED} {len(lost)} starts")
