"""Resolves names and tries ports, from this machine and from hosts."""

import socket

from flowctl.features.hosts.rules.servers.names import PortState
from flowctl.features.hosts.services.ssh import Shell

_TIMEOUT = 4
"""Seconds after which a port counts as unreachable."""
_RESOLVE = """getent ahosts "$1" | awk '$2 == "STREAM" {print "flowctl-address", $1}'"""
_TRY_PORT = f"""
if complaint=$(LC_ALL=C timeout {_TIMEOUT} bash -c ': <"/dev/tcp/$0/$1"' "$1" "$2" 2>&1); then
    echo {PortState.OPEN}
else
    case $complaint in
    *refused*) echo {PortState.CLOSED} ;;
    *) echo {PortState.UNREACHABLE} ;;
    esac
fi
"""


class ThisMachine:
    """The machine on which the command runs."""

    def resolve(self, name: str) -> list[str]:
        """Return the addresses of a name."""
        try:
            records = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
        except OSError, UnicodeError:
            return []
        return [str(place[0]) for *_, place in records]

    def try_port(self, address: str, port: int) -> PortState:
        """Open a connection, and close it."""
        try:
            socket.create_connection((address, port), _TIMEOUT).close()
        except ConnectionRefusedError:
            return PortState.CLOSED
        except OSError:
            return PortState.UNREACHABLE
        return PortState.OPEN


class RemoteMachine:
    """A connected host; it needs no Python."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def resolve(self, name: str) -> list[str]:
        """Return the addresses that a name has there."""
        lines = self._shell.run(["sh", "-c", _RESOLVE, "sh", name]).splitlines()
        return [line.split()[1] for line in lines if line.startswith("flowctl-address ")]

    def try_port(self, address: str, port: int) -> PortState:
        """Open a connection from there, and close it."""
        output = self._shell.run(["sh", "-c", _TRY_PORT, "sh", address, str(port)])
        return PortState(output.split()[-1])
