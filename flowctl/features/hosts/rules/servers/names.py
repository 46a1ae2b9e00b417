"""Chooses the name of the servers' host for the URLs: one that every machine can reach."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import StrEnum
from ipaddress import ip_address
from typing import Protocol

from flowctl.errors import Refused
from flowctl.features.hosts.rules.servers.configuration import (
    AMQP_PORT,
    MEMBER_PORTS,
    POSTGRES_PORT,
)
from flowctl.features.hosts.rules.servers.facts import ServersFacts

_HOST_NAME = re.compile(r"(?!localhost(\.|$))[a-z0-9][a-z0-9_-]{0,62}(\.[a-z0-9_-]{1,63})*")
_TUNNEL_NAMES = ("localhost", "127.0.0.1")


class PortState(StrEnum):
    """The result of an attempt to connect."""

    OPEN = "open"
    CLOSED = "closed"
    UNREACHABLE = "unreachable"


class Machine(Protocol):
    """A machine that will connect to the servers."""

    def resolve(self, name: str) -> list[str]:
        """Return the addresses that a name has there."""

    def try_port(self, address: str, port: int) -> PortState:
        """Open a connection from there, and close it."""


def candidates(facts: ServersFacts, ssh_name: str) -> list[str]:
    """Return the possible names, the best first; `ssh_name` is the one to which `ssh` connects."""
    names = [*facts.url_names[-1:], ssh_name.lower(), *facts.hostnames, *facts.addresses]
    return [name for name in dict.fromkeys(names) if _is_usable(name)]


def certified_names(facts: ServersFacts, name: str) -> frozenset[str]:
    """Return the names for the certificate; those of earlier URLs stay, as they may be in use."""
    return frozenset((*candidates(facts, name), *facts.url_names, *_TUNNEL_NAMES))


def choose(
    facts: ServersFacts,
    names: Iterable[str],
    *,
    host: Machine,
    others: Mapping[str, Machine],
    members: Collection[str] = (),
    public_addresses: Iterable[str] = (),
) -> str:
    """Return the first name that leads to the host from itself and from all other machines.

    `members` are those of the others that replicate the servers with it. `public_addresses` are
    those that a router translates to the host. No other address is tried.

    Raises:
        Refused: there is none.
    """
    addresses = {*facts.addresses, *filter(_is_usable, public_addresses)}
    machines = {**others, "the host itself": host}

    obstacles = []
    for name in names:
        for title, machine in machines.items():
            obstacle = _obstacle(facts, name, machine, addresses, is_host=machine is host)
            if not obstacle and title in members:
                obstacle = _obstacle_between_members(name, machine)
            if obstacle:
                obstacles.append(f"{title} {obstacle}")
                break
        else:
            return name

    cause = "; ".join(obstacles) or "the host has no usable name or address"
    between = f", and {list_ports(MEMBER_PORTS)} for the other members" if members else ""
    raise Refused(
        f"the servers would not be reachable: {cause}",
        remedy=f"allow the ports {POSTGRES_PORT} and {AMQP_PORT} of the host in its firewall, "
        f"for all hosts and this machine{between}",
    )


def list_ports(ports: Sequence[int]) -> str:
    """Return ports for a sentence.

    >>> list_ports((1, 2, 3))
    '1, 2 and 3'
    """
    return f"{', '.join(map(str, ports[:-1]))} and {ports[-1]}"


def _obstacle_between_members(name: str, machine: Machine) -> str:
    """Return why another member cannot use a name that leads to the host, or nothing."""
    resolved = [name] if _is_address(name) else machine.resolve(name)
    address = next((address for address in resolved if ":" not in address), "")
    if not address:
        return f"has no IPv4 address for {name}"
    for port in MEMBER_PORTS:
        if machine.try_port(address, port) is PortState.UNREACHABLE:
            return f"does not reach port {port} of the host at {name}"
    return ""


def _obstacle(
    facts: ServersFacts, name: str, machine: Machine, addresses: set[str], *, is_host: bool
) -> str:
    """Return why a machine cannot use a name, or nothing."""
    resolved = [name] if _is_address(name) else machine.resolve(name)
    if not resolved:
        return f"cannot resolve {name}"
    for address in resolved:
        if address not in addresses and not (is_host and _is_local(address)):
            return f"resolves {name} to {address}, which is not an address of the host"
    for port in (POSTGRES_PORT, AMQP_PORT):
        # A port that is open before the servers run belongs to another machine with this address.
        expected = {PortState.OPEN if port in facts.ports else PortState.CLOSED}
        if facts.member:  # its servers start and stop by themselves, as the majority changes
            expected = {PortState.OPEN, PortState.CLOSED}
        if not any(machine.try_port(address, port) in expected for address in resolved):
            return f"does not reach port {port} of the host at {name}"
    return ""


def _is_usable(name: str) -> bool:
    if _is_address(name):
        return not _is_local(name)
    return bool(_HOST_NAME.fullmatch(name))


def _is_address(name: str) -> bool:
    try:
        ip_address(name)
    except ValueError:
        return False
    return True


def _is_local(address: str) -> bool:
    parsed = ip_address(address)
    return parsed.is_loopback or parsed.is_link_local or parsed.is_unspecified
