"""The worker's thread that publishes its retries on time, and what no scheduler has published."""

import heapq
import logging
import threading
from collections.abc import Callable, Collection, Iterable

from flowctl.errors import FlowError
from flowctl.model.addresses import QueueName
from flowctl.services.control import Control
from flowctl.services.queues.timers import Dispatcher

log = logging.getLogger(__name__)

CHECK_INTERVAL = 5.0
RESTING_INTERVAL = 300.0
"""Seconds between checks for timers that others have set; see `set_resting`."""
OVERDUE = 0.5
"""Seconds for which such timers are left to the scheduler, so that workers do not all compete."""
ERROR_PAUSE = 1.0
"""Seconds between attempts while the database or the broker is unavailable."""
SHORTEST_PAUSE = 0.02
"""Seconds in which further retries become due, to be published together."""


class TimerThread:
    """Fires the timers of the queues that this worker consumes; any thread may call its methods."""

    def __init__(self, control: Control, queues: Callable[[], Collection[QueueName]]) -> None:
        self._clock = control.clock
        self._queues = queues
        self._dispatcher = Dispatcher(control)
        self._own: list[float] = []
        """A heap of the monotonic times before the next check when this worker's timers are due."""
        self._changed = threading.Condition()
        self._is_stopping = False
        self._interval = CHECK_INTERVAL
        self._thread = threading.Thread(target=self._run, name="timers", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self, timeout: float) -> None:
        """End the thread; wait at most `timeout` seconds for messages that it publishes."""
        with self._changed:
            self._is_stopping = True
            self._changed.notify()
        self._thread.join(timeout)

    def expect(self, delays: Iterable[float]) -> None:
        """Fire timers that were just stored with these delays."""
        now = self._clock.monotonic()
        with self._changed:
            for delay in delays:
                if delay <= CHECK_INTERVAL:
                    heapq.heappush(self._own, now + delay)
            self._changed.notify()

    def set_resting(self, *, is_resting: bool) -> None:
        """Check for the timers of others rarely while the agent sees a scheduler fire them."""
        interval = RESTING_INTERVAL if is_resting else CHECK_INTERVAL
        if interval != self._interval:
            with self._changed:
                self._interval = interval
                self._changed.notify()

    def _run(self) -> None:
        pause = OVERDUE
        while (overdue := self._wait(pause)) is not None:
            try:
                queues = self._queues()
                pause = self._dispatcher.run(queues, overdue=overdue) if queues else CHECK_INTERVAL
            except FlowError as error:
                log.debug("cannot publish delayed messages: %s", error)
                pause = ERROR_PAUSE

    def _wait(self, pause: float) -> float | None:
        """Wait for the next check; return how long timers must then be overdue, or None to stop."""
        began = self._clock.monotonic()
        with self._changed:
            while not self._is_stopping:
                now = self._clock.monotonic()
                until = min(began + pause, began + self._interval, *self._own[:1])
                if (left := max(until, began + SHORTEST_PAUSE) - now) > 0:
                    self._changed.wait(left)
                    continue
                is_own = bool(self._own) and self._own[0] <= now
                while self._own and self._own[0] <= now:
                    heapq.heappop(self._own)
                return 0.0 if is_own else OVERDUE
        return None
