"""Runs functions periodically or on request, in separate threads.

Due times of schedules are not handled here but read from the database. APScheduler runs the
periodic functions without stored jobs, so it can neither lose nor repeat any. It follows the system
clock, so setting the clock must not delay it for more than its shortest interval.
"""

import logging
import threading
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta

from apscheduler.executors.pool import ThreadPoolExecutor
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.base import BaseTrigger

from flowctl.base.clock import SystemClock

log = logging.getLogger(__name__)

RETRY_DELAY = 1.0
"""Seconds until a failed function is called again."""


class WakeableThread(threading.Thread):
    """Calls a function after the delay it returned the last time, or when woken."""

    def __init__(self, act: Callable[[], float], name: str) -> None:
        super().__init__(name=name, daemon=True)
        self._act = act
        self._woken = threading.Event()
        self._over = False

    def wake(self) -> None:
        """Call the function now, or once more if it is running."""
        self._woken.set()

    def run(self) -> None:
        """Call it until `stop`."""
        while True:
            self._woken.clear()  # before the call: a wake-up during the call requires another one
            if self._over:
                return
            self._woken.wait(self._rest())

    def _rest(self) -> float:
        try:
            return self._act()
        except Exception:
            log.exception("%s failed", self.name)
            return RETRY_DELAY

    def stop(self, timeout: float | None = None) -> None:
        """Stop calling it and wait for a running call."""
        self._over = True
        self._woken.set()
        self.join(timeout)


class PeriodicJobs:
    """Threads by name, with the functions that each calls periodically."""

    def __init__(self, threads: Sequence[str]) -> None:
        quiet = logging.getLogger("schedulerd.timer.jobs")
        # APScheduler warns when a call is skipped because the previous one still runs: that is
        # normal here.
        quiet.setLevel(logging.ERROR)
        self._scheduler = BackgroundScheduler(
            logger=quiet,
            timezone=UTC,
            executors={name: ThreadPoolExecutor(1) for name in threads},
            job_defaults={"coalesce": True, "max_instances": 1, "misfire_grace_time": None},
        )
        self._wakeable: list[WakeableThread] = []
        self._groups: dict[tuple[float, str], list[Callable[[], object]]] = {}
        """The functions by interval and thread; each group is one job, with one wake-up."""
        self._clock_check = WakeableThread(self._check_clock, "clock")

    def every(self, seconds: float, act: Callable[[], object], *, thread: str) -> None:
        """Call `act` periodically in that thread; late calls are merged into one."""
        group = self._groups.setdefault((seconds, thread), [])
        if not group:
            trigger = _IntervalTrigger(seconds)
            self._scheduler.add_job(_call_all, trigger, args=[group], executor=thread)
        group.append(act)

    def alarm(self, act: Callable[[], float], *, thread: str) -> WakeableThread:
        """Call `act` in a separate thread, each time after the delay that it returned."""
        self._wakeable.append(WakeableThread(act, thread))
        return self._wakeable[-1]

    def start(self) -> None:
        """Start all threads."""
        self._scheduler.start()
        self._clock_check.start()
        for alarm in self._wakeable:
            alarm.start()

    def stop(self) -> None:
        """Stop all calls and wait for running ones."""
        self._clock_check.stop()
        self._scheduler.shutdown(wait=True)
        for alarm in self._wakeable:
            alarm.stop()

    def _check_clock(self) -> float:
        """Reschedule jobs if the clock was set back, instead of waiting for the old times."""
        # The times first: a job that runs meanwhile must not seem to be ahead of the clock.
        due = [(job, job.next_run_time) for job in self._scheduler.get_jobs()]
        now = SystemClock().now()
        for job, moment in due:
            if (moment - now).total_seconds() > job.trigger.seconds:
                job.reschedule(job.trigger)
        return min((seconds for seconds, _ in self._groups), default=threading.TIMEOUT_MAX)


def _call_all(acts: Sequence[Callable[[], object]]) -> None:
    for act in acts:
        try:
            act()
        except Exception:
            log.exception("a periodic job failed")


class _IntervalTrigger(BaseTrigger):  # type: ignore[misc]
    """Fires at each multiple of an interval, so that tasks share wake-ups.

    Missed times are skipped instead of counted up as APScheduler does: for a week that takes ten
    seconds.
    """

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds

    def __str__(self) -> str:
        return f"every {self.seconds:g} s"

    def get_next_fire_time(self, _previous: datetime | None, now: datetime) -> datetime:
        count = now.timestamp() // self.seconds + 1
        # Never the same moment twice, whatever the rounding: that would loop forever.
        return max(
            datetime.fromtimestamp(count * self.seconds, UTC), now + timedelta(milliseconds=1)
        )
