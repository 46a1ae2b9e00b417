"""`flowctl run --local`: runs a recipe in one process, without daemons.

The process runs `agentd.local`, which follows the rules of workers. This module starts it and
collects the recorded results. The process uses the terminal, or its output is captured into the
records of the calls.

One file serves both directions: this module writes the `LocalRunRequest` into it, and the process
replaces that with its `Ending`.
"""

import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import IO

from msgspec.structs import replace

from flowctl.base.system import process_groups
from flowctl.base.system.polling import poll
from flowctl.errors import FlowError, Refused, TimedOut
from flowctl.model.addresses import address_of, socket_name
from flowctl.model.calls.messages import NOT_DUE, Message, Outgoing, Payload, SendOptions
from flowctl.model.calls.tickets import issue
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.local_run import (
    Ending,
    LocalRunRequest,
    RecordedContext,
    SocketInputs,
    read,
    write,
)
from flowctl.model.networks.flow import NetworkSpec
from flowctl.planning.schedule import due_in_zone
from flowctl.services.calls.calls import sendable
from flowctl.services.control import Control
from flowctl.services.local.prompt_marker import RunningTime
from flowctl.services.local.run_recipe import RunResults
lazy from flowctl.services.calls import period_sends
lazy from flowctl.services.local import run_recipe
lazy from flowctl.services.networks import recipe_reading, sockets
lazy from flowctl.services.queues import backlog
lazy from flowctl.services.repairs import repeating

_STDERR = 2
_POLL = 0.1
"""Seconds between two looks at a run that is captured or has a time limit."""
_GRACE = 5.0
"""Seconds after the time limit of a captured run until its process is killed."""
_MOST_PRINTED = 64 << 20
"""Maximum output of a captured run in bytes."""
_SHOWN = 64 << 10
"""Characters of the output that explain why code cannot be loaded."""


@dataclass(frozen=True)
class Capture:
    """How to run a flow whose output is captured."""

    run_id: RunId
    calls: int
    """Maximum number of calls; 0 for any."""
    cancelled: threading.Event
    """Ends the run when it is set."""
    follow: Callable[[], None]
    """Called a few times a second while the run lasts."""


def execute(
    control: Control,
    recipe: recipe_reading.Recipe,
    given: Sequence[SocketInputs],
    *,
    timeout: float = 0.0,
    post_mortem: bool = False,
    capture: Capture | None = None,
    serve: Callable[[Control, LocalRunRequest], Ending] | None = None,
) -> tuple[RunResults, Ending]:
    """Run a recipe in one process; return its results and the final messages of the process.

    A run with `capture` that exceeds a limit or is cancelled returns what is recorded so far. Its
    time limit begins when the code is loaded. `serve` runs the flow in place of a new process.

    Raises:
        Refused: the code of a processor cannot be loaded, or a secret has no value.
        TimedOut: it did not end in time.
    """
    began = control.clock.monotonic()
    run_recipe.apply(control, recipe)

    run_id = capture.run_id if capture else RunId(new_id())
    begin, recorded = _begin(control, recipe.spec, given, run_id, is_trial=capture is not None)
    run_request = LocalRunRequest(
        network=recipe.spec.name, begin=begin, recorded=recorded, post_mortem=post_mortem
    )
    if capture:
        run_request = replace(run_request, capture=True, seconds=timeout, calls=capture.calls)

    if serve:
        ending = serve(control, replace(run_request, seconds=timeout))
    else:
        ending = serve_in_process(control, run_request, timeout, capture)
    if ending.trouble:
        raise Refused(ending.trouble, remedy=ending.remedy)

    seconds = control.clock.monotonic() - began
    return run_recipe.read_results(control, recipe.spec, run_id, seconds, given), ending


def _begin(
    control: Control,
    spec: NetworkSpec,
    given: Sequence[SocketInputs],
    run_id: RunId,
    *,
    is_trial: bool,
) -> tuple[tuple[Outgoing, ...], dict[str, RecordedContext]]:
    """Return the first messages, and by their IDs the contexts of those that are recorded calls.

    A trial may start between a generator and its gather. Its message then gets a ticket as the only
    value of that generator, so that the gather runs.
    """
    feeds = run_recipe.feeds(spec, given) or _fires(spec)
    outgoing = []
    recorded: dict[str, RecordedContext] = {}

    for feed in feeds:
        socket = sockets.find(control, address_of(spec.name, feed.socket))
        around = repeating.collectors_around(control, socket) if is_trial else []
        schedule = socket.spec.schedule
        due = due_in_zone(schedule, control.clock.now()) if schedule else NOT_DUE
        options = SendOptions(run_id=run_id).with_due(due)

        payloads: Sequence[Payload] = feed.payloads
        if socket.spec.has_period:
            payloads = period_sends.with_periods(socket, payloads, control.clock.now())

        for payload in sendable(control, spec.name, payloads):
            message = Message.first(
                CallId(new_id()),
                payload,
                options,
                sent_at=control.clock.now(),
                argument=payload.argument,
            )

            if socket.spec.has_period:
                message = period_sends.with_due(socket, message, control.clock.now())

            tickets = tuple(
                issue(collector, message.id) for collector in around if collector.generator
            )
            message = replace(message, gathers=tickets)

            if feed.recorded:
                message = feed.recorded.applied_to(message)
                recorded[message.id] = feed.recorded
            outgoing.append(Outgoing(queue=socket.queue, message=message))

    return tuple(outgoing), recorded


def _fires(spec: NetworkSpec) -> list[SocketInputs]:
    """Return one call for each schedule: a recipe with only schedules runs once."""
    return [
        SocketInputs(
            socket=socket_name(processor.name, socket.name),
            payloads=(Payload(body=socket.schedule.payload.encode()),),
        )
        for processor in spec.processors
        for socket in processor.sockets
        if socket.schedule is not None and not socket.schedule.after
    ]


def serve_in_process(
    control: Control, run_request: LocalRunRequest, timeout: float, capture: Capture | None
) -> Ending:
    """Carry out a request in a new process, and return how it ended."""
    descriptor, name = tempfile.mkstemp(prefix="local-", dir=control.settings.paths.run)
    file = Path(name)

    try:
        with os.fdopen(descriptor, "wb") as stream:
            stream.write(write(run_request))
        if capture:
            return _run_captured(control, file, timeout, capture)

        status = _wait(control, file, timeout)
        if status == 130:
            raise KeyboardInterrupt
        if status:
            raise FlowError(_early_end(status), remedy="without --local only that call would fail")

        _warn_of_outside_sends(control)
        return read(file.read_bytes(), Ending)
    finally:
        file.unlink()


def _warn_of_outside_sends(control: Control) -> None:
    """Report the calls in the broker of a private instance: a local run has queues in memory."""
    if not control.settings.paths.private_mark.exists():
        return
    depths = backlog.due_depths(control, control.broker.queues())
    if queues := [queue for queue, depth in depths.items() if depth.ready]:
        sys.stderr.write(
            f"warning: programs that tasks started have sent calls to {', '.join(queues)}; "
            "they run only without --local\n"
        )


def _early_end(status: int) -> str:
    how = f"by signal {-status}" if status < 0 else f"with exit code {status}"
    return f"the code of the flow ended the process {how}"


def _run_captured(control: Control, file: Path, timeout: float, capture: Capture) -> Ending:
    """Run the process with its output in a file; return its ending, or why it ended early."""
    variables = {
        "PYTHONUNBUFFERED": "1",
        "PYTHONBREAKPOINT": "0",
    }  # there is no terminal for a debugger

    with tempfile.TemporaryFile(dir=control.settings.paths.run) as printed:
        process = subprocess.Popen(
            _command(file),
            env={**os.environ, **control.settings.environment(), **variables},
            stdin=subprocess.DEVNULL,
            stdout=printed,
            stderr=subprocess.STDOUT,
            **process_groups.SEPARATE,
        )

        try:
            stopped = _watch(control, process, file, printed, timeout, capture)
        finally:
            _interrupt(process)
            process_groups.kill(process)  # with the programs that functions started
            process.wait()

        if stopped or process.returncode:
            is_late = stopped == _late(timeout)
            return Ending(stopped=stopped or _early_end(process.returncode), is_late=is_late)

        ending = read(file.read_bytes(), Ending)
        if ending.trouble:
            printed.seek(0)
            shown = printed.read(_SHOWN).decode(errors="replace").rstrip()
            return replace(ending, trouble=f"{ending.trouble}\n{shown}".rstrip())
        return ending


def _watch(
    control: Control,
    process: subprocess.Popen[bytes],
    file: Path,
    printed: IO[bytes],
    timeout: float,
    capture: Capture,
) -> str:
    """Wait until a process ends, or return why it must be killed.

    It empties its file when the code is loaded: packages may have to be installed before.
    """
    running = RunningTime(control.clock, file)
    deadline = inf
    for _ in poll(_POLL, stop=capture.cancelled):
        if process.poll() is not None:
            return ""
        if timeout and deadline == inf and not file.stat().st_size:
            deadline = running.seconds() + timeout + _GRACE
        capture.follow()
        if running.seconds() > deadline:
            return _late(timeout)
        if os.fstat(printed.fileno()).st_size > _MOST_PRINTED:
            return f"stopped because its functions printed more than {_MOST_PRINTED >> 20} MiB"
    return "cancelled"


def _late(timeout: float) -> str:
    return f"stopped after {timeout:g} s, the time limit"


def _command(file: Path) -> list[str]:
    # With UTF-8 in files and pipes, as on hosts. PyCharm's debugger needs -X as the first option.
    return [sys.executable, "-X", "utf8", "-P", "-m", "agentd.local", str(file)]


def _wait(control: Control, file: Path, timeout: float) -> int:
    """Run the process in the terminal, and return its exit status."""
    # The output of functions must not be mixed with the results if stdout is redirected.
    shown = None if sys.stdout.isatty() else _STDERR
    process = subprocess.Popen(
        _command(file),
        env={**os.environ, **control.settings.environment()},
        stdout=shown,
    )

    running = RunningTime(control.clock, file)
    try:
        with _without_interrupts():
            while not timeout or running.seconds() < timeout:
                with suppress(subprocess.TimeoutExpired):
                    return process.wait(_POLL if timeout else None)
        raise TimedOut(f"the flow did not end within {timeout:g} s")
    finally:
        _interrupt(process)
        process.kill()
        process.wait()


def _interrupt(process: subprocess.Popen[bytes]) -> None:
    """Raise an exception in the function that runs, and give it time to clean up."""
    process_groups.interrupt(process)
    with suppress(subprocess.TimeoutExpired):
        process.wait(_GRACE)


@contextmanager
def _without_interrupts() -> Iterator[None]:
    """Leave Ctrl-C to the debugger or the flow; only the main thread receives it."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)
