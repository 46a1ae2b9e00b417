"""Which runs belong to the canary of a rollout, and its calls that wait for their start. Pure.

The canary gets `share` percent of the runs from `serving_at` on. It also gets all retries by
users, since it may be the repair. Its calls wait in a separate line, so that a canary that is slow,
or still loads its code, delays no call of the stable side.
"""

from collections import deque
from collections.abc import Iterable
from hashlib import blake2b

from agentd.execution.worker_timeouts import current
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.intake.executors import Executors
from flowctl.model.cluster.rollouts import CanarySide
from flowctl.model.ids import was_made_before
from flowctl.model.networks.flow import Task

EARLIER_RUNS = 1800.0
"""Seconds before `serving_at` in which runs are recognised as older.

They may have passed the stable side.
"""
_LONGEST_WAIT = current().claim_after


def is_canary_run(run_id: str, side: CanarySide) -> bool:
    """Return whether the canary gets a run; all workers of all its processors find the same."""
    if side.serving_at is None:
        return False
    digest = blake2b(f"{side.rollout}{run_id}".encode(errors="replace"), digest_size=4).digest()
    is_chosen = int.from_bytes(digest) < side.share / 100 * 2**32
    return is_chosen and not was_made_before(run_id, side.serving_at, EARLIER_RUNS)


class CanaryLine:
    """The canary's waiting calls, executors and tasks; `Admission` has those of the stable side."""

    def __init__(self, side: CanarySide, executors: Executors) -> None:
        self.side = side
        self.executors = executors
        self.waiting: deque[ActiveCall] = deque()
        self.tasks: tuple[Task, ...] = ()

    def gets(self, call: ActiveCall) -> bool:
        """Return whether a call belongs to the canary: by its socket, as a retry, or by its run."""
        socket = call.route.socket.name
        if socket in self.side.old_sockets:
            return False
        if socket in self.side.new_sockets or self.is_retry(call):
            return True
        return is_canary_run(call.message.run_id, self.side)

    def is_retry(self, call: ActiveCall) -> bool:
        """Return whether a call is a retry by a user, or follows from one during this canary."""
        message = call.message
        return message.retried or message.for_canary == self.side.processor.network_version > 0

    def take_from(
        self, waiting: deque[ActiveCall], arrived: Iterable[ActiveCall]
    ) -> deque[ActiveCall]:
        """Move the canary's new calls from `waiting` to its line; return the others.

        They count for the canary even if they are refused before their start.
        """
        of_canary = {id(call): call for call in arrived if self.gets(call)}
        if not of_canary:
            return waiting
        for call in of_canary.values():
            call.version = self.side.processor.network_version
        self.waiting += (call for call in waiting if id(call) in of_canary)
        return deque(call for call in waiting if id(call) not in of_canary)

    def is_overdue(self, now: float) -> bool:
        """Return whether its first call must return to the broker.

        The broker waits only so long for an acknowledgement.
        """
        return bool(self.waiting) and now - self.waiting[0].delivered > _LONGEST_WAIT

    def withdraw(self, now: float, *, only_overdue: bool) -> list[ActiveCall]:
        """Remove and return its calls."""
        if only_overdue and not self.is_overdue(now):
            return []
        calls = list(self.waiting)
        self.waiting.clear()
        return calls
