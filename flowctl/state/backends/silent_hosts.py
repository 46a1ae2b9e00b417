"""Finds the hosts that do not answer a connection at all; libpq would wait for each in turn."""

import errno
import selectors
import socket
from collections.abc import Collection
from contextlib import ExitStack, suppress

from flowctl.base.clock import SystemClock

TIMEOUT = 0.3
"""Seconds; a host that is only slower is still tried, after the others."""
FIRST_ANSWER = 2.0
"""Seconds to wait while no host has answered: the network may be slow."""
_UNREACHABLE = (errno.EHOSTUNREACH, errno.ENETUNREACH)
"""The network reports these in place of a host that is off, often only after some seconds."""


def find_silent(servers: Collection[tuple[str, int]]) -> set[tuple[str, int]]:
    """Return the hosts and ports that neither accept nor refuse a connection quickly."""
    clock = SystemClock()
    probes: dict[tuple[str, int], socket.socket] = {}

    with selectors.DefaultSelector() as pending, ExitStack() as connections:
        for server in servers:
            with suppress(OSError, UnicodeError):  # libpq reports the cause without a delay
                family, kind, _, _, address = socket.getaddrinfo(*server, type=socket.SOCK_STREAM)[
                    0
                ]
                connection = connections.enter_context(socket.socket(family, kind))
                connection.setblocking(False)
                connection.connect_ex(address)
                pending.register(connection, selectors.EVENT_WRITE, server)
                probes[server] = connection

        silent = set(probes)
        timeout = FIRST_ANSWER if len(silent) == len(servers) > 1 else TIMEOUT
        deadline = clock.monotonic() + timeout

        while pending.get_map() and (ready := pending.select(deadline - clock.monotonic())):
            for key, _ in ready:
                pending.unregister(key.fileobj)
                error = probes[key.data].getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if error not in _UNREACHABLE:
                    silent.discard(key.data)
                    deadline = min(deadline, clock.monotonic() + TIMEOUT)

        return silent
