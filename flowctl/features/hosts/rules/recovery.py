"""Decides what a recovery does with the host of the servers, and with the other hosts."""

from collections.abc import Collection, Iterator
from datetime import datetime
from enum import Enum, auto

from msgspec.structs import replace

from flowctl.base.text.formatting import age, plural
from flowctl.errors import Refused
from flowctl.features.hosts.rules.servers import changes
from flowctl.features.hosts.rules.servers.configuration import AMQP_PORT, POSTGRES_PORT
from flowctl.features.hosts.rules.servers.facts import ServersFacts


class HostFate(Enum):
    """What becomes of a host that the cluster may have had."""

    SURVIVES = auto()
    """It serves the recovered cluster with its options."""
    INSTALLED = auto()
    """It joins, although it has no daemons of the cluster."""
    MISSING = auto()
    """It does not answer, and stays in the list."""
    FORGOTTEN = auto()
    IGNORED = auto()


def stop_servers(*, is_member: bool) -> str:
    """Return the command that stops the servers of a host for good."""
    database = "patroni etcd" if is_member else "postgresql"
    return f"systemctl disable --now {database} rabbitmq-server"


def host_fate(
    *,
    databases: Collection[str] | None,
    names: Collection[str],
    is_in_backup: bool,
    is_requested: bool,
    had_servers: bool,
) -> HostFate:
    """Return the fate of a host.

    `databases` are the host names in the URL of its daemons: none without daemons, and None if the
    host does not answer. `names` are those of the lost and of the new servers.
    """
    if any(database in names for database in databases or ()):
        return HostFate.SURVIVES
    if is_requested:
        return HostFate.INSTALLED
    if not is_in_backup:
        return HostFate.IGNORED
    return HostFate.MISSING if databases is None and not had_servers else HostFate.FORGOTTEN


def facts_for_recovery(facts: ServersFacts, backup: str, names: Collection[str]) -> ServersFacts:
    """Return a host as it is once the recovery of a backup has begun there.

    `backup` identifies the backup, and `names` are those that the URLs have had.

    Raises:
        Refused: it has servers that work, so the recovery would undo their work since the backup.
    """
    if facts.recovering == backup and facts.is_complete:
        return facts
    is_working = facts.is_complete and {POSTGRES_PORT, AMQP_PORT} <= facts.ports
    if is_working and not facts.recovering:
        command = stop_servers(is_member=bool(facts.member))
        raise Refused(
            "they work, and a recovery would undo all their work since the backup",
            remedy=f"to replace their data, first run there: {command}",
        )
    if facts.is_begun and facts.recovering != backup:
        others = tuple(node for node in facts.nodes if node != changes.own_node(facts))
        facts = replace(facts, nodes=others, has_etcd_data=False, member="", members=())
    return replace(facts, is_complete=False, recovering=backup, url_names=tuple(names))


def describe_loss(at: datetime, now: datetime, messages: int) -> Iterator[str]:
    """Yield what a recovery from a backup of this time loses, and what it repeats."""
    moment = at.astimezone().isoformat(" ", "seconds")
    yield (
        f"lost: all since {moment} ({age(at, now)} ago): the calls that were sent, their "
        "results, and changes of networks, secrets, accounts and passwords"
    )
    if messages:
        yield f"repeated: {plural(messages, 'message')} that waited then, and may have run since"
