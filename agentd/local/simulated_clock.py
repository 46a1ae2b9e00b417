"""The clock of a local run, which skips the time in which nothing happens."""

from datetime import datetime, timedelta

from agentd.local.debugger_clock import debugger_clock
from flowctl.base.clock import SystemClock

_SYSTEM = SystemClock()
_TICK = 1e-6


class SimulatedClock:
    """Shows the time of its start plus the skipped seconds.

    With `follows_system`, the real time passes too, so that records show how long calls took;
    that at the prompt of a debugger does not, so that nothing expires meanwhile. Otherwise each
    reading is only a microsecond later than the last: a slow test does not make a delayed call due.
    """

    def __init__(self, *, follows_system: bool) -> None:
        self._follows_system = follows_system
        self.skipped = 0.0
        """Seconds that were skipped."""
        self._readings = 0
        self._start = _SYSTEM.now()
        self._earlier_prompts = debugger_clock.time_at_prompts()

    def restart(self) -> None:
        """Begin at the present time of the system, which a test may have frozen."""
        self._start = _SYSTEM.now()

    def skip(self, seconds: float) -> None:
        """Move forward, at least by a microsecond."""
        self.skipped += max(seconds, _TICK)

    def now(self) -> datetime:
        """Return the simulated time, with time zone UTC."""
        if self._follows_system:
            at_prompts = debugger_clock.time_at_prompts() - self._earlier_prompts
            return _SYSTEM.now() + timedelta(seconds=self.skipped - at_prompts)
        self._readings += 1
        return self._start + timedelta(seconds=self.skipped, microseconds=self._readings)

    def monotonic(self) -> float:
        """Return the seconds of `debugger_clock` plus the skipped ones.

        Time limits of calls are real.
        """
        return debugger_clock.monotonic() + self.skipped
