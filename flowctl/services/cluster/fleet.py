"""Nodes, agents, deployments, workers and schedulers."""

from collections.abc import Iterable
from functools import partial

from msgspec.structs import replace

from flowctl.base.daemons.systemd import START_AGENT
from flowctl.errors import NotFound, Refused
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.fleet import Agent, Deployment, Lease, Node, Scheduler, Worker
from flowctl.model.cluster.hosts import Host
from flowctl.model.networks.naming import nearest
from flowctl.model.states import GONE, Desired
from flowctl.services.control import Control
from flowctl.services.object_names import scope, split
from flowctl.services.waiting import ConditionState
lazy from flowctl.planning import liveness
lazy from flowctl.services import change_log
lazy from flowctl.services.cluster import ended_agents


def nodes(control: Control) -> list[Node]:
    """Return all nodes."""
    return list(control.store.fleet.nodes())


def node(control: Control, name: str) -> Node:
    """Return the node with this name, or of the host with this name.

    Raises:
        NotFound: there is none.
    """
    known = nodes(control)
    for candidate in known:
        if name in (candidate.name, candidate.hostname):
            return candidate
    raise NotFound("node", name, near=nearest(name, [candidate.name for candidate in known]))


def agents(control: Control) -> list[Agent]:
    """Return all agents."""
    return list(control.store.fleet.agents())


def observed_agents(control: Control) -> list[Agent]:
    """Return all agents as users see them: suspect, if the scheduler has yet to notice that."""
    now = control.clock.now()  # first: a read that waits for the database makes no agent overdue
    has_scheduler = leader(control) is not None
    observed = liveness.with_overdue(agents(control), now, has_scheduler=has_scheduler)
    return ended_agents.mark(control.settings.paths, observed)


def observed_agent(control: Control, name: str) -> Agent:
    """Return one of `observed_agents`; raises as `agent` does."""
    named = [candidate for candidate in observed_agents(control) if candidate.name == name]
    return named[0] if named else agent(control, name)


def agent(control: Control, name: str) -> Agent:
    """Return the agent with this name.

    Raises:
        NotFound: there is none; the message offers the nearest name.
    """
    return control.store.fleet.agent(name)


def request_agent(control: Control, name: str, desired: Desired, *, move: bool = False) -> Agent:
    """Request that an agent run, drain or stop.

    With `move`, the work of a drained one goes to others.
    """
    control.may_write(Right.OPERATE)
    agent(control, name)
    verb = "resume" if desired is Desired.RUNNING else "drain"
    verb = "stop" if desired is Desired.STOPPED else verb
    command = f"flowctl agent {verb} {name}" + (" --move" if move else "")
    request = partial(control.store.fleet.request_agent, name, desired, move=move)
    change_log.on_agent(control, name, verb, command, request)
    return agent(control, name)


def describe_effect(agent: Agent) -> str:
    """Return a sentence about the effect of a request to an agent, which may not be running."""
    desired = agent.requested_status
    if agent.status not in GONE:
        more = ", and its work moves to other agents" if agent.moves_work else ""
        return f"agent {agent.name} {_NEXT[desired]}{more}"
    if desired is Desired.STOPPED:
        return f"agent {agent.name} is {agent.status}"
    later = "accepts new work" if desired is Desired.RUNNING else "accepts no new work"
    return f"agent {agent.name} is {agent.status}: it {later} when it is started ({_start(agent)})"


def check_stopped(control: Control, name: str) -> ConditionState:
    """Return whether an agent that was asked to stop no longer runs."""
    record = agent(control, name)
    sentence = f"agent {name} is {record.status}"
    if record.status in GONE or record.requested_status is Desired.STOPPED:
        return ConditionState(record.status in GONE, sentence)
    remedy = f"flowctl agent stop {name}"
    return ConditionState(False, f"{sentence}: its stop was cancelled", remedy, grace=0.0)


def _start(stopped: Agent) -> str:
    """Return how to start an agent again."""
    if stopped.resources.is_service:
        return f"on its host: {START_AGENT}"
    return "flowctl up -d, or agentd on its host"


_NEXT = {
    Desired.RUNNING: "accepts new work",
    Desired.PAUSED: "accepts no new work",
    Desired.STOPPED: "was asked to stop",
    Desired.REMOVED: "was asked to stop",
}


def recall_agents(control: Control, names: Iterable[str]) -> None:
    """Cancel the stop requests of agents that are started again."""
    ended = {agent.name for agent in agents(control) if agent.requested_status is Desired.STOPPED}
    for name in sorted(ended.intersection(names)):
        control.store.fleet.request_agent(name, Desired.RUNNING)


def remove_agent(control: Control, name: str, *, force: bool = False) -> None:
    """Remove an agent that no longer runs.

    Raises:
        Refused: it is still running, or still has deployments.
    """
    control.may_write(Right.OPERATE)
    record = agent(control, name)
    if record.status not in GONE and not force:
        raise Refused(f"agent {name} is {record.status}", remedy=f"flowctl agent stop {name}")
    deployments = control.store.fleet.deployments(agent=name)  # of all networks
    if deployments and not force:
        raise Refused(
            f"agent {name} still has {len(deployments)} deployments",
            remedy="wait until they are moved",
        )

    def remove() -> None:
        control.store.fleet.remove_agent(name)
        command = f"flowctl agent rm {name}"
        change_log.note(control, "remove", command, (f"agent/{name}",), "forgotten")

    control.store.journal.run_locked(remove)


def deployments(
    control: Control, network: str = "", processor: str = "", agent: str = ""
) -> list[Deployment]:
    """Return the deployments of a network, a processor or an agent.

    Without `network`, they are those of the selected network, or of all if none is selected.
    """
    matching = control.store.fleet.deployments(
        network=scope(control, network), processor=processor, agent=agent
    )
    return list(matching)


def deployment(control: Control, address: str) -> Deployment:
    """Return the deployment with this address.

    Raises:
        NotFound: there is none.
    """
    network, name = split(control, address)
    return control.store.fleet.deployment(name, network)


def workers(
    control: Control, network: str = "", processor: str = "", agent: str = ""
) -> list[Worker]:
    """Return the workers of a network, a processor or an agent, selected as in `deployments`."""
    matching = control.store.fleet.workers(
        network=scope(control, network), processor=processor, agent=agent
    )
    return list(matching)


def with_releases(control: Control, listed_workers: Iterable[Worker]) -> list[Worker]:
    """Return workers with their `release`."""
    releases = control.store.worker_reports.releases()
    return [
        replace(candidate, release=releases.get((candidate.name, candidate.pid), ""))
        for candidate in listed_workers
    ]


def worker(control: Control, name: str) -> Worker:
    """Return the worker with this name.

    Raises:
        NotFound: there is none; the message offers the nearest name.
    """
    known = list(control.store.fleet.workers())
    for candidate in known:
        if candidate.name == name:
            return candidate
    raise NotFound("worker", name, near=nearest(name, [candidate.name for candidate in known]))


def kill_worker(control: Control, name: str) -> Worker:
    """Request its agent to kill the process of a worker; the agent starts a new one immediately.

    Its running calls are retried or fail, according to the retry settings.

    Raises:
        NotFound: there is no such worker.
        Refused: it has no process now, or its agent does not run.
    """
    control.refuse_readonly()
    target = worker(control, name)
    control.may_write(Right.OPERATE, target.network)
    host = agent(control, target.agent)
    if host.status in GONE:
        raise Refused(
            f"cannot kill worker {name}: agent {host.name} is {host.status}",
            remedy=_start(host),
        )

    def kill() -> Worker:
        killed = control.store.fleet.kill_worker(target.name)
        description = f"process {killed.pid} on {killed.agent}"
        change_log.note(
            control,
            "kill",
            f"flowctl kill {name}",
            (f"worker/{name}", f"processor/{killed.processor}"),
            description,
            network=killed.network,
        )
        return killed

    return control.store.journal.run_locked(kill)


def agent_assignments(control: Control, agent: str) -> tuple[list[Deployment], list[Worker]]:
    """Return the deployments and workers of an agent in all networks, also if one is selected."""
    fleet = control.store.fleet
    return list(fleet.deployments(agent=agent)), list(fleet.workers(agent=agent))


def schedulers(control: Control) -> list[Scheduler]:
    """Return the leader, the standbys, and the schedulers that have ended without a successor."""
    return control.store.schedulers.schedulers()


def scheduler(control: Control, name: str) -> Scheduler:
    """Return the scheduler with this name, with or without its suffix.

    Raises:
        NotFound: there is none.
    """
    known = schedulers(control)
    for candidate in known:
        if name in (candidate.holder, candidate.name):
            return candidate
    raise NotFound("scheduler", name, near=nearest(name, [candidate.name for candidate in known]))


def remove_scheduler(control: Control, name: str) -> None:
    """Forget a scheduler that has ended, so that it is no longer reported as missing.

    Raises:
        NotFound: there is none.
        Refused: it runs.
    """
    control.may_write(Right.OPERATE)
    record = scheduler(control, name)
    if record.is_running:
        raise Refused(f"scheduler {record.name} runs", remedy=f"stop schedulerd on {record.host}")

    def remove() -> None:
        control.store.schedulers.forget(record.name)
        command = f"flowctl delete scheduler {record.name}"
        change_log.note(control, "remove", command, (f"scheduler/{record.name}",), "forgotten")

    control.store.journal.run_locked(remove)


def hosts(control: Control) -> list[Host]:
    """Return the hosts that `flowctl host` manages."""
    return control.store.hosts.hosts()


def describe_listed_host(control: Control, agent: str) -> list[str]:
    """Return how to remove the host of an agent that was removed, if `flowctl host` manages it."""
    return [
        f"its host is still in @all; to remove it: flowctl host remove {host.name} --force"
        for host in hosts(control)
        if host.agent_name == agent
    ]


def last_lease(control: Control) -> Lease | None:
    """Return the lease of the latest leading scheduler, even if it has expired."""
    return control.store.scheduling.lease()


def leader(control: Control) -> Lease | None:
    """Return the lease of the leading scheduler, or None."""
    lease = last_lease(control)
    return lease if lease and lease.expires_at > control.clock.now() else None
