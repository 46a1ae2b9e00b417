"""The findings about the members of replicated servers. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import size
from flowctl.features.alerts.rules.alert_rules import MOST_LAG
from flowctl.features.monitoring.rules.members import (
    CLOSED_PORTS,
    HIDDEN_LAG,
    NOT_RECEIVING,
    SECOND_PRIMARY,
    WITHOUT_STANDBY,
)
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.servers import Member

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
_REMEDIES = {
    WITHOUT_STANDBY: "start a standby",
    NOT_RECEIVING: "read its log; if it is too far behind, copy it again (patronictl reinit)",
    SECOND_PRIMARY: "find out which of the two the daemons use, and stop the other one",
    HIDDEN_LAG: "list the standbys in FLOWCTL_STATE, or: GRANT pg_read_all_stats TO USER",
    CLOSED_PORTS: "run flowctl doctor on a host of the servers",
}


def of_members(members: Sequence[Member]) -> Iterator[Finding]:
    """Yield the members that are missing, lag or do not protect the last commits."""
    for member in members:
        if member.fault:
            severity = Severity.ERROR if member.fault == WITHOUT_STANDBY else Severity.WARNING
            remedy = _REMEDIES.get(member.fault, _REPAIR)
            yield Finding(CHECK, severity, describe_fault(member), remedy)
        if (member.lag or 0) > MOST_LAG:
            remedy = "check its log, its disk and its network"
            yield Finding(CHECK, Severity.WARNING, describe_lag(member), remedy)
        if member.is_asynchronous:
            yield Finding(CHECK, Severity.WARNING, ASYNCHRONOUS, SYNCHRONIZE)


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
    return {member.name for member in checked} | {REPLICATION for member in checked if member.role}


def describe_fault(member: Member) -> str:
    """Return what is wrong with a member; empty if nothing is."""
    return f"{member.title} {member.fault}" if member.fault else ""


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
