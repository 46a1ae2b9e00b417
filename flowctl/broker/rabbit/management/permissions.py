"""The permissions of accounts at RabbitMQ, as patterns of names of queues and exchanges. Pure.

People and the HTTP API only send, through the exchanges of networks (`arguments.network_exchange`);
agents and schedulers use the default exchange, which reaches every queue. RabbitMQ cannot
distinguish reading messages from removing them, and knows no locks, so the scheduler does all else
with queues for people (`requested_queues.py`).

No pattern keeps daemons from the queues of other applications in the virtual host. Replies to
senders need the default exchange, and any name with a dot may be that of a plug in a network that
is created later.
"""

import re
from collections.abc import Iterable

from msgspec import Struct

from flowctl.broker.rabbit.arguments import DUE, LOST, NETWORK, PROBE, socket_exchange
from flowctl.model.addresses import Address, QueueName, queue_at
from flowctl.model.cluster.access import LIMITED, Account, Right, Role

EVERYTHING, NOTHING = ".*", "^$"
RESERVED = frozenset({"flowctl", "amq"})
"""Names that no network of an account may have: the exchanges of all networks begin with them."""
_ANY = rf"(?!({'|'.join(sorted(RESERVED))})\.)[^.]+"
_DEFAULT = r"amq\.default$"
"""The name of the default exchange in patterns."""
_OWN = (rf"{_ANY}\.", r"flowctl\.")
"""The beginnings of all names that flowctl gives."""
_DUE_ROUTE = (rf"{re.escape(DUE)}$", rf"{re.escape(LOST)}$")
"""What each connection may declare, for messages that earlier releases have delayed."""
_WORKING = frozenset({Role.AGENT, Role.SCHEDULER})
"""Roles of programs that read and write all queues."""


class Permissions(Struct, frozen=True, kw_only=True):
    """The permissions of a user in a virtual host."""

    configure: str
    write: str
    read: str
    is_administrator: bool = False


def permissions_of(account: Account) -> Permissions:
    """Return the permissions that an account needs, and no others."""
    if account.role in _WORKING:
        declared = _OWN if account.role is Role.SCHEDULER else _DUE_ROUTE
        return Permissions(
            configure=_pattern(*declared), write=_pattern(*_OWN, _DEFAULT), read=_pattern(*_OWN)
        )

    if is_unlimited(account):
        return Permissions(
            configure=EVERYTHING, write=EVERYTHING, read=EVERYTHING, is_administrator=True
        )

    if account.role in LIMITED:
        queues = queues_of(account)
        names = (*queues, *map(socket_exchange, queues), PROBE)
        write = _pattern(*(f"{re.escape(name)}$" for name in names))
        return Permissions(configure=NOTHING, write=write, read=NOTHING)

    network = f"({'|'.join(map(_network_pattern, account.networks))})" if account.networks else _ANY
    sending = [rf"{re.escape(NETWORK)}{network}$", rf"{re.escape(PROBE)}$"]
    if account.role is Role.APPLICATION:  # a former caller sends on until it has a new context
        sending.append(rf"{re.escape(socket_exchange(QueueName('')))}{network}\.")
    return Permissions(
        configure=NOTHING,
        # Writing to a queue only binds it to exchanges that the user may read. From 4.2.6 on,
        # RabbitMQ reports the length of a queue only to users with some permission for it.
        write=_pattern(rf"{network}\.", *(sending if Right.SEND in account.rights else ())),
        read=NOTHING,
    )


def _network_pattern(limit: str) -> str:
    return re.escape(limit).replace(r"\*", "[^.]*")


def queues_of(account: Account) -> list[QueueName]:
    """Return the queues of the sockets of a caller."""
    return sorted(queue_at(Address(socket)) for socket in account.sockets)


def usable(granted: Permissions, queues: Iterable[str], exchanges: Iterable[str]) -> list[str]:
    """Return those queues and exchanges whose messages a user can read, add or delete."""

    def matches(name: str, *patterns: str) -> bool:
        return any(re.search(pattern, name) for pattern in patterns)

    reaches_all = matches("amq.default", granted.write)
    # Writing to a queue only binds it.
    usable_queues = [
        name for name in queues if reaches_all or matches(name, granted.configure, granted.read)
    ]
    patterns = (granted.configure, granted.write, granted.read)
    return sorted({*usable_queues, *(name for name in exchanges if matches(name, *patterns))})


def is_unlimited(account: Account) -> bool:
    """Return whether an account may use the queues of all networks, and the default exchange.

    An administrator who is limited to networks cannot change accounts: that would lift the limit.
    """
    is_administrator = Right.ADMINISTER in account.rights and not account.networks
    return account.role in _WORKING or is_administrator


def _pattern(*beginnings: str) -> str:
    """Return the pattern of names that begin with one of these patterns.

    >>> _pattern("a", "b$")
    '^(a|b$)'
    """
    return f"^({'|'.join(beginnings)})"
