"""Decides which running calls are recorded before they end, and which are claimed.

A call of milliseconds is recorded once, when it ends. After a second it is recorded as running.
After five minutes its message is stored with its lease in the database and acknowledged,
because the broker's acknowledgement timeout would redeliver it while it still runs. A call
whose delivery keeps others from returning to their queue is claimed at once.

If its processor has several workers, a call is also leased a second after its delivery, whether it
has started or not. The worker of a copy relies on that (`duplicates.py`).
"""

from collections.abc import Iterable, Sequence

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
_SCHEDULER_SHOWN_AFTER = min(30.0, CLAIMED_AFTER)
"""An application's scheduler waits for what is due within seconds; a longer check is stuck."""
_BEFORE_RECORD = (CallState.WAITING, CallState.READY, CallState.QUEUED, CallState.RUNNING)


def unseen_calls(calls: Iterable[ActiveCall]) -> list[ActiveCall]:
    """Return those that wait or run, and were admitted without a look at the database."""
    return [
        call
        for call in calls
        if call.state in _BEFORE_RECORD and not (call.place or call.may_be_duplicate)
    ]


def running_inputs(
    running: Iterable[ActiveCall], begun: Iterable[Call]
) -> dict[CallId, StoredInput]:
    """Return the inputs to store with these records.

    A long one is written only with its outcome, unless the application lists it.
    """
    ids = {record.id for record in begun}
    inputs = {}
    for call in running:
        spec = call.route.processor.spec
        if call.message.id not in ids or spec.track is not Track.ALL:
            continue
        is_short = len(call.input.body) <= MAX_LISTED_INPUT
        if is_short or application_of_call(call).lists_running_inputs:
            inputs[call.message.id] = keep(call.shown_input())
    return inputs


def _shown_after(call: ActiveCall) -> float:
    is_scheduler = application_of_call(call).is_scheduler(call.route.socket.spec.task)
    return _SCHEDULER_SHOWN_AFTER if is_scheduler else SHOWN_AFTER


class LongCalls:
    """Tracks which running calls were recorded or claimed."""

    def __init__(self, worker: str, clock: Clock) -> None:
        self._worker = worker
        self._clock = clock

    def due(
        self, calls: Sequence[ActiveCall], now: float
    ) -> tuple[list[Call], list[tuple[ActiveCall, Claim]]]:
        """Return the records to write and the claims to make, each once."""
        new = [call for call in calls if call.state is CallState.RUNNING]
        begun = [self._begin(call) for call in new if now - call.started > _shown_after(call)]
        long = [
            call
            for call in calls
            if call.state is CallState.SHOWN and now - call.started > CLAIMED_AFTER
        ]
        # The database has the message of a held call anyway.
        return begun, [(item, self._claim(item)) for item in long if item.place is None]

    def claim_now(
        self, calls: Sequence[ActiveCall]
    ) -> tuple[list[Call], list[tuple[ActiveCall, Claim]]]:
        """Return the same as `due` for running calls, however young they are."""
        begun = [self._begin(call) for call in calls if call.state is CallState.RUNNING]
        return begun, [(call, self._claim(call)) for call in calls if call.state is CallState.SHOWN]

    def _begin(self, call: ActiveCall) -> Call:
        call.move(CallState.SHOWN)
        call.is_recorded = True
        return call.running_record(self._clock.now())

    def _claim(self, call: ActiveCall) -> Claim:
        call.move(CallState.CLAIMED)
        return Claim(
            call_id=call.message.id,
            queue=call.route.queue,
            message=call.message,
            worker=self._worker,
            expires_at=self._clock.now() + CLAIM_LEASE,
        )
