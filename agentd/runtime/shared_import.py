"""Lets Celery's beat use the import of another processor, as `celery worker --beat` does.

The worker gives each executor of an application a path in `shared_import`, which is the same only
for the same code, interpreter and variables. An executor listens there while it imports. The
executor of beat connects, and passes its descriptors. After the import, a fork takes these over.

The process that the worker of beat has started remains as a *relay* for signals. Relay and fork
each end with the other, so the fork also ends with that worker, which is not its parent. Whatever
fails before the fork, the relay imports the application itself.
"""

from __future__ import annotations

import os
import signal
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from . import system
from .forking import DESCRIPTORS, Forker
from .import_watch import ImportWatch
from .interrupts import CANCEL, DUMP_STACK, TIMEOUT
from .process import TOKEN_VARIABLE, lift
from .values import encode, scan
from .wire import Wire

_WAIT_SECONDS = 3.0
"""For which beat waits until another executor begins its import."""
_PAUSE = 0.05
_REQUEST_BYTES = 1 << 18


class BeatRequest(NamedTuple):
    """The request of the executor of beat for a fork."""

    connection: socket.socket
    token: str
    descriptors: list[int]
    setup: dict[str, Any]

    def confirm(self) -> None:
        """In the fork: report its pid, and have the kernel kill it when the relay ends."""
        kept = socket.socket(fileno=lift(self.connection.detach()))
        os.register_at_fork(after_in_child=kept.close)
        # The relay sends nothing more, so the next event of the connection is its end.
        fcntl = system.fcntl
        fcntl.fcntl(kept, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(kept, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(kept, fcntl.F_SETFL, os.O_ASYNC)
        try:
            kept.send(str(os.getpid()).encode())
        except OSError:  # it has ended during the import
            os._exit(0)


class ImportOffer:
    """The listening socket of an executor that imports; without a path, it offers nothing."""

    def __init__(self, setup: dict[str, Any]) -> None:
        """In the fork for beat, `setup` is changed to that of beat."""
        self._setup = setup
        path = self._path = setup.get("shared_import", "")
        self._listener: socket.socket | None = None
        if path:
            with suppress(OSError):
                self._listener = _listen(path)

    def answer(self, forker: Forker, watch: ImportWatch) -> None:
        """End the offer, and fork beat if it waits and nothing is in the way; return in both."""
        is_accepted = self._has_request() and _suits_beat(forker.wire, watch)
        request = self._take_request() if is_accepted else None
        self.close()
        if request is None:
            return
        if forker.fork(request.token, request.descriptors) is not None:
            request.connection.close()
            return
        request.confirm()
        self._setup.update(request.setup)
        forker.begin_executor()

    def _has_request(self) -> bool:
        if self._listener is None:
            return False
        return system.is_readable(self._listener)

    def _take_request(self) -> BeatRequest | None:
        """Return the waiting request; None if it is incomplete."""
        assert self._listener is not None
        with suppress(OSError, StopIteration):  # `scan` raises that if the sender has ended
            connection, _ = self._listener.accept()
            connection.settimeout(_WAIT_SECONDS)
            body, descriptors, _, _ = socket.recv_fds(connection, _REQUEST_BYTES, DESCRIPTORS)
            token, setup = scan(body.decode(), 0)[0]
            return BeatRequest(connection, token, descriptors, setup)
        return None

    def close(self) -> None:
        """End the offer; the senders of other requests import the application themselves."""
        if self._listener is None:
            return
        with suppress(OSError):
            os.unlink(self._path)
        self._listener.close()
        self._listener = None


def _suits_beat(wire: Wire, watch: ImportWatch) -> bool:
    from .fork_obstacles import has_temporary_folder

    # Unlike its executors, beat may outlive this process.
    return not (wire.has_data or watch.obstacles() or has_temporary_folder())


def _listen(path: str) -> socket.socket:
    # Every user can read the name that is bound, and that of `path` is derived from secrets.
    draft = f"{os.path.dirname(path)}/import-{os.getpid()}"
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with _short_address(draft) as address:
        listener.bind(address)
    listener.listen()
    listener.setblocking(False)
    os.register_at_fork(after_in_child=listener.close)  # else a request would outlive the offer
    os.rename(draft, path)
    return listener


@contextmanager
def _short_address(path: str) -> Iterator[str]:
    """Yield an address for a path of any length; that of a socket has at most 107 bytes."""
    folder = os.open(os.path.dirname(path), os.O_PATH)
    try:
        yield f"/proc/self/fd/{folder}/{os.path.basename(path)}"
    finally:
        os.close(folder)


def run_beat_in_fork(setup: dict[str, Any], wire: Wire) -> bool:
    """Return True when a fork of another executor has run beat, and False if none is made."""
    path = setup.get("shared_import") if setup.get("is_beat") else ""
    if not path or wire.has_data or not (connection := _connect(path)):
        return False

    body = encode([os.environ[TOKEN_VARIABLE], setup]).encode()
    with connection:
        try:
            socket.send_fds(connection, [body], [*wire.descriptors, 1, 2])
            os.write(1, b"beat waits for the import of another processor\n")
            pid = int(connection.recv(32))
        except (OSError, ValueError):
            os.write(1, b"beat cannot share that import, and imports the application again\n")
            return False

        def relay(number: int, _frame: object) -> None:
            # Landlock forbids it. The worker then kills the relay, which ends the fork.
            with suppress(PermissionError):
                os.kill(pid, number)

        for relayed in (TIMEOUT, CANCEL, DUMP_STACK):
            signal.signal(relayed, relay)
        with suppress(OSError):
            connection.recv(1)
    return True


def _connect(path: str) -> socket.socket | None:
    deadline = time.monotonic() + _WAIT_SECONDS
    while time.monotonic() < deadline:
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with suppress(OSError), _short_address(path) as address:
            connection.connect(address)
            return connection
        connection.close()
        time.sleep(_PAUSE)  # noqa: TID251 - the worker kills a starting executor to stop it
    return None
