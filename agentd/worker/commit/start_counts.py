"""Counts starts of calls that may crash their workers, and decides when one has.

A redelivered message was often only fetched and returned, so the broker's count of deliveries is
not used, except to decide that the next start is recorded.

The start is recorded if `ActiveCall.suspect` is set: the message was redelivered often or just
after a crash, or the record shows that the call was running. A recorded start without an outcome
counts as lost. A crash ends all calls of a worker, so lost starts alone do not show the cause. That
takes trials, of which a worker runs one at a time (`intake/trials.py`). And workers may be killed
from outside, so a lost trial counts only if the next worker survives while the call waits.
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
"""The same for starts on trial; one more if workers have also died without the call."""
CRASH_LOOP = 60.0
"""Seconds within which a second lost start leads to trials; a host rarely fails so often."""
_SLOW_STARTS = 10
"""Lost starts after which trials begin in any case."""
_LEAST_TRIAL = 2.0
_RESERVE = 1.5
_FIRST_CALM = 10.0
"""The most seconds for which other calls have the worker to themselves before a first trial."""
_CALM_TRIALS = 2
"""After a lost trial, the next worker must live for so many times as long as that trial was."""
_LONGEST_CALM = _CALM_TRIALS * _RESERVE * CRASH_LOOP
"""The call is not acknowledged meanwhile, which the broker allows only for a limited time."""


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


def plan_trial(call: ActiveCall, lost: Sequence[LostStart], crashes: Sequence[datetime]) -> None:
    """Set what follows for a call from its lost starts, and from the crashes on this host."""
    call.lost_starts = len(lost)
    call.trial = trial_seconds(lost)
    if any(start.is_trial for start in lost):
        call.calm = min(_CALM_TRIALS * call.trial, _LONGEST_CALM)
    else:
        call.calm = min(call.trial, _FIRST_CALM)

    needed = MAX_TRIALS if _explains_all(lost, crashes) else MAX_TRIALS + 1
    last = lost[-needed:]
    is_guilty = sum(start.is_trial for start in last) == needed and _explains_all(last, crashes)
    call.verdict = _poison(lost) if is_guilty else None


def _explains_all(lost: Sequence[LostStart], crashes: Sequence[datetime]) -> bool:
    """Return whether no worker has died without the call since the first of these starts."""
    return sum(crash > lost[0].at for crash in crashes) <= len(lost)


def crash_loop_failure(lost: Sequence[LostStart]) -> Failure | None:
    """Return a failure if a call has lost so many starts that it gets no other, else None."""
    return _poison(lost) if len(lost) >= MAX_STARTS else None


def _poison(lost: Sequence[LostStart]) -> Failure:
    return Failure(type=POISON, message=f"{WORKER_DIED} {len(lost)} starts or more")
