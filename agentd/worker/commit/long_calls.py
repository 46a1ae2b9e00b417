"""Decides which running calls are recorded before they end, and which are claimed.

A call of milliseconds is recorded once, when it ends. After a second it is leased and recorded as
running; if the worker has further calls, this note waits a moment for the commit of one of them.
After five minutes its message is stored with its lease in the database and acknowledged,
because the broker's acknowledgement timeout would redeliver it while it still runs. A call
whose delivery keeps others from returning to their queue is claimed at once.

If its processor has several workers, a call is also leased a second after its delivery, whether it
has started or not. The worker of a copy relies on that (`duplicates.py`).
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import NamedTuple

from agentd.execution.worker_timeouts import current
from agentd.worker.applications.registry import application_of_call
from agentd.worker.assignment_watcher import CLAIM_LEASE
from agentd.worker.call.active_call import ActiveCall, CallState
from flowctl.base.clock import Clock
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Claim
from flowctl.model.calls.inputs import StoredInput, keep
from flowctl.model.calls.values import MAX_LISTED_INPUT
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Track

CLAIMED_AFTER = current().claim_after
"""Seconds; well below the acknowledgement timeout of a broker (30 minutes by default)."""
SHOWN_AFTER = min(1.0, CLAIMED_AFTER)
_BUSY_DELAY = 0.2
"""Further seconds in a worker with several calls: those that began together often end together."""
WAITS_FOR_COMMIT = 0.3
"""Seconds for which the note of a long call waits for a commit that happens anyway."""
_SCHEDULER_SHOWN_AFTER = min(30.0, CLAIMED_AFTER)
"""An application's scheduler waits for what is due within seconds; a longer check is stuck."""
_BEFORE_RECORD = (CallState.WAITING, CallState.READY, CallState.QUEUED, CallState.RUNNING)
_AFTER_RECORD = (CallState.SHOWN, CallState.CLAIMED, CallState.ENDED)


class CallToNote(NamedTuple):
    """A call to lease; with a `record`, it is also shown as running."""

    id: CallId
    record: Call | None = None
    given: StoredInput | None = None


def time_of_notes(now: float, calls: int) -> float:
    """Return the time by which a worker with so many calls judges their age.

    >>> [time_of_notes(10.0, calls) for calls in (1, 2)]
    [10.0, 9.8]
    """
    return now - _BUSY_DELAY if calls > 1 else now


def _running_input(call: ActiveCall) -> StoredInput | None:
    """Return the input to store with a running call.

    A long one is written only with its outcome, unless the application lists it.
    """
    if call.route.processor.spec.track is not Track.ALL:
        return None
    is_short = len(call.input.body) <= MAX_LISTED_INPUT
    is_listed = is_short or application_of_call(call).lists_running_inputs
    return keep(call.shown_input()) if is_listed else None


def _shown_after(call: ActiveCall) -> float:
    is_scheduler = application_of_call(call).is_scheduler(call.route.socket.spec.task)
    return _SCHEDULER_SHOWN_AFTER if is_scheduler else SHOWN_AFTER


class LongCalls:
    """Tracks which running calls were recorded or claimed."""

    def __init__(self, worker: str, clock: Clock) -> None:
        self._worker = worker
        self._clock = clock
        self.notes_from = 0.0
        """No call becomes long before this time."""

    def notes_due(self, calls: int) -> float:
        """Return when a worker with so many calls must write its `notes` without a commit."""
        if not calls:
            return inf
        return self.notes_from + (_BUSY_DELAY + WAITS_FOR_COMMIT if calls > 1 else 0.0)

    def notes(
        self, running: Iterable[ActiveCall], now: float, shared: Iterable[ActiveCall] = ()
    ) -> list[CallToNote]:
        """Return the calls that have become long.

        `shared` has all calls of a worker whose peers may receive copies of them.
        """
        long = []
        later = [now + max(SHOWN_AFTER, WAITS_FOR_COMMIT)]
        for call in running:
            if call.state is not CallState.RUNNING:
                continue
            if now >= (shown_at := call.started + _shown_after(call)):
                long.append(self._begin(call))
            else:
                later.append(shown_at)

        self.notes_from = min(later)
        return long + self._leases(shared, now)

    def _leases(self, calls: Iterable[ActiveCall], now: float) -> list[CallToNote]:
        """Return the old calls that were admitted without a look at the database."""
        old = []
        later = [self.notes_from]
        for call in calls:
            if now < (leased_at := call.delivered + SHOWN_AFTER):  # also for its eager steps
                later.append(leased_at)
            elif call.place or call.may_be_duplicate or call.state in _AFTER_RECORD:
                continue
            elif call.state in _BEFORE_RECORD:
                old.append(CallToNote(call.message.id))
            else:  # it may begin to wait at any moment, as when it completes a join
                later.append(now + WAITS_FOR_COMMIT)

        self.notes_from = min(later)
        return old

    def claims(self, running: Iterable[ActiveCall], now: float) -> list[tuple[ActiveCall, Claim]]:
        """Return the claims to make after the `notes`, each once."""
        return [
            (call, self._claim(call))
            for call in running
            if call.state is CallState.SHOWN and now - call.started > CLAIMED_AFTER
            if call.place is None  # the database has the message of a held call anyway
        ]

    def claim_now(
        self, calls: Sequence[ActiveCall]
    ) -> tuple[list[CallToNote], list[tuple[ActiveCall, Claim]]]:
        """Return the notes and the claims of running calls, however young they are."""
        begun = [self._begin(call) for call in calls if call.state is CallState.RUNNING]
        return begun, [(call, self._claim(call)) for call in calls if call.state is CallState.SHOWN]

    def _begin(self, call: ActiveCall) -> CallToNote:
        call.move(CallState.SHOWN)
        call.is_recorded = True
        record = call.running_record(self._clock.now())
        return CallToNote(call.message.id, record, _running_input(call))

    def _claim(self, call: ActiveCall) -> Claim:
        call.move(CallState.CLAIMED)
        call.was_claimed = True
        return Claim(
            call_id=call.message.id,
            queue=call.route.queue,
            message=call.message,
            worker=self._worker,
            expires_at=self._clock.now() + CLAIM_LEASE,
        )
