"""Derives the members of the servers from what each has answered. Pure."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from flowctl.model.cluster.servers import (
    POSTGRES,
    PRIMARY,
    RABBITMQ,
    SILENT,
    STANDBY,
    BrokerNode,
    Member,
    PostgresState,
    Replica,
)

WITHOUT_STANDBY = "has no standby to confirm commits, so all changes wait"
NOT_RECEIVING = "receives no changes from the primary"
SECOND_PRIMARY = "is a second primary, with separate data"
HIDDEN_LAG = "this user may not read pg_stat_replication"
CLOSED_PORTS = "this machine reaches its port on none of the hosts"


def of_postgres(
    primary: PostgresState, answers: Mapping[str, PostgresState | Member]
) -> list[Member]:
    """Return a member for each host of the URL.

    `primary` was read before the `answers`, so that later changes do not count as lag. The answer
    of a server that could not be read is its member.
    """
    states = [answer for answer in answers.values() if isinstance(answer, PostgresState)]
    has_standby = any(state.is_standby for state in states)
    return [
        _of_server(host, answer, primary, has_standby=has_standby)
        if isinstance(answer, PostgresState)
        else answer
        for host, answer in answers.items()
    ]


def _of_server(
    host: str, state: PostgresState, primary: PostgresState, *, has_standby: bool
) -> Member:
    member = Member(service=POSTGRES, host=host)
    if state.is_standby and not state.is_receiving:
        return replace(member, role=STANDBY, fault=NOT_RECEIVING)
    if state.is_standby:
        return replace(member, role=STANDBY, lag=max(0, primary.position - state.position))
    if state.started != primary.started:
        return replace(member, role=PRIMARY, fault=SECOND_PRIMARY)
    return replace(
        member,
        role=PRIMARY,
        fault=WITHOUT_STANDBY if state.is_synchronous and not state.senders else "",
        is_asynchronous=has_standby and not state.is_synchronous,
    )


def of_replicas(replicas: Sequence[Replica]) -> Iterator[Member]:
    """Yield the standbys that only the primary knows, as behind a proxy."""
    for replica in replicas:
        member = Member(service=POSTGRES, host=replica.name, role=STANDBY, lag=replica.lag)
        if not replica.is_connected:
            yield replace(member, fault="is not connected to the primary")
        elif replica.lag is None:
            yield replace(member, unchecked=HIDDEN_LAG)
        else:
            yield member


def of_ports(service: str, responses: Mapping[str, bool]) -> list[Member]:
    """Return the members of Patroni or etcd.

    The database works, so some of them do. If none responds, a firewall is in between.
    """
    members = [Member(service=service, host=host) for host in responses]
    if not any(responses.values()):
        return [replace(member, unchecked=CLOSED_PORTS) for member in members]
    return [replace(member, fault="" if responses[member.host] else SILENT) for member in members]


def of_broker(responses: Mapping[str, bool], nodes: Sequence[BrokerNode]) -> list[Member]:
    """Return the hosts of the broker's URL, and the further `nodes` of the management API."""
    members = [
        Member(service=RABBITMQ, host=host, fault="" if responds else SILENT)
        for host, responds in responses.items()
    ]
    reported = [_of_node(node) for node in nodes]
    if len(members) == len(reported) == 1:
        return [replace(members[0], disk_free=reported[0].disk_free)]

    unmatched_faults = 0
    for index, member in enumerate(members):
        matches = [node for node in reported if node.is_on(member.hostname)]
        if len(matches) == 1 and len(members) > 1:
            reported.remove(matches[0])
            fault = member.fault or matches[0].fault
            members[index] = replace(member, fault=fault, disk_free=matches[0].disk_free)
        elif member.fault:
            unmatched_faults += 1

    # A URL may name the nodes differently, as by their addresses. Each fault is reported once.
    if sum(bool(node.fault) for node in reported) <= unmatched_faults:
        reported = [node for node in reported if not node.fault]

    return members + reported


def _of_node(node: BrokerNode) -> Member:
    member = Member(service=RABBITMQ, host=node.name, disk_free=node.disk_free)
    if not node.is_running:
        return replace(member, fault="is not running")
    if node.partitions:
        return replace(member, fault=f"is cut off from {', '.join(node.partitions)}")
    return member
