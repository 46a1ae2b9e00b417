"""Decides when a worker ends because nobody calls its processor.

Its agent then watches the queues, and starts a new worker for the next message
(`machine/idle_deployments.py`).
"""

import sys
from collections.abc import Callable

from agentd.worker.status_report import is_paused
from flowctl.base.clock import Clock
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import DeploymentStatus

FIRST_DELIVERY = 3.0
"""Minimum seconds that a worker waits for its first message, for which it may have been started."""
IDLE_TICK = 2.0
"""Seconds between ticks without calls, if a tick has anything to measure."""
QUIET_TICK = 8.0
"""The same if it only renews the status file."""
_REPLACING = frozenset({DeploymentStatus.UPDATING, DeploymentStatus.ERROR})
"""While its agent builds the next version, or fails to: only this worker serves the present one."""


def idle_tick(assignment: Assignment | None) -> float:
    """Return the seconds between the ticks of a worker whose executors have no calls."""
    if assignment is None or assignment.canary:
        return IDLE_TICK
    spec = assignment.processor.spec
    return IDLE_TICK if spec.idle_after or spec.memory else QUIET_TICK


class IdleTimer:
    """Measures the time without calls.

    Only an agent notices the next message. So a worker whose agent does not run stays.
    """

    def __init__(self, clock: Clock, has_agent: Callable[[], bool]) -> None:
        self._clock = clock
        self._has_agent = has_agent
        self._since = clock.monotonic()
        self._least = FIRST_DELIVERY
        """The least seconds to wait, whatever `idle_after` is; 0 once a message has arrived."""
        self._has_begun = False
        """Whether a call has started, or a second delivery has arrived."""
        self._generation: int | None = None

    def restart(self) -> None:
        """Start again from zero: a message arrived."""
        self._has_begun = self._has_begun or not self._least
        self._since = self._clock.monotonic()
        self._least = 0.0

    def begin(self) -> None:
        """Record that a call runs."""
        self._has_begun = True

    def max_prefetch(self, assignment: Assignment | None) -> int:
        """Return how many calls the worker may hold.

        The message that started it was delivered to the agent before, so the worker checks first
        whether its call ran already. Until it runs, no other message may overtake it.
        """
        may_be_started = assignment is not None and assignment.processor.spec.idle_after > 0
        return 1 if may_be_started and not self._has_begun else sys.maxsize

    def is_over(self, assignment: Assignment | None, *, is_free: bool) -> bool:
        """Return whether the worker is to end.

        `is_free`: it has no call, and executors, broker and database are ready for one.
        """
        now = self._clock.monotonic()
        if assignment is None or not is_free or self._must_stay(assignment):
            self._since = now
            return False
        limit = assignment.processor.spec.idle_after
        return limit > 0 and now - self._since >= max(limit, self._least) and self._has_agent()

    def _must_stay(self, assignment: Assignment) -> bool:
        """Return whether the next message would start no worker, or none of this version."""
        before = self._generation
        self._generation = assignment.processor.generation
        return (
            before not in (None, self._generation)
            or assignment.deployment.status in _REPLACING
            or is_paused(assignment)
            or assignment.processor.closed
            or assignment.canary is not None
        )
