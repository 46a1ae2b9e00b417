"""Ports for the servers of tests."""

import fcntl
import os
import random
import socket
import tempfile
from functools import cache
from pathlib import Path

_LOWEST, _HIGHEST = 10_000, 32_000
"""Below those that the system assigns."""
_assigned: set[int] = set()


def free_port() -> int:
    """Return a free port of the loopback interface that no other test on this machine gets.

    A server binds it seconds later, or is down on purpose. A port that the system chose may go to the
    next client that connects, which may even reach itself there.
    """
    chance = random.SystemRandom()  # the usual one has the same seed in every process of a test run
    while True:
        port = chance.randrange(_LOWEST, _HIGHEST)
        if port not in _assigned and _lock(port) and _is_free(port):
            _assigned.add(port)
            return port


def _lock(port: int) -> bool:
    """Lock one byte for the port, until this process ends; return whether no other process has it."""
    try:
        fcntl.lockf(_lock_file(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
    except OSError:
        return False
    return True


@cache
def _lock_file() -> int:
    path = Path(tempfile.gettempdir(), f"flowctl-test-ports-{os.getuid()}")
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
