"""Conditions that stop work now, for `status`, `why`, alerts, the cockpit and waiting clients."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import Struct

from flowctl.clock import host_offset
from flowctl.errors import BrokerUnavailable, Denied, StateUnavailable
from flowctl.model.cluster.fleet import Agent, Lease, Worker
from flowctl.model.states import AgentStatus, Desired, WorkerStatus
from flowctl.services.control import Control
from flowctl.text.formatting import duration, plural

FREE_RESOURCES = "free memory or disk space on the broker's host"
_LONG_TRANSACTION = 60.0


class Reason(Struct, frozen=True, kw_only=True):
    """Why all or some work is stopped, or a clue to it."""

    what: str
    remedy: str = ""


NO_SCHEDULER = Reason(
    what="no active scheduler: no workers are placed, no schedules run",
    remedy="flowctl up, or start schedulerd",
)
NO_AGENT = Reason(
    what="no running agent: no calls can be executed",
    remedy="flowctl up, or start agentd on a host",
)


def daemons(leader: Lease | None, agents: Iterable[Agent]) -> list[Reason]:
    """Return which daemons are missing, so that nothing is placed or executed."""
    found = (None if leader else NO_SCHEDULER, without_agent(agents))
    return [reason for reason in found if reason]


def without_agent(agents: Iterable[Agent]) -> Reason | None:
    """Return why no agent accepts new workers; None if one does."""
    drained = ""
    for agent in agents:
        if agent.status is AgentStatus.RUNNING:
            return None
        if (agent.status, agent.requested_status) == (AgentStatus.DRAINING, Desired.PAUSED):
            drained = drained or agent.name
    if not drained:
        return NO_AGENT
    what = "all running agents are drained: no new workers are placed"
    return Reason(what=what, remedy=f"flowctl agent resume {drained}")


def on_hosts(agents: Sequence[Agent], workers: Iterable[Worker]) -> list[tuple[str, str]]:
    """Return the running agents whose disk is full or whose workers lack a server, each with a sentence."""
    reasons: dict[str, list[str]] = {}
    for worker in workers:
        if worker.status is WorkerStatus.UNREACHABLE:
            reasons.setdefault(worker.agent, []).append(worker.reason.partition("\n")[0])
    found = []
    for agent in agents:
        if agent.status is not AgentStatus.RUNNING:
            continue  # what it reported last is out of date
        if agent.resources.is_disk_full:
            found.append((agent.name, f"the disk of agent {agent.name} is full"))
        if why := reasons.get(agent.name):
            who = f"{plural(len(why), 'worker')} on agent {agent.name}"
            found.append((agent.name, f"{who} cannot work: {why[0]}"))
    return found


def held_events(control: Control) -> list[Reason]:
    """Return the reason if a transaction in the database has kept events from their followers for long."""
    since = control.store.events.held_since()
    seconds = (control.clock.now() - since).total_seconds() if since else 0.0
    if seconds < _LONG_TRANSACTION:
        return []
    what = f"a transaction in the database has been open for {duration(seconds)}: `listen`, adaptors and counters of calls wait for it"
    return [Reason(what=what, remedy="end it: see backend_xid in pg_stat_activity")]


def wrong_clocks(control: Control, agents: Iterable[Agent]) -> list[str]:
    """Return a sentence for each host whose clock differs from the database's."""
    offsets = {
        f"agent {agent.name}": agent.resources.clock_offset
        for agent in agents
        if agent.status is AgentStatus.RUNNING
    } | {"this host": round(host_offset(control.clock))}
    return [
        f"the clock of {name} is {duration(abs(offset))} "
        f"{'ahead of' if offset > 0 else 'behind'} the database's"
        for name, offset in offsets.items()
        if offset
    ]


def database(control: Control) -> Reason | None:
    """Return why no change can be recorded now; None where changes are accepted."""
    if control.settings.readonly:
        return None
    try:
        control.store.check_writable()
    except Denied:
        return None  # this user may not write; others may
    except StateUnavailable as error:
        return Reason(what=f"the database accepts no changes: {error.message}", remedy=error.remedy)
    return None


def broker(control: Control) -> Reason | None:
    """Return why no message can be sent now; None where messages are accepted."""
    why, remedy = blocked(control)
    if not why:
        return None
    return Reason(what=f"the broker accepts no messages: {why}", remedy=remedy)


def blocked(control: Control) -> tuple[str, str]:
    """Return why the broker accepts no messages, and the remedy; both are empty if it does."""
    try:
        why = control.broker.blocked()
        return why, FREE_RESOURCES if why else ""
    except Denied:
        return "", ""  # this user may not send; others may
    except BrokerUnavailable as error:
        return error.message, error.remedy
