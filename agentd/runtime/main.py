"""The main loop of an executor: set up, run calls, exit."""

from __future__ import annotations

import faulthandler
import os
import signal
import site
import socket
import sys
import time
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Any

from . import monitoring, origins
from .authoring import provide_flowctl
from .call_usage import meter
from .child_processes import prepare_processes
from .console import Console
from .django_data import follow_settings, note_copy
from .failed_frames import release_locals
from .failures import failure_of
from .fork_server import fork_server
from .functions import Python
from .interrupts import interrupts
from .lifetime import lifetime
from .log_records import show_log_records
from .orderly_exit import (
    THREAD_SECONDS,
    exit_without_teardown,
    flush_files_at_exit,
    limit_wait_for_threads,
)
from .outcome_frames import send_outcome
from .process import TOKEN_VARIABLE, activate_environment, die_with, lift, limit_resources, prepend
from .shared_import import run_beat_in_fork
from .temporary_files import temporary_files
from .values import Outcome, encode
from .wire import BROKEN, COMMAND, CREDIT, READY, ROUTE, SETUP, SHORT_CALL, STOP, Wire

if TYPE_CHECKING:
    from .programs import Command

_OUTPUT_CAP = 1 << 20


def open_source(setup: dict[str, Any]) -> Python | Command:
    """Load the code that SETUP describes."""
    limit_resources()
    if setup.get("cwd"):
        os.chdir(setup["cwd"])
    activate_environment()
    _set_variables(setup)
    if setup.get("works_in_files") and setup.get("files"):
        with suppress(OSError):  # a task that writes there gets the error
            os.chdir(os.environ["FLOWCTL_FILES"])  # the folder of the worker is deleted with it
    provide_flowctl()
    follow_settings()
    if setup["kind"] == "command":
        from .programs import Command  # its imports take time

        return Command(setup)
    # Python has resolved relative folders at its start, in another directory than that of the code.
    named = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    relative = [os.path.abspath(folder) for folder in named if not os.path.isabs(folder)]
    sys.path[:0] = [*(setup.get("paths") or []), *relative]
    if setup.get("packages"):
        site.addsitedir(setup["packages"])  # for its .pth files
    sys.argv[:] = [setup.get("module") or "processor"]
    from flowctl.portable.tasks import (
        sending,  # first: it adds `App` to an installed flowctl that is older
    )

    show_log_records()
    prepare_processes()
    sending.install(sending.Refusing())
    source = Python(setup)
    sending.install(source.sends)
    return source


def _set_variables(setup: dict[str, Any]) -> None:
    """Set variables that show tasks and their programs the code, packages, network and folder."""
    if place := setup.get("place"):
        os.environ["FLOWCTL_PARENT_NETWORK"] = place["network"]
    if copy := setup.get("copy"):
        note_copy(**copy)
    paths = os.pathsep.join(setup.get("paths") or [])
    if setup.get("packages"):  # in a container
        prepend("PATH", f"{setup['packages']}/bin")
        prepend("PYTHONPATH", paths)
    elif paths:  # see `__child__` in executor.py
        os.environ["FLOWCTL_IMPORT_PATH"] = paths
        os.environ["FLOWCTL_EXECUTOR_PROGRAM"] = os.path.join(
            os.path.dirname(__file__), "executor.py"
        )
    if setup.get("files"):
        folder = os.environ.setdefault("FLOWCTL_FILES", setup["files"])
        with suppress(OSError):  # a task that writes there gets the error
            os.makedirs(folder, mode=0o700, exist_ok=True)


def answer(
    wire: Wire, console: Console, source: Python | Command, call: dict[str, Any], body: bytes
) -> None:
    """Run one call and send its outcome."""
    if meter.is_on:
        meter.begin(call["context"]["socket"])
    console.begin(call["id"])
    outcome: Outcome | dict[str, Any]
    started = time.perf_counter()
    temporary_files.begin_call(started)

    try:
        try:
            interrupts.is_armed = True
            if interrupts.error is not None:  # the signal was faster than the call
                raise interrupts.error
            outcome = source.run(wire, call, body)
        finally:
            interrupts.is_armed = False
    except BaseException as error:
        outcome = failure_of(error)
        if not getattr(source, "keeps_locals", False):
            release_locals(error)

    duration = time.perf_counter() - started
    if meter.is_on:
        meter.end(started, duration)
    console.end()
    if interrupts.error is None:
        temporary_files.end_call()

    if source.is_spent and isinstance(outcome, dict):
        outcome["exits"] = True
    send_outcome(wire, call, outcome, duration)


def serve(wire: Wire) -> int:
    """Set up, then run calls until the worker stops it; return the exit status."""
    frame = wire.receive()
    if frame is None or frame[0] != SETUP:
        return 0
    if sandbox := frame[1].pop("sandbox", None):
        _enter_sandbox(**sandbox)
    if run_beat_in_fork(frame[1], wire):
        return 1  # its status is unknown, and matters only after a crash
    console = _prepare_process(frame[1], wire)
    try:
        source = open_source(frame[1])
        tasks = source.describe(frame[1].get("tasks") or ())
    except BaseException as error:
        fork_server.end_offer()
        monitoring.report(error)
        monitoring.flush()
        console.capture.finish()
        wire.send(BROKEN, encode(failure_of(error)))
        return 3
    if parent := frame[1].get("temporary"):
        temporary_files.install(parent, os.environ[TOKEN_VARIABLE])
    console.capture.finish()
    wire.send(READY, encode(_ready_head(source, tasks)))
    origins.follow_threads()
    reports_usage = frame[1].get("reports_usage", False)
    if frame[1].get("calls", 1) > 1 and isinstance(source, Python):
        from .many_calls import ManyCalls  # asyncio takes time to load

        ManyCalls(wire, console, source, frame[1]["calls"]).serve(reports_usage)
    else:
        with meter.measuring(wire) if reports_usage else nullcontext():
            _run_calls(wire, console, source)
    _prepare_exit(wire, source)
    return 0


def _enter_sandbox(ids: list[int], rules: list[tuple[str, int]], variables: dict[str, str]) -> None:
    """In a spare executor: give up the rights of the agent, before any code of an app is loaded."""
    from .confinement import confine

    parent = os.getppid()
    confine(ids, rules)
    os.environ.update(variables)
    die_with(parent)  # a change of the user cancels it


def _prepare_exit(wire: Wire, source: Python | Command) -> None:
    wire.keep_open()
    source.stop()
    if interrupts.error is None:
        temporary_files.end_call()  # the files of the stop hooks stay
    # Threads of an interrupted call are part of it.
    limit_wait_for_threads(0.0 if interrupts.error else THREAD_SECONDS)


def _prepare_process(setup: dict[str, Any], wire: Wire) -> Console:
    """Install all that must precede the import of the user's code."""
    console = Console(wire, int(setup.get("output_cap") or _OUTPUT_CAP))
    console.install()
    interrupts.install(wire)
    flush_files_at_exit()
    lifetime.limit(**setup.get("replace_after", {}))

    if setup.get("calls", 1) > 1:
        from .call_programs import follow_programs  # its imports take time

        follow_programs()

    fork_server.prepare(setup, wire, console)
    return console


def _ready_head(source: Python | Command, tasks: list[dict[str, Any]]) -> dict[str, Any]:
    version = ".".join(map(str, sys.version_info[:3]))
    head = {"pid": os.getpid(), "python": version, "tasks": tasks}
    if isinstance(source, Python) and (commands := source.commands()):
        head["commands"] = commands
    return {**head, **fork_server.report}


def _run_calls(wire: Wire, console: Console, source: Python | Command) -> None:
    """Run calls until the executor is to exit."""
    route: dict[str, Any] = {}
    while (frame := _next_frame(wire, source)) is not None and frame[0] != STOP:
        kind, head, body = frame
        if kind == ROUTE:
            route = head
        elif kind == COMMAND and isinstance(source, Python):
            source.run_command(wire, head)
        elif kind != CREDIT and wire.may_begin():  # a credit is for a stream that has ended
            call = {**route, "id": head[0], "short": head} if kind == SHORT_CALL else head
            answer(wire, console, source, call, body)
            if source.is_spent or "is_last" in call.get("report", ()):
                break
    if frame is None:
        source.stop()
        os._exit(0)  # the worker is gone: threads of user code must not keep this process alive


def _next_frame(wire: Wire, source: Python | Command) -> tuple[int, Any, bytes] | None:
    """Wait for a frame; the event loop of async functions runs meanwhile, if there is one."""
    if isinstance(source, Python):
        source.run_until_frame(wire)
    return wire.receive()


def main() -> int:
    """Run with the arguments that the worker gave."""
    die_with(int(sys.argv[2]))
    # A signal to the whole service must not cut off the call that the worker waits for. It is not
    # ignored but handled, so that the programs which the user's code starts do not inherit it.
    signal.signal(signal.SIGTERM, lambda number, frame: None)
    faulthandler.enable(file=2)
    permits = lift(int(sys.argv[3])) if len(sys.argv) > 3 else -1
    status = serve(Wire(socket.socket(fileno=lift(int(sys.argv[1]))), permits))
    if fork_server.is_forked:
        exit_without_teardown(status)
    return status
