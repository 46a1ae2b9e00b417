"""Forks workers from a process that has imported their modules.

Usage: `python -m agentd.worker.preloaded PADDING`.

Importing them takes most of the time and the memory that a worker needs. When it forks, this
process has one thread and no connection to broker or database. Its standard input is a socket to
the agent, whose requests it answers. A new worker begins when the agent names a deployment on the
socket that came with the request, and exits if the agent closes it instead; a spare one prepares
what it can until then. The process ends with the agent; workers that have begun do not.
"""

import ctypes
import gc
import logging
import os
import select
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import NoReturn, cast

from agentd.execution.fork_requests import (
    MAX_REQUEST,
    READY,
    UNKNOWN,
    BeginRequest,
    ExitRequest,
    ForkRequest,
)
from agentd.execution.identity import Identity, read_identity
from agentd.worker import spare
from agentd.worker.executors import spare_executor
from agentd.worker.main import run
from flowctl.base import decoding
from flowctl.base.config.settings import Settings, load
from flowctl.base.daemons.hardening import hide
from flowctl.base.deferred_imports import load_own_modules
from flowctl.base.system import procfs
from flowctl.services.control import Control, open_control

_WORKER = (sys.executable, "-m", "agentd.worker")
_REQUESTS = decoding.json_decoder(
    cast("type[ForkRequest | ExitRequest]", ForkRequest | ExitRequest)
)
_MOST_EXIT_CODES = 4096
"""The agent never asks for those of spare workers."""
_exit_codes: dict[int, int] = {}


def serve() -> None:
    """Answer requests until the agent closes the connection; in a worker, run it."""
    hide()
    _show_arguments([sys.executable, "-m", "agentd.worker.preloaded"])  # without the padding
    _do_first_uses()
    gc.collect()
    gc.freeze()  # a collection would copy the pages that workers share
    signal.signal(signal.SIGCHLD, lambda _number, _frame: _reap())
    connection = socket.socket(fileno=os.dup(0))
    with suppress(ConnectionError):
        connection.send(READY)
        while _answer(connection):
            pass
    _exit(0)


def _answer(connection: socket.socket) -> bool:
    """Answer one request; return False if the agent has ended."""
    body, descriptors, _, _ = socket.recv_fds(connection, MAX_REQUEST, 1)
    if not body:
        return False
    request = _REQUESTS.decode(body)
    if isinstance(request, ExitRequest):
        _reap()
        code = _exit_codes.pop(request.pid, None)
        connection.send(UNKNOWN if code is None else str(code).encode())
    elif os.fork():
        os.close(descriptors[0])
    else:
        _run_worker(request, connection, descriptors[0])
    return True


def _reap() -> None:
    """Keep the exit codes of the workers that have ended: their agent is not their parent."""
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            pid, status = ended
            _exit_codes[pid] = os.waitstatus_to_exitcode(status)
    for pid in list(_exit_codes)[:-_MOST_EXIT_CODES]:
        _exit_codes.pop(pid, None)


def _run_worker(request: ForkRequest, connection: socket.socket, line: int) -> NoReturn:
    """Run the worker in a forked process, which must never return to the loop of its parent."""
    status = 1
    try:
        _detach(request)
        connection.send(str(os.getpid()).encode())
        connection.close()
        os.set_inheritable(line, False)
        if request.log:
            _open_log(request.log)
        status = run(partial(_begin, request, line))
    except Exception:  # noqa: BLE001 - printed, as at the end of a program
        traceback.print_exc()
    finally:
        _exit(status)


def _do_first_uses() -> None:
    """Import the modules, analyse the types and write the SQL that a worker's first call needs."""
    load_own_modules()
    settings = load()

    with open_control(settings) as control:
        for repository in (
            "accounts",
            "events",
            "fleet",
            "flows",
            "requests",
            "upgrades",
            "worker_reports",
        ):
            getattr(control.store, repository)
        control.store.traffic.preload()
        control.store.prepare_decoders()
        spare.warm_up(control)

    for thread in set(threading.enumerate()) - {threading.current_thread()}:
        thread.join()  # it watched the connection

    kind = "embedded" if settings.broker.startswith("embedded:") else "rabbit"
    for name in ("broker.connect", f"broker.{kind}.broker", "services.requested_queues"):
        import_module(f"flowctl.{name}")
    if kind == "rabbit":
        import_module("flowctl.broker.rabbit.consume")
    if not settings.state.startswith("sqlite:"):
        import_module("flowctl.state.backends.shared_postgres")
    import_module("encodings.idna")  # for the names of hosts

    for struct in (Identity, BeginRequest):
        decoding.json_decoder(struct)


def _detach(request: ForkRequest) -> None:
    """Give this process what another program would have."""
    gc.enable()
    os.setsid()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    _redirect(os.open(os.devnull, os.O_RDONLY), 0)
    _show_arguments([*_WORKER, request.token, "spare"])


def _begin(
    request: ForkRequest, line: int, settings: Settings, stack: ExitStack
) -> tuple[Identity, Control | None]:
    """Wait until the agent names the deployment; exit if it never does."""
    if request.executor.python:
        spare_executor.start(request.executor, request.token)
    control = None if request.log else _connect(request, line, settings, stack)
    if not (body := os.read(line, MAX_REQUEST)):
        spare_executor.dismiss()
        stack.close()
        _exit(0)
    os.close(line)
    begin_request = decoding.decode(body, BeginRequest)
    _open_log(begin_request.log)
    logging.disable(logging.NOTSET)
    _show_arguments([*_WORKER, request.token, begin_request.assignment])
    return read_identity(begin_request.assignment), control


def _connect(
    request: ForkRequest, line: int, settings: Settings, stack: ExitStack
) -> Control | None:
    """Open the connections of a spare worker, as long as it has no deployment."""

    def is_waiting() -> bool:
        return not select.select([line], [], [], 0.0)[0]

    logging.disable(logging.WARNING)  # it has no log yet, and the agent reports outages itself
    if not (settings.shared and is_waiting()):
        return None
    name = f"{request.agent}.worker.{os.getpid()}"
    control = stack.enter_context(open_control(settings, name=name, worker_of=request.agent))
    spare.connect(control, is_waiting)
    return control


def _open_log(path: str) -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    _redirect(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), 1, 2)


def _redirect(source: int, *targets: int) -> None:
    for target in targets:
        os.dup2(source, target)
    os.close(source)


def _exit(status: int) -> NoReturn:
    """End without the cleanup of Python, which would copy all pages that this process shares."""
    with suppress(OSError):
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(status)


def _show_arguments(arguments: Sequence[str]) -> None:
    """Replace the arguments that other processes see: agents recognise their workers by them."""
    start, end = procfs.own_argument_space()
    text = b"\0".join(argument.encode() for argument in arguments)
    if len(text) >= end - start:
        raise OSError(f"no room for the arguments of a worker: {len(text)} bytes")
    ctypes.memmove(start, text.ljust(end - start, b"\0"), end - start)


if __name__ == "__main__":
    gc.disable()  # until it forks: there is little garbage
    serve()
