"""Detects silent agents.

Silence is measured by the observer, from the moment it saw the last heartbeat change. So clocks of
other hosts do not matter, and a new leader gives every agent a full grace period. Users do
not wait for that: see `with_overdue`.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from msgspec import Struct
from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent
from flowctl.model.states import AgentStatus

_MONITORED = frozenset({AgentStatus.STARTING, AgentStatus.RUNNING, AgentStatus.DRAINING})
_LATE = 8.0
"""Seconds by which a heartbeat may be late before users see its agent as suspect."""


class LastBeat(Struct, frozen=True):
    """The last heartbeat of an agent, and when the observer first saw it."""

    beat_at: datetime
    seen_at: float


class LivenessChanges(Struct, frozen=True, kw_only=True):
    """The agents whose status must change."""

    suspect: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()


def record_beats(
    last_beats: Mapping[str, LastBeat], beats: Iterable[tuple[str, datetime]], now: float
) -> dict[str, LastBeat]:
    """Update the known heartbeats; agents that are not in `beats` are forgotten."""
    fresh: dict[str, LastBeat] = {}
    for name, beat_at in beats:
        known = last_beats.get(name)
        same = known is not None and known.beat_at == beat_at
        fresh[name] = known if known is not None and same else LastBeat(beat_at, now)
    return fresh


def with_overdue(
    agents: Sequence[Agent], now: datetime, *, has_scheduler: bool, late: float | None = None
) -> list[Agent]:
    """Return agents, with those whose heartbeat is overdue as suspect.

    After a failover of the database or of the scheduler, the leader needs longer to mark them.
    While there is a leader, an agent is compared with the others: if all are silent, the database
    was probably down, and the leader decides.
    """
    late = _LATE if late is None else late
    if has_scheduler:
        now = min(now, max((agent.heartbeat_at for agent in agents), default=now))
    return [
        replace(agent, status=AgentStatus.SUSPECT)
        if agent.status in _MONITORED
        and (now - agent.heartbeat_at).total_seconds() > agent.resources.heartbeat_interval + late
        else agent
        for agent in agents
    ]


def judge(
    agents: Iterable[Agent],
    last_beats: Mapping[str, LastBeat],
    now: float,
    *,
    suspect_after: float,
    lost_after: float,
) -> LivenessChanges:
    """Return the agents that are suspect or lost now; stopped agents are neither."""
    suspect = []
    lost = []
    for agent in agents:
        silence = now - last_beats[agent.name].seen_at if agent.name in last_beats else 0.0
        listening = agent.status in _MONITORED
        if silence >= lost_after and (listening or agent.status is AgentStatus.SUSPECT):
            lost.append(agent.name)
        elif silence >= suspect_after and listening:
            suspect.append(agent.name)
    return LivenessChanges(suspect=tuple(sorted(suspect)), lost=tuple(sorted(lost)))
