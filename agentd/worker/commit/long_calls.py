"""Decides which running calls are recorded before they end, and which are claimed.

A call of milliseconds is recorded once, when it ends. After a second it is recorded as running.
After five minutes its message is stored with its lease in the database and acknowledged,
because the broker's acknowledgement timeout would redeliver it while it still runs.
"""

from __future__ import annotations

from collections.abc import Sequence

from agentd.execution.worker_timeouts import current
from agentd.worker.assignment_watcher import CLAIM_LEASE
from agentd.worker.call.active_call import ActiveCall, CallState
from flowctl.clock import Clock
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Claim

CLAIMED_AFTER = current().claim_after
"""Seconds; well below the acknowledgement timeout of a broker (30 minutes by default)."""
SHOWN_AFTER = min(1.0, CLAIMED_AFTER)


class LongCalls:
    """Tracks which running calls were recorded or claimed."""

    def __init__(self, worker: str, clock: Clock) -> None:
        self._worker = worker
        self._clock = clock

    def due(
        self, items: Sequence[ActiveCall], now: float
    ) -> tuple[list[Call], list[tuple[ActiveCall, Claim]]]:
        """Return the records to write and the claims to make, each once."""
        new = [i for i in items if i.state is CallState.RUNNING]
        begun = [self._begin(i) for i in new if now - i.started > SHOWN_AFTER]
        long = [i for i in items if i.state is CallState.SHOWN and now - i.started > CLAIMED_AFTER]
        # The database has the message of a held call anyway.
        return begun, [(item, self._claim(item)) for item in long if item.place is None]

    def _begin(self, item: ActiveCall) -> Call:
        item.move(CallState.SHOWN)
        item.is_recorded = True
        return item.running_record(self._clock.now())

    def _claim(self, item: ActiveCall) -> Claim:
        item.move(CallState.CLAIMED)
        return Claim(
            call_id=item.message.id,
            queue=item.route.queue,
            message=item.message,
            worker=self._worker,
            expires_at=self._clock.now() + CLAIM_LEASE,
        )
