"""The findings about the members of replicated servers. Pure."""

from collections.abc import Iterator, Mapping, Sequence

from flowctl.base.text.formatting import first_of, plural, size
from flowctl.features.alerts.rules.alert_rules import MOST_LAG
from flowctl.features.monitoring.rules.members import (
    CLOSED_PORTS,
    HIDDEN_LAG,
    NOT_RECEIVING,
    SECOND_PRIMARY,
    WITHOUT_STANDBY,
)
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.servers import ETCD, PATRONI, POSTGRES, RABBITMQ, SILENT, Member

CHECK = "members"
REPLICATION = "postgres"
"""The object of the alert about asynchronous commits, whichever server is the primary."""
ASYNCHRONOUS = (
    "Postgres replicates asynchronously: "
    "a failover loses the last results, and their calls do not run again"
)
SYNCHRONIZE = (
    "if a standby may be promoted, set synchronous_standby_names and synchronous_commit = on"
)
_REPAIR = 'start it, or replace it: see "High availability" in docs/reference/servers.md'
BROKER = "rabbitmq"
"""The object of the alert about nodes of RabbitMQ that wait for an absent one."""
_REPLICAS = 3
"""Those that a queue needs to survive the loss of one node."""
_UNITS = {POSTGRES: "patroni", PATRONI: "patroni", ETCD: "etcd", RABBITMQ: "rabbitmq-server"}
_FORCE_BOOT = (
    "sudo sh -c 'systemctl stop rabbitmq-server; rabbitmqctl force_boot; "
    "systemctl start rabbitmq-server'"
)
_COPY_AGAIN = (
    "it copies the database again by itself. If this lasts, on a member: "
    "sudo patronictl -c /etc/patroni/config.yml reinit flowctl {}"
)
_REJOIN = (
    "check the network between the members. If this lasts, on the one that "
    "rabbitmqctl cluster_status shows apart from the other two: systemctl restart rabbitmq-server"
)
_REMEDIES = {
    WITHOUT_STANDBY: "start a standby",
    NOT_RECEIVING: "read its log; if it is too far behind, copy it again (patronictl reinit)",
    SECOND_PRIMARY: "find out which of the two the daemons use, and stop the other one",
    HIDDEN_LAG: "list the standbys in FLOWCTL_STATE, or: GRANT pg_read_all_stats TO USER",
    CLOSED_PORTS: "run flowctl doctor on a host of the servers",
}


def of_members(members: Sequence[Member]) -> Iterator[Finding]:
    """Yield the members that are missing, lag or do not protect the last commits."""
    absent = _absent_hosts(members)
    if waiting := waiting_broker(members):
        yield waiting
    for member in members:
        is_waiting = waiting and member.service == RABBITMQ and member.hostname not in absent
        if member.fault and not is_waiting:
            yield Finding(CHECK, Severity.ERROR, describe_fault(member), _remedy(member, absent))
        if (member.lag or 0) > MOST_LAG:
            remedy = "check its log, its disk and its network"
            yield Finding(CHECK, Severity.WARNING, describe_lag(member), remedy)
        if member.is_asynchronous:
            yield Finding(CHECK, Severity.WARNING, ASYNCHRONOUS, SYNCHRONIZE)


def _absent_hosts(members: Sequence[Member]) -> set[str]:
    """Return the hosts of installed servers on which nothing responds."""
    return {member.hostname for member in members if member.is_installed} - _live_hosts(members)


def is_absent(hostname: str, members: Sequence[Member]) -> bool:
    """Return whether a host has installed servers, and none of them responds."""
    absent = _absent_hosts(members)
    return any(member.hostname in absent and member.is_on(hostname) for member in members)


def _live_hosts(members: Sequence[Member]) -> set[str]:
    """Return the hosts on which a server has answered; a port behind a firewall has not."""
    return {
        member.hostname
        for member in members
        if member.fault != SILENT and member.unchecked != CLOSED_PORTS
    }


def may_be_slow(members: Sequence[Member]) -> bool:
    """Return whether a silent member may only be slow, or far from this machine.

    That is so if its host responds otherwise, or if all Postgres servers are silent: the caller
    has just used one of them.
    """
    silent_hosts = {member.hostname for member in members if member.fault == SILENT}
    faults = {member.fault for member in members if member.service == POSTGRES}
    return bool(silent_hosts & _live_hosts(members)) or faults == {SILENT}


def _remedy(member: Member, absent: set[str]) -> str:
    host = member.hostname
    if host in absent:
        return f'boot {host}, or see "Replace a member" in docs/guides/replicated-servers.md'
    if member.is_installed and member.fault == NOT_RECEIVING:
        return _COPY_AGAIN.format(host)
    if member.fault in _REMEDIES or not member.is_installed:
        return _REMEDIES.get(member.fault, _REPAIR)
    if member.service == RABBITMQ and member.fault != SILENT:
        return _REJOIN
    unit = _UNITS[member.service]
    return f"on {host}: systemctl start {unit}; journalctl -u {unit} shows the cause"


def waiting_broker(members: Sequence[Member]) -> Finding | None:
    """Return a finding if no node of an installed RabbitMQ works, and the host of one is absent.

    After all nodes were down, each waits for those that ran when it stopped.
    """
    nodes = [member for member in members if member.service == RABBITMQ and member.is_installed]
    absent = sorted(_absent_hosts(members))
    present = [node.hostname for node in nodes if node.hostname not in absent]
    if not (absent and present) or any(node.fault != SILENT for node in nodes):
        return None
    missing = " and ".join(absent)
    text = f"RabbitMQ on {' and '.join(present)} does not start, and may be waiting for {missing}"
    remedy = (
        f"boot {missing}, which loses nothing. If you cannot, and journalctl -u rabbitmq-server "
        f'repeats "Waiting for Mnesia tables", run only on the member that stopped last: '
        f"{_FORCE_BOOT}. Risk: queues and accounts that were made while that member was down "
        "are lost, with the messages in those queues"
    )
    return Finding(CHECK, Severity.ERROR, text, remedy)


def of_replicas(replicas: Mapping[str, Sequence[str]], nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield the queues with too few replicas, by the node that could have a further one.

    `replicas` has the nodes of each queue. A node that is only stopped keeps its replicas.
    """
    lacking: dict[str, list[str]] = {}
    for queue, own in sorted(replicas.items()):
        others = sorted(set(nodes) - set(own))
        for node in others[: max(0, _REPLICAS - (len(nodes) - len(others)))]:
            lacking.setdefault(node, []).append(queue)
    for node, queues in sorted(lacking.items()):
        text = f"no replica on {node} for {plural(len(queues), 'queue')}: {first_of(queues)}"
        remedy = f"on a host of RabbitMQ, while that node runs: rabbitmq-queues grow {node} all"
        yield Finding("replicas", Severity.WARNING, text, remedy)


def unchecked(members: Sequence[Member]) -> Iterator[Finding]:
    """Yield the members whose state is unknown, together if they have the same reason."""
    hosts: dict[tuple[str, str], list[str]] = {}
    for member in members:
        if member.unchecked:
            hosts.setdefault((member.service, member.unchecked), []).append(member.host)
    for (service, reason), names in hosts.items():
        text = f"not checked: {service} on {', '.join(names)}: {reason}"
        yield Finding(CHECK, Severity.NOTICE, text, _REMEDIES.get(reason, ""))


def checked_objects(members: Sequence[Member]) -> set[str]:
    """Return the objects of alerts whose present state these members show."""
    checked = [member for member in members if not member.unchecked]
    names = {member.name for member in checked} | {REPLICATION for member in checked if member.role}
    return names | {BROKER for member in checked if member.is_installed}


def describe_fault(member: Member) -> str:
    """Return what is wrong with a member; empty if nothing is."""
    return f"{member.title} {member.fault}" if member.fault else ""


def describe_for_alert(member: Member, members: Sequence[Member]) -> str:
    """Return what is wrong with one of the `members`; with the remedy, if its host runs."""
    absent = _absent_hosts(members)
    has_other_alert = member.hostname in absent or waiting_broker(members)
    if member.fault and member.is_installed and not has_other_alert:
        return f"{describe_fault(member)}; {_remedy(member, absent)}"
    return describe_fault(member)


def describe_lag(member: Member) -> str:
    """Return how far a standby is behind."""
    return f"{member.title} lags {size(member.lag or 0)} behind the primary"


def describe_working(members: Sequence[Member]) -> str:
    """Return the members without a known fault, of the services that have several."""
    by_service: dict[str, list[Member]] = {}
    for member in members:
        by_service.setdefault(member.service, []).append(member)
    parts = []
    for service, listed in by_service.items():
        # The URL and the management API may have different names for the same nodes.
        nodes = [member for member in listed if "@" in member.host]
        in_url = [member for member in listed if member not in nodes]
        names = [_with_role(member) for member in max(in_url, nodes, key=len) if not member.fault]
        if names and len(listed) > 1:
            parts.append(f"{service} on {', '.join(names)}")
    return "; ".join(parts)


def _with_role(member: Member) -> str:
    role = member.role or ("not checked" if member.unchecked else "")
    return f"{member.host} ({role})" if role else member.host
