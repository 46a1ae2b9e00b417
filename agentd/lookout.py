"""Watches for the conditions under which each worker must poll the database itself.

The agent does this once for all of its workers. While `is_calm`, the workers read the database only
when the agent wakes them (`worker/agent_signs.py`). `is_alarmed` is true if the database cannot be
read, or if no scheduler fires the timers: workers then fire the timers of their queues themselves.
If the last check is only too old, both are false.
"""

from math import inf
from typing import TYPE_CHECKING

from flowctl.base.clock import Clock
from flowctl.errors import StateDenied

if TYPE_CHECKING:
    from flowctl.services.control import Control

OVERDUE = 1.0
"""Seconds after its time from which a timer counts as neglected by the scheduler."""
SOON = 10.0
"""Seconds before its time from which a timer needs a leading scheduler."""
WARY_FOR = 30.0
"""Seconds for which workers keep checking their timers after one was neglected."""
PAUSE, SHORT_PAUSE = 4.0, 2.0
"""Most seconds between checks, and the same while a timer is due `SOON`.

Without a scheduler, a timer is then at most five seconds late.
"""
VALID_FOR = 7.0
"""Seconds for which a check holds: the thread that makes them may hang in a statement."""


class Lookout:
    """`check` runs in the thread that reads the database; any thread may read the properties."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._calm_until = -inf
        self._wary_until = -inf
        self.due = inf
        """The latest time for the next `check`."""

    @property
    def is_calm(self) -> bool:
        """Whether workers miss nothing if they read the database only when the agent wakes them."""
        return self._clock.monotonic() < self._calm_until

    @property
    def is_alarmed(self) -> bool:
        """Whether the last check failed, or found a condition under which workers must poll."""
        return self._calm_until == -inf

    def check(self, control: Control) -> None:
        """Check the conditions; call it whenever the assignments were found to be up to date."""
        try:
            self._check(control)
        except StateDenied:
            self.lose_sight()

    def _check(self, control: Control) -> None:
        now = self._clock.monotonic()
        self.due = now + PAUSE

        left = control.store.timers.seconds_left()
        if left is not None and left <= SOON:
            self.due = now + SHORT_PAUSE
            if left < -OVERDUE or not _has_leader(control):
                self._wary_until = now + WARY_FOR

        is_calm = now >= self._wary_until
        self._calm_until = now + VALID_FOR if is_calm else -inf

    def lose_sight(self) -> None:
        """Record that the database cannot be read."""
        self._calm_until = -inf


def _has_leader(control: Control) -> bool:
    lease = control.store.scheduling.lease()
    return lease is not None and lease.expires_at >= control.clock.now()
