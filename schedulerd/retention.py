"""Deletes records older than their retention time, within a limited share of the time."""

import logging
from collections.abc import Callable
from datetime import datetime, timedelta

from flowctl.base.clock import Clock
from flowctl.model.cluster.retention import AGES, VALUES
from flowctl.services.calls import due_outcomes
from flowctl.services.control import Control
from flowctl.services.records import growth, retention
from flowctl.services.values.collection import LEAST_AGE
from schedulerd.policy import Policy

MAX_TIME_SHARE = 0.9
"""Maximum share of the time between two runs: deletion must keep up with new calls."""
SEARCH_SHARE = 0.05
"""Maximum share of the time for searches of unused values.

RabbitMQ delivers nothing from a queue that is read.
"""
JUMP = timedelta(hours=1)
DOUBT = 86_400.0
"""Seconds for which a jump of the clock by more than `JUMP` is taken for an error."""

log = logging.getLogger(__name__)


class CautiousClock:
    """A clock that follows a large jump forward only after a day: deleting cannot be undone."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._trusted: tuple[datetime, float] | None = None
        self._has_warned = False

    def now(self) -> datetime:
        """Return the time, or what it would be without a recent jump forward."""
        now = self._clock.now()
        at = self._clock.monotonic()
        if self._trusted is not None and (passed := at - self._trusted[1]) < DOUBT:
            expected = self._trusted[0] + timedelta(seconds=passed)
            if now - expected > JUMP:
                if not self._has_warned:
                    log.warning(
                        "the clock jumped by %s; retention follows in a day", now - expected
                    )
                self._has_warned = True
                return expected
        self._trusted = (now, at)
        self._has_warned = False
        return now

    def monotonic(self) -> float:
        """Return the seconds of a clock that never goes backwards."""
        return self._clock.monotonic()


def retire(control: Control, policy: Policy, is_leading: Callable[[], bool] = lambda: True) -> int:
    """Delete expired records and return the number; the rest is deleted next time."""
    deadline = control.clock.monotonic() + MAX_TIME_SHARE * policy.retire_every

    def has_time() -> bool:
        return is_leading() and control.clock.monotonic() < deadline

    configured = {kind: getattr(policy, f"keep_{kind}") for kind in AGES}
    held = [age for age in retention.follow(control, configured) if age.kind != VALUES]
    due_outcomes.record_all(control)
    rows = retention.collect(control, held, has_time=has_time, with_cancellations=True)
    growth.record_size(control)
    return sum(collected.count for collected in rows)


class ValueCollector:
    """Deletes unused large values; less often if that takes long, as with long queues."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._due = 0.0

    def run(self) -> int:
        """Return the number of deleted values."""
        control = self._control
        now = self._control.clock.monotonic
        if (began := now()) < self._due:
            return 0
        ages = [age for age in retention.ages(control) if age.kind == VALUES]
        try:
            return retention.collect(control, ages)[0].count
        finally:
            self._due = began + max(0.0, now() - began - LEAST_AGE) / SEARCH_SHARE
