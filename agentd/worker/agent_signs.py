"""What a worker knows of its agent, from the files that the agent renews and from its wake-ups.

While the agent watches the database (see `agentd.lookout`), `is_resting` is true, and the worker
reads the database only when the agent wakes it.
"""

from math import inf
from pathlib import Path

from flowctl.base.clock import Clock, host_offset
from flowctl.base.daemons.workers import agent_heartbeat, agent_watch_sign

AGENT_TIMEOUT = 5.0
"""Seconds for which a sign of the agent holds."""
ATTENTIVE_FOR = 6.0
"""Seconds for which a worker polls after a change, which may be undone before the agent sees it."""


class AgentSigns:
    """Used in the committer's thread, except for the counters and the properties."""

    def __init__(self, clock: Clock, folder: Path, *, is_notified: bool) -> None:
        self._clock = clock
        self._heartbeat = agent_heartbeat(folder)
        self._watch_sign = agent_watch_sign(folder)
        self._is_notified = is_notified
        self._rests_from = inf
        self._updated = clock.monotonic()
        self.alone = 0.0
        """Seconds without a heartbeat of the agent, counting only time in which this worker ran."""
        self.wakeups = 0
        """How often the agent has announced anything."""
        self.changes = 0
        """How often that was more than a cancellation."""

    @property
    def is_notifying(self) -> bool:
        """Whether the agent runs, and can wake this worker."""
        silence = self._age(self._heartbeat)
        return self._is_notified and silence is not None and silence < AGENT_TIMEOUT

    @property
    def is_resting(self) -> bool:
        """Whether this worker leaves it to its agent to watch the database."""
        return self._clock.monotonic() >= self._rests_from

    def stay_awake(self) -> None:
        """Do not rest until `ATTENTIVE_FOR` seconds after the next `update`."""
        self._rests_from = inf

    def update(self) -> None:
        """Look at the files of the agent.

        The calendar alone does not tell for how long it is gone: the clock may have been set, or
        this host may have slept.
        """
        now = self._clock.monotonic()
        passed = now - self._updated
        self._updated = now
        age = self._age(self._watch_sign)
        if self._is_notified and age is not None and abs(age) < AGENT_TIMEOUT:
            self._rests_from = min(self._rests_from, now + ATTENTIVE_FOR)
            self.alone = 0.0
            return
        self.stay_awake()
        # Without any heartbeat, this worker was started by hand.
        is_silent = (self._age(self._heartbeat) or 0.0) > AGENT_TIMEOUT
        self.alone = self.alone + min(passed, AGENT_TIMEOUT) if is_silent else 0.0

    def _age(self, file: Path) -> float | None:
        try:
            modified_at = file.stat().st_mtime
        except OSError:
            return None
        return self._clock.now().timestamp() + host_offset(self._clock) - modified_at
