"""Which agents may receive executors, by how they and earlier moves to them have behaved.

An agent is open for executors if it accepts work and can do it. Balancing trusts only agents that
have been open for `delay` seconds. An agent departs when it is lost, stops or is cut off
(`planning/cut_off.py`). Each departure after the first triples the wait, up to `STABLE_AFTER`, so
that executors do not follow a host that comes and goes.
"""

from collections.abc import Iterable, Set
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from flowctl.base.system.backoff import Backoff, Outage
from flowctl.model.cluster.fleet import Agent
from flowctl.planning.free_capacity import is_draining, is_gone, takes_new
from flowctl.planning.moving.layout import Layout
from flowctl.planning.moving.move import Move
from flowctl.planning.placement import Key

STABLE_AFTER = 600.0
"""Seconds of service after which the earlier departures of an agent are forgotten."""
SCALING_PAUSE = 60.0
"""Seconds for which an agent receives nothing after autoscaling changed it: the next scale-out may
fill it.
"""
NEW_FOR = 180.0
"""Seconds after its return for which an agent receives executors in spite of autoscaling."""
_LEAST_PAUSE = 60.0
_LONGEST_PAUSE = 300.0
"""Seconds between the attempts to start a processor on an agent; each attempt may be a build."""
_FORGOTTEN_AFTER = 3600.0


@dataclass(slots=True)
class _History:
    open_since: float = inf
    departures: int = 0
    is_away: bool = False
    scaled_at: float = -inf


class _Failure(NamedTuple):
    version: int
    pid: int
    """That of the agent."""
    outage: Outage
    reason: str


class Targets:
    """What one leader has seen of the agents; `delay` is the wait after the first return of one."""

    def __init__(self, delay: float) -> None:
        self._waits = Backoff(delay, max(delay, STABLE_AFTER), factor=3.0)
        self._histories: dict[str, _History] = {}
        self._failures: dict[Key, dict[str, _Failure]] = {}
        self._now = 0.0
        self.open: set[str] = set()
        """The agents that accept work and can do it."""

    def update(self, layout: Layout, now: float, *, stalled: Set[str], cut_off: Set[str]) -> None:
        """Record the state of all agents.

        `cut_off` are those that lose their work because they cannot do it.
        """
        self._now = now
        self._histories = {name: self._histories.get(name) or _History() for name in layout.agents}
        self.open = {
            name
            for name, agent in layout.agents.items()
            if can_receive(agent) and name not in stalled and name not in cut_off
        }
        for name, agent in layout.agents.items():
            self._follow(agent, is_cut_off=name in cut_off)
        self._forget_failures(layout)

    def _follow(self, agent: Agent, *, is_cut_off: bool) -> None:
        history = self._histories[agent.name]
        if self._now - history.open_since >= STABLE_AFTER:
            history.departures = 0
        if agent.name in self.open:
            history.open_since = min(history.open_since, self._now)
            history.is_away = False
            return
        history.open_since = inf
        if is_cut_off or is_gone(agent) or is_draining(agent):
            self._depart(history)

    def _depart(self, history: _History) -> None:
        history.departures += not history.is_away
        history.is_away = True

    def _forget_failures(self, layout: Layout) -> None:
        """Forget the failures of other versions, and those on agents that have ended.

        Such agents may return repaired.
        """
        self._failures = {
            key: {
                name: failure
                for name, failure in failures.items()
                if failure.version == processor.version
                and _still_runs(layout.agents.get(name), failure.pid)
            }
            for key, failures in self._failures.items()
            if failures and (processor := layout.processors.get(key))
        }

    def record_failure(self, layout: Layout, move: Move, reason: str) -> None:
        """Keep a processor away from the target of a move, in proportion to its failures there."""
        agent = move.arrival.agent
        failures = self._failures.setdefault(move.key, {})
        outage = Outage(least=_LEAST_PAUSE, cap=_LONGEST_PAUSE)
        if agent in failures and self._now < failures[agent].outage.retry_at + _FORGOTTEN_AFTER:
            outage = failures[agent].outage
        outage.record_failure(self._now)

        version = layout.processors[move.key].version
        failures[agent] = _Failure(version, layout.agents[agent].pid, outage, reason)
        if agent not in self.open:
            self._depart(self._histories[agent])

    def record_scaling(self, agents: Iterable[str]) -> None:
        """Record that autoscaling has changed the executors of these agents."""
        for name in agents:
            if history := self._histories.get(name):
                history.scaled_at = self._now

    @property
    def failed_processors(self) -> Set[Key]:
        """The processors that may have `failures`."""
        return self._failures.keys()

    def failures(self, key: Key) -> dict[str, str]:
        """Return the agents on which a processor is not to be tried now, with the reasons."""
        known = self._failures.get(key, {})
        return {
            name: last.reason for name, last in known.items() if self._now < last.outage.retry_at
        }

    @property
    def has_waits(self) -> bool:
        """Whether an open agent will get executors only after some more time."""
        return self.trusted() != self.open or any(map(self.failures, self._failures))

    def trusted(self) -> set[str]:
        """Return the agents that have been open long enough to receive executors for balance."""
        return {name for name in self.open if self._is_trusted(self._histories[name])}

    def _is_trusted(self, history: _History) -> bool:
        age = self._now - history.open_since - self._waits.delay(max(1, history.departures))
        if age < 0:
            return False
        return age < NEW_FOR or self._now - history.scaled_at >= SCALING_PAUSE


def can_receive(agent: Agent) -> bool:
    """Return whether an agent accepts work, and has the disk space to build it."""
    return takes_new(agent) and not agent.resources.is_disk_full


def _still_runs(agent: Agent | None, pid: int) -> bool:
    return agent is not None and agent.pid == pid and not is_gone(agent)
