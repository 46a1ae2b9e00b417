"""What is known about the servers' host before anything is changed."""

from collections import defaultdict
from datetime import datetime

from msgspec import Struct

from flowctl.features.hosts.rules.servers.member_settings import REVISION

_PREFIX = "flowctl-fact"
"""Tells facts from what the start-up files of a shell print."""
_VIRTUAL = ("br-", "cali", "cni", "docker", "flannel", "lxc", "lxd", "podman", "veth", "virbr")
"""Interfaces for containers: many hosts have the same addresses on them."""


class Certificate(Struct, frozen=True, kw_only=True):
    """A certificate of a server."""

    names: frozenset[str]
    expires_at: datetime


class ServersFacts(Struct, frozen=True, kw_only=True):
    """Facts about a host; `features/hosts/services/servers/scripts.py` collects them."""

    system: str = ""
    """The ID in /etc/os-release."""
    version: str = ""
    has_systemd: bool = False
    memory: int = 0
    """In bytes."""
    hostnames: tuple[str, ...] = ()
    """With its domain, then without."""
    addresses: tuple[str, ...] = ()
    ports: frozenset[int] = frozenset()
    """Those on which something listens."""
    packages: tuple[str, ...] = ()
    """Those of both servers that are installed, or have left their configuration."""
    clusters: tuple[str, ...] = ()
    """The names of the data directories of Postgres."""
    nodes: tuple[str, ...] = ()
    """Those of RabbitMQ."""
    has_rabbitmq_settings: bool = False
    is_begun: bool = False
    """Whether flowctl has begun to install servers here."""
    is_complete: bool = False
    is_renewing: bool = False
    """Whether the servers may not have loaded their certificates yet."""
    recovering: str = ""
    """The backup whose recovery has begun here, and is not complete."""
    url_names: tuple[str, ...] = ()
    """The names that URLs have had; the last is the present one."""
    certificates: tuple[str, ...] = ()
    """Those of the servers, as DER in base64."""
    member: str = ""
    """Its name as a member of replicated servers; empty if it is none."""
    members: tuple[str, ...] = ()
    """The names of all members, as it has last recorded them."""
    member_packages: tuple[str, ...] = ()
    """As `packages`, for Patroni and etcd."""
    was_member: bool = False
    """Whether flowctl has ever begun to install these packages here."""
    has_etcd_data: bool = False
    revision: int = 0
    """That of its `member_settings`."""

    @property
    def is_outdated_member(self) -> bool:
        """Whether it is a member whose settings an earlier release has written."""
        return bool(self.member) and self.is_complete and self.revision < REVISION

    @property
    def is_debian_12(self) -> bool:
        """Whether it has that release, whose servers need special care."""
        return (self.system, self.version.partition(".")[0]) == ("debian", "12")


def read_facts(output: str) -> ServersFacts:
    """Return the facts in lines of the form `flowctl-fact KEY VALUE`."""
    values: dict[str, list[str]] = defaultdict(list)
    for line in output.splitlines():
        fields = line.split(maxsplit=2)
        if len(fields) == 3 and fields[0] == _PREFIX:
            values[fields[1]].append(fields[2].strip())

    return ServersFacts(
        system="".join(values["system"]),
        version="".join(values["version"]),
        has_systemd=bool(values["systemd"]),
        memory=1024 * sum(map(int, values["memory"])),
        hostnames=tuple(dict.fromkeys(name.lower() for name in values["hostname"])),
        addresses=tuple(filter(None, map(_lasting_address, values["address"]))),
        ports=frozenset(int(place.rpartition(":")[2]) for place in values["listening"]),
        packages=tuple(values["package"]),
        clusters=tuple(values["cluster"]),
        nodes=tuple(values["node"]),
        has_rabbitmq_settings=bool(values["rabbitmq"]),
        is_begun="secrets.json" in values["file"],
        is_complete="complete" in values["file"],
        is_renewing="renewing" in values["file"],
        recovering="".join(values["recovering"]),
        url_names=tuple(values["name"]),
        certificates=tuple(values["certificate"]),
        member="".join(values["member"]),
        members=tuple(values["members"]),
        member_packages=tuple(values["member-package"]),
        was_member=bool(values["member-files"]),
        has_etcd_data=bool(values["etcd"]),
        revision=max(map(int, filter(str.isdecimal, values["revision"])), default=0),
    )


def _lasting_address(line: str) -> str:
    """Return the address in a line of `ip -o address`, unless other hosts cannot rely on it.

    >>> _lasting_address("2: eth0 inet 10.0.0.5/24 brd 10.0.0.255 scope global eth0")
    '10.0.0.5'
    >>> _lasting_address("3: docker0 inet 172.17.0.1/16 scope global docker0")
    ''
    """
    _, interface, _, address, *flags = line.split()
    if interface.startswith(_VIRTUAL) or "temporary" in flags:
        return ""
    return address.partition("/")[0]
