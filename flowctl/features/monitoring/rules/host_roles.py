"""Assigns the servers, the schedulers and the backups to the hosts of agents. Pure."""

from collections.abc import Sequence

from msgspec import Struct, structs

from flowctl.features.alerts.rules.alert_rules import MOST_LAG
from flowctl.model.cluster.backups import BackupRecord
from flowctl.model.cluster.fleet import Scheduler
from flowctl.model.cluster.hosts import Host
from flowctl.model.cluster.servers import POSTGRES, RABBITMQ, SILENT, Member
from flowctl.model.summaries import HostRow

_LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})


class HostWithRoles(HostRow, frozen=True):
    """A host with the role or the fault of what it runs beside its agent; empty if it does not."""

    postgres: str = ""
    rabbitmq: str = ""
    scheduler: str = ""
    backup: BackupRecord | None = None
    """The automatic backups, if it makes them."""


class HostListing(Struct, frozen=True):
    """The hosts of a cluster."""

    rows: Sequence[HostWithRoles]
    elsewhere: Sequence[str]
    """The servers and schedulers on hosts without an agent."""


def assign(
    rows: Sequence[HostRow],
    installed: Sequence[Host],
    members: Sequence[Member],
    schedulers: Sequence[Scheduler],
    automatic: BackupRecord | None,
    *,
    here: str,
) -> HostListing:
    """Return the hosts with their roles; `here` is the name of this machine.

    A host is known by its own name and by its SSH address.
    """
    other_members = list(members)
    other_schedulers = [scheduler for scheduler in schedulers if scheduler.is_running]
    by_agent = {host.agent_name: host for host in installed}

    listed = []
    for row in rows:
        host = by_agent.get(row.name)
        names = {row.name, row.hostname, host.bare if host else row.name}
        if row.hostname == here:
            names |= _LOOPBACK

        own_members = [member for member in members if any(map(member.is_on, names))]
        own_schedulers = [scheduler for scheduler in schedulers if scheduler.host in names]
        other_members = [member for member in other_members if member not in own_members]
        other_schedulers = [other for other in other_schedulers if other not in own_schedulers]

        roles = {member.service: _role(member, members) for member in own_members}
        running = [scheduler for scheduler in own_schedulers if scheduler.is_running]
        makes_backups = automatic and host and host.name == automatic.host
        listed.append(
            HostWithRoles(
                **structs.asdict(row),
                postgres=roles.get(POSTGRES, ""),
                rabbitmq=roles.get(RABBITMQ, ""),
                scheduler=min((own.role for own in running or own_schedulers), default=""),
                backup=automatic if makes_backups else None,
            )
        )

    elsewhere = [f"{member.title} ({_role(member, members)})" for member in other_members]
    elsewhere += [f"scheduler on {other.host} ({other.role})" for other in other_schedulers]
    return HostListing(listed, elsewhere)


def _role(member: Member, members: Sequence[Member]) -> str:
    if member.fault:
        return "silent" if member.fault == SILENT else "failing"
    if (member.lag or 0) > MOST_LAG:
        return "lagging"
    if member.role or member.unchecked:
        return member.role or "unknown"
    is_single = sum(other.service == member.service for other in members) == 1
    return "single" if is_single else "member"
