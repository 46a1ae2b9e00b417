"""The findings about missing standbys, incomplete hosts and outdated workers. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from flowctl.base.text.formatting import first_of, plural
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Agent, Scheduler, SchedulerRole, Worker
from flowctl.model.cluster.hosts import OWNER, SCHEDULER, Host
from flowctl.model.cluster.releases import is_older
from flowctl.model.states import GONE

STANDBY = "standby"
RELEASES = "versions"
"""The names of checks."""


def missing_standbys(schedulers: Sequence[Scheduler], hosts: Sequence[Host]) -> Iterator[Finding]:
    """Yield the schedulers that should run beside the leader, but do not.

    These are those of the hosts that were installed with one, and without a standby all that have
    ended.
    """
    roles = {scheduler.role for scheduler in schedulers}
    if SchedulerRole.LEADER not in roles:
        return
    effect = "" if SchedulerRole.STANDBY in roles else ": no standby can take over"
    installed = {host.agent_name: host for host in hosts if SCHEDULER in host.roles}
    running = {scheduler.host for scheduler in schedulers if scheduler.is_running}
    for name, host in installed.items():
        if name not in running and not host.failure:
            text = f"the scheduler of host {host.name} does not run{effect}"
            remedy = f"flowctl host install {host.name} starts it"
            yield Finding(STANDBY, Severity.NOTICE, text, remedy)
    for scheduler in schedulers:
        if effect and not scheduler.is_running and scheduler.host not in installed:
            yield _ended(scheduler, effect)


def _ended(scheduler: Scheduler, effect: str) -> Finding:
    name = scheduler.name
    return Finding(
        STANDBY,
        Severity.NOTICE,
        f"scheduler {name} is {scheduler.role}{effect}",
        f"start schedulerd on {scheduler.host}, or forget it: flowctl delete scheduler {name}",
        kind="scheduler",
        name=scheduler.holder,
    )


def incomplete_hosts(hosts: Iterable[Host]) -> Iterator[Finding]:
    """Yield the hosts whose installation has not succeeded."""
    for host in hosts:
        if host.failure:
            text = f"the installation of host {host.name} is incomplete: {host.failure}"
            remedy = f"flowctl host install {host.name}, or flowctl host remove {host.name} --force"
            yield Finding("hosts", Severity.NOTICE, text, remedy)


def exposed_owner(hosts: Iterable[Host]) -> Iterator[Finding]:
    """Yield the hosts whose agent could become the owner of the tables."""
    for host in hosts:
        if OWNER in host.roles and not host.failure:
            text = f"the agent of host {host.name} can read the owner's passwords"
            remedy = f"flowctl host install {host.name}, then flowctl host passwd"
            yield Finding("hosts", Severity.NOTICE, text, remedy)


def outdated_workers(
    workers: Iterable[Worker], agents: Iterable[Agent], hosts: Iterable[Host]
) -> Iterator[Finding]:
    """Yield for each network the workers whose release is older than that of their agent."""
    versions = {agent.name: agent.version for agent in agents if agent.status not in GONE}
    installed = {host.agent_name for host in hosts}

    outdated: dict[str, list[Worker]] = defaultdict(list)
    for worker in workers:
        if is_older(worker.release, versions.get(worker.agent, "")):
            outdated[worker.network].append(worker)

    for network, network_workers in outdated.items():
        releases = ", ".join(sorted({worker.release for worker in network_workers}))
        names = first_of([worker.name for worker in network_workers])
        count = plural(len(network_workers), "worker")
        text = f"{count} with an older release ({releases}) than the agent: {names}"

        remedy = f"flowctl restart app {network}"
        if all(worker.agent in installed for worker in network_workers):
            remedy = "flowctl host upgrade @all"
        yield Finding(RELEASES, Severity.NOTICE, text, remedy, network=network)
