"""Decides whether a host can carry the servers, and what is changed there."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from msgspec import Struct
from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.features.hosts.rules.servers import member_settings, names
from flowctl.features.hosts.rules.servers.configuration import (
    AMQP_PORT,
    ERLANG_PORTS,
    ETCD_PORT,
    MANAGEMENT_PORT,
    MEMBER_PORTS,
    NAME,
    NODE,
    PATRONI_PORT,
    POSTGRES_PORT,
)
from flowctl.features.hosts.rules.servers.facts import Certificate, ServersFacts
from flowctl.features.hosts.rules.servers.member_files import node_of

FOLDER = "/etc/flowctl-servers"
"""Has the secrets and the progress of the installation; only root can read it."""
REPLACED = "/var/lib/flowctl-replaced"
"""Gets the data and the secrets of servers that a recovery replaces."""
LIFETIME = timedelta(days=5 * 365)
RENEWAL = timedelta(days=365)
"""A certificate that has less time left is renewed."""

_OLDEST = {"debian": 12, "ubuntu": 24}
"""The first releases with a supported RabbitMQ."""
_CLIENT_PORTS = (POSTGRES_PORT, AMQP_PORT, MANAGEMENT_PORT)
_SERVERS = {POSTGRES_PORT: "Postgres", AMQP_PORT: "RabbitMQ"}
_MEMBER_SERVERS = {ETCD_PORT: "etcd", PATRONI_PORT: "Patroni", **_SERVERS}
_USE_EXISTING = "to use existing servers, set FLOWCTL_STATE and FLOWCTL_BROKER and omit --servers"


class ServersPlan(Struct, frozen=True, kw_only=True):
    """What is done on a host of the servers."""

    name: str
    """The name of the host in the URLs."""
    facts: ServersFacts
    renewal: str = ""
    """Why the servers get a new certificate; empty if they keep theirs."""
    replaces_authority: bool = False
    members: tuple[str, ...] = ()
    """The names of all hosts in the URLs, if the servers are replicated."""
    leaving: tuple[str, ...] = ()
    """The names of the members that are replaced by a host with another name."""
    joins: bool = False
    """Whether the host is a new member of servers that are in use."""

    @property
    def is_new(self) -> bool:
        """Whether the servers have never been ready for use."""
        return not self.facts.is_complete

    @property
    def stopped(self) -> list[str]:
        """The servers that do not run."""
        servers = _MEMBER_SERVERS if self.members else _SERVERS
        return [server for port, server in servers.items() if port not in self.facts.ports]

    @property
    def changes(self) -> tuple[str, ...]:
        """The changes in words; empty if there are none."""
        return tuple(self._first_changes() if self.is_new else self._later_changes())

    @property
    def programs(self) -> str:
        """What the host gets, in words."""
        if self.members:
            return "replicated Postgres and RabbitMQ, Patroni and etcd"
        return "Postgres and RabbitMQ"

    def open_ports(self) -> Iterator[str]:
        """Yield the ports that new servers open, in words."""
        yield f"open the ports {names.list_ports(_CLIENT_PORTS)} of {self.name}, for TLS only"
        if self.members:
            yield f"open the ports {names.list_ports(MEMBER_PORTS)}, which only the members need"

    def with_new_authority(self) -> ServersPlan:
        """Return this plan with a new key for the authority."""
        return replace(self, replaces_authority=True, renewal="its authority is replaced")

    def _first_changes(self) -> Iterator[str]:
        verb = "finish installing" if self.facts.is_begun else "install"
        origin = "with generated passwords and a private authority"
        if self.joins:
            origin = "with a copy of the data of the other members"
        yield f"{verb} {self.programs}, {origin}"
        yield from self.open_ports()
        if self.joins:
            yield "then replace the key of the authority, so that the former member is refused"
            yield "for that, restart etcd twice, on one member at a time"

    def _later_changes(self) -> Iterator[str]:
        if self.facts.url_names[-1:] != (self.name,):
            yield f"use the name {self.name} in the URLs of the servers"
        for name in self.leaving:
            yield f"forget the member {name} in etcd, Postgres and RabbitMQ"
        if self.replaces_authority:
            yield "replace the key of the authority, and let these hosts trust only the new one"
        if self.replaces_authority and self.members:
            yield "restart etcd twice, on one member at a time"
        if self.renewal:
            yield f"renew the certificate of the servers, without a restart: {self.renewal}"
        if self.facts.is_outdated_member:
            yield member_settings.CHANGE
        if self.stopped:
            yield f"start {' and '.join(self.stopped)}"


def check_host(facts: ServersFacts, *, is_member: bool = False) -> None:
    """Check that the servers can be installed on a host, or were installed there by flowctl.

    Raises:
        Refused: its system is not supported, it has other servers, or ours have lost their data.
    """
    _check_system(facts)
    if (facts.is_begun or facts.member) and not facts.recovering:
        _check_kind(facts, is_member=is_member)
    if facts.is_complete:
        _check_intact(facts)
    elif foreign := next(_foreign_servers(facts, is_member=is_member), ""):
        raise Refused(
            f"{foreign}; flowctl changes only servers that it has installed",
            remedy=f"name another host, or {_USE_EXISTING}",
        )


def make_plan(
    facts: ServersFacts, name: str, certificates: Sequence[Certificate], now: datetime
) -> ServersPlan:
    """Return the plan for a host; `certificates` are the readable ones of its servers."""
    return ServersPlan(name=name, facts=facts, renewal=_renewal(facts, name, certificates, now))


def _check_system(facts: ServersFacts) -> None:
    major = facts.version.partition(".")[0]
    is_old = major.isdigit() and int(major) < _OLDEST.get(facts.system, 0)
    if facts.system not in _OLDEST or is_old:
        system = f"{facts.system} {facts.version}".strip() or "an unknown system"
        raise Refused(
            f"it runs {system}; the servers need Debian 12, Ubuntu 24.04 or a later release",
            remedy=_USE_EXISTING,
        )
    if not facts.has_systemd:
        raise Refused("it does not run systemd, which starts the servers", remedy=_USE_EXISTING)


def _check_kind(facts: ServersFacts, *, is_member: bool) -> None:
    """Refuse to take the only host of servers for a member, or the reverse."""
    if facts.member and not is_member:
        raise Refused(
            "it is a member of replicated servers",
            remedy=f"name all three: --servers {','.join(facts.members)}",
        )
    if is_member and not facts.member:
        raise Refused(
            "it has servers that are not replicated, and only a recovery moves their data",
            remedy="flowctl host recover --servers HOST; see docs/guides/replicated-servers.md",
        )


def _check_intact(facts: ServersFacts) -> None:
    """Refuse to put empty servers in the place of those that a cluster has used."""
    present = {"secrets": facts.is_begun, "data of RabbitMQ": own_node(facts) in facts.nodes}
    remedy = f"flowctl host recover --servers HOST, or purge both servers and remove {FOLDER}"
    if facts.member:  # Patroni copies the data of Postgres again by itself
        present["data of etcd"] = facts.has_etcd_data
        remedy = "give the host a fresh system; this command then makes it a member again"
    else:
        present["data of Postgres"] = NAME in facts.clusters
    if missing := [what for what, is_present in present.items() if not is_present]:
        raise Refused(
            f"the servers that flowctl installed here have lost their {' and '.join(missing)}",
            remedy=remedy,
        )


def own_node(facts: ServersFacts) -> str:
    """Return the name of the RabbitMQ node that flowctl has begun to install on a host."""
    return node_of(facts.member) if facts.member else NODE


def _foreign_servers(facts: ServersFacts, *, is_member: bool) -> Iterator[str]:
    """Yield the signs of servers that flowctl did not install."""
    installed = (NAME, own_node(facts)) if facts.is_begun else ()
    for cluster in facts.clusters:
        if cluster not in installed:
            yield f'it already has the Postgres cluster "{cluster}"'
    for node in facts.nodes:
        if node not in installed:
            yield f'it already has the RabbitMQ node "{node}"'
    if not facts.is_begun:
        yield from _obstacles(facts, facts.packages, (*_CLIENT_PORTS, *ERLANG_PORTS))
        if facts.has_rabbitmq_settings:
            yield "it already has files in /etc/rabbitmq"
    if is_member and not facts.was_member:
        ports = [port for port in MEMBER_PORTS if port not in ERLANG_PORTS]
        yield from _obstacles(facts, facts.member_packages, ports)


def _obstacles(facts: ServersFacts, packages: Sequence[str], ports: Sequence[int]) -> Iterator[str]:
    for package in packages:
        yield f"it already has the package {package}"
    for port in ports:
        if port in facts.ports:
            yield f"a program already listens on its port {port}"


def _renewal(
    facts: ServersFacts, name: str, certificates: Sequence[Certificate], now: datetime
) -> str:
    if facts.is_renewing:
        return "the last renewal was interrupted"
    if len(certificates) < len(_SERVERS):
        return "it is missing"
    for certificate in certificates:
        if certificate.expires_at - now < RENEWAL:
            return f"it is valid until {certificate.expires_at:%Y-%m-%d}"
        if lacking := names.certified_names(facts, name) - certificate.names:
            return f"it lacks {', '.join(sorted(lacking))}"
    return ""
