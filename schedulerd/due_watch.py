"""Wakes the jobs of the leader when their work in the database is due, so that they need not poll.

The watch reads the agenda (`flowctl/state/fleet/agenda.py`), and sleeps until the earliest entry
or until a writer announces a new one. It polls quickly only while announcements may be missing.
"""

from collections.abc import Callable
from enum import Enum
from math import inf

from flowctl.base.daemons.time_scale import scaled
from flowctl.model.cluster.agenda import Agenda
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache

BACKSTOP = 3.0
"""Most seconds between two reads; less than the age at which unsent messages are due."""
QUICK = 0.4
"""The same while announcements may be missing: the most by which a shorter delay is late."""
ATTENTIVE_FOR = 2.5
"""Seconds of quick reads after an announcement: writers omit further ones for a second."""
WARY_FOR = 600.0
"""The same after work was found late, because a writer had not announced it."""


class Job(Enum):
    """The jobs that wait for the agenda."""

    TIMERS = "timers"
    DEADLINES = "deadlines"
    OUTBOX = "outbox"
    SCHEDULES = "schedules"


class DueWatch:
    """The watch of one term; one thread calls `run`."""

    def __init__(
        self,
        control: Control,
        flow_cache: FlowCache,
        wake: Callable[[Job], None],
        sweep_after: float,
    ) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._wake = wake
        self._sweep_after = sweep_after

        self._pauses = dict.fromkeys(Job, 1.0) | {Job.TIMERS: QUICK, Job.OUTBOX: scaled(2.0)}
        """Seconds after which a job is woken again if its work stays due."""
        self._woken_at = dict.fromkeys(Job, -inf)
        # Writers may omit announcements for one that has gone to the previous leader.
        self._attentive_until = control.clock.monotonic() + ATTENTIVE_FOR
        self._wary_until = -inf
        self._is_resting = False
        """Whether the last read was followed by a long sleep."""

    def announce(self) -> bool:
        """Note an announcement, in any thread; return whether `run` has to be called for it."""
        now = self._control.clock.monotonic()
        self._attentive_until = now + ATTENTIVE_FOR
        return self._is_resting

    def run(self, *, is_announced: bool) -> float:
        """Wake the jobs that have due work; return the seconds until the next call.

        `is_announced`: all writers announce their work, and this process hears them.
        """
        was_resting = self._is_resting
        self._is_resting = False
        agenda = self._control.store.agenda.read(self._flow_cache.fresh().holding)
        now = self._control.clock.monotonic()

        overdue = inf if agenda.has_decisions else -_first_announced(agenda)
        if was_resting and overdue > QUICK and now >= self._attentive_until:
            self._wary_until = now + WARY_FOR

        pause = min(self._wake_if_due(job, left, now) for job, left in self._due(agenda).items())

        # Before the check below: an announcement after it must find this watch resting.
        self._is_resting = True
        if overdue >= 0 or not is_announced or now < max(self._attentive_until, self._wary_until):
            self._is_resting = False
        return min(pause, BACKSTOP if self._is_resting else QUICK)

    def _due(self, agenda: Agenda) -> dict[Job, float]:
        return {
            Job.TIMERS: 0.0 if agenda.has_decisions else min(agenda.timer, agenda.timeout),
            Job.DEADLINES: agenda.deadline,
            Job.OUTBOX: min(agenda.unsent + self._sweep_after, agenda.claim),
            Job.SCHEDULES: agenda.schedule,
        }

    def _wake_if_due(self, job: Job, left: float, now: float) -> float:
        """Return the seconds until the job may have to be woken next."""
        if left > 0:
            return left

        if now >= self._woken_at[job] + self._pauses[job]:
            self._woken_at[job] = now
            self._wake(job)
        return self._woken_at[job] + self._pauses[job] - now


def _first_announced(agenda: Agenda) -> float:
    """Return the seconds until the first entry of those kinds that writers announce."""
    return min(agenda.timer, agenda.deadline, agenda.timeout)
