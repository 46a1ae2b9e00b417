"""Forks workers from a process that has imported their modules: `python -m agentd.worker.preloaded PADDING`.

Importing them takes most of the time that a worker needs to start. This process has one thread and no
connection to broker or database. Its standard input is a socket to the agent: each request is
answered with the process ID of a worker, which begins when the agent writes to the pipe that came
with the request, and exits when the agent closes it. The process ends with the agent; workers do not.
"""

from __future__ import annotations

import ctypes
import gc
import os
import signal
import socket
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path

import msgspec

from flowctl import decoding

MAX_REQUEST = 65536
READY = b"ready"
"""What the process sends when it can fork workers."""
PADDING = 4096
"""Bytes of the argument that makes room for the arguments of workers."""


class Request(msgspec.Struct, frozen=True):
    """Start a worker with these arguments, which writes into a log."""

    arguments: tuple[str, ...]
    log: str


def serve() -> None:
    """Answer requests until the agent closes the connection; in a worker, run it."""
    from agentd.worker.main import main
    from flowctl.hardening import hide

    hide()
    _show_arguments([sys.executable, "-m", "agentd.worker.preloaded"])  # without the padding
    _do_first_uses()
    gc.collect()
    gc.freeze()  # a collection would copy the pages that workers share
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # workers that have ended need no parent
    connection = socket.socket(fileno=os.dup(0))
    connection.send(READY)
    while True:
        body, descriptors, _, _ = socket.recv_fds(connection, MAX_REQUEST, 1)
        if not body:
            return
        request = decoding.decode(body, Request)
        if os.fork():
            os.close(descriptors[0])
            continue
        _become_worker(request)
        connection.send(str(os.getpid()).encode())
        connection.close()
        if os.read(descriptors[0], 1):
            os.close(descriptors[0])
            sys.exit(main(list(request.arguments)))
        os._exit(0)


def _do_first_uses() -> None:
    """Import the modules and analyse the types that a worker needs at its first call."""
    from agentd.worker.identity import Identity
    from flowctl.services.control import open_control
    from flowctl.settings import load

    settings = load()
    with open_control(settings) as control:
        for repository in ("accounts", "events", "fleet", "flows", "held_requests", "traffic"):
            getattr(control.store, repository)
        control.store.prepare_decoders()
    kind = "embedded" if settings.broker.startswith("embedded:") else "rabbit"
    for name in ("broker.connect", f"broker.{kind}.broker", "services.requested_queues"):
        import_module(f"flowctl.{name}")
    import_module("encodings.idna")  # for the names of hosts
    decoding.json_decoder(Identity)


def _become_worker(request: Request) -> None:
    """Give this process what another program would have."""
    gc.enable()
    os.setsid()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    Path(request.log).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    null = os.open(os.devnull, os.O_RDONLY)
    log = os.open(request.log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for source, target in ((null, 0), (log, 1), (log, 2)):
        os.dup2(source, target)
    os.close(null)
    os.close(log)
    _show_arguments([sys.executable, "-m", "agentd.worker", *request.arguments])


def _show_arguments(words: Sequence[str]) -> None:
    """Replace the arguments that other processes see: agents recognise their workers by them."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end = int(fields[45]), int(fields[46])
    text = b"\0".join(word.encode() for word in words)
    if len(text) >= end - start:
        raise OSError(f"no room for the arguments of a worker: {len(text)} bytes")
    ctypes.memmove(start, text.ljust(end - start, b"\0"), end - start)


if __name__ == "__main__":
    gc.disable()  # imports leave no garbage
    serve()
