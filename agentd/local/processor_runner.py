"""Runs a processor in this process: loads its code and calls its functions."""

import json
import os
import pdb
import signal
import sys
import threading
import types
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from math import ceil, inf
from pathlib import Path
from typing import Any

from msgspec import structs

from agentd.environments import build
from agentd.execution import cluster_variables
from agentd.execution.frames import Frame, Kind
from agentd.execution.identity import Identity
from agentd.execution.variables import executor_variables
from agentd.host import lasting_folders
from agentd.local import original_files
from agentd.local.contained import ContainedCode
from agentd.local.debugger_clock import CallAlarm, debugger_clock
from agentd.local.debugger_quit import prompts
from agentd.local.module_isolation import ModuleSwitcher, ProcessorContext, packages_of
from agentd.local.recorded_contexts import RecordedContexts
from agentd.local.shared_process import SharedPython, SharedSwitcher, installed_for_code
from agentd.machine.inputs import BuiltEnvironment
from agentd.provisioning.interpreters import own_interpreter
from agentd.runtime import failures, main, system, values
from agentd.runtime.console import Console, flush
from agentd.runtime.exception_groups import ungrouped
from agentd.runtime.functions import Python
from agentd.runtime.interrupts import GRACE, CallCancelled, interrupts, timeout_error
from agentd.runtime.programs import Command
from agentd.runtime.wire import AT_ONCE, Wire
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.collected_sends import with_discarded
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.requests import CallRequest, Serving, request_of, serve
from agentd.worker.executors.executor import call_head
from agentd.worker.executors.executor_setup import scratch_of, setup_of, tasks_of, value_folder
from agentd.worker.executors.interruption import Interruption
from agentd.worker.executors.outcomes import from_timeout, handle_frame, take_output
from agentd.worker.executors.value_folder import ValueFolder
from agentd.worker.intake.triage import Triage
from flowctl.base.system import platforms
from flowctl.base.system.files import read_at
from flowctl.base.system.programs import base_python
from flowctl.errors import Refused
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import Assignment
from flowctl.model.local_run import LocalRunRequest
from flowctl.model.networks.flow import Processor, SourceKind, Task
from flowctl.model.states import DeploymentStatus, Desired
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.lasting_folder import FILES_VARIABLE
from flowctl.services.control import Control
from flowctl.services.local.imported_code import is_imported

NAME = "local"
"""The name used for worker and agent in records."""
_INTERRUPTS = frozenset({"KeyboardInterrupt", "BdbQuit"})
"""Exceptions by which the user ends the whole run instead of one call."""


class RecordingWire(Wire):
    """Collects the frames that the executor's code sends."""

    def __init__(self, call: ActiveCall, serve: Callable[[CallRequest], None]) -> None:
        self.frames: list[Frame] = []
        self._item = call
        self._serve = serve

    def request(self, _call_id: str, kind: str, head: Any, *, waits: bool = True) -> Any:
        """Answer a request at once."""
        response: dict[str, object] = {}
        self._serve(request_of(self._item, kind, json.loads(json.dumps(head)), response.update))
        if "error" in response:
            raise RuntimeError(response["error"])
        return response["answer"]

    def send(self, kind: int, head: str, body: bytes = b"") -> None:
        """Store a frame."""
        # Without half surrogates, as from an executor.
        encoded_head = head.encode("utf-8", "replace")
        self.frames.append(Frame(Kind(kind), json.loads(encoded_head), body))


class PassthroughConsole(Console):
    """Leaves the output of functions on stdout and stderr."""

    text = ""
    """What the last call printed, if that is recorded."""

    def __init__(self) -> None:
        """Replace nothing."""

    def begin(self, _call_id: str) -> None:
        """Leave the streams unchanged."""

    def end(self) -> None:
        """Leave the streams unchanged."""


class RecordingConsole(PassthroughConsole):
    """Returns what a call and its programs wrote to stdout and stderr, both one readable file."""

    def __init__(self) -> None:
        """Begin at the end of the file."""
        self._start = 0

    def begin(self, _call_id: str) -> None:
        """Remember where the output of a call begins."""
        flush(sys.stdout, sys.stderr)
        self._start = os.fstat(1).st_size

    def end(self) -> None:
        """Read the output of the call."""
        flush(sys.stdout, sys.stderr)
        size = os.fstat(1).st_size - self._start
        self.text = read_at(1, size, self._start).decode(errors="replace")


@dataclass(slots=True)
class ProcessorRunner:
    """One processor in this process."""

    assignment: Assignment
    triage: Triage
    switcher: ModuleSwitcher | SharedSwitcher
    context: ProcessorContext | None
    source: Python | Command | ContainedCode
    control: Control
    values: ValueFolder
    tasks: tuple[Task, ...] = ()
    ignored: Sequence[str] = ()
    """A sentence for each of its settings that does not apply here."""
    post_mortem: bool = False
    screen: PassthroughConsole = field(default_factory=PassthroughConsole)
    end: float = inf
    """When the run must end, in the seconds of `debugger_clock`."""
    collects_all: bool = False
    """Whether also the sends of `on_commit` wait for the outcome, where a comparison reads them."""
    recorded: RecordedContexts = field(default_factory=RecordedContexts)
    publish: Callable[[list[Outgoing]], None] = field(init=False)
    """Queues what a running call has sent."""

    def run(self, call: ActiveCall) -> CallEnd:
        """Run an admitted call and return its outcome.

        Raises:
            KeyboardInterrupt: the user ended the run.
        """
        self.switcher.show(self.context)
        if isinstance(self.source, ContainedCode):
            self.source.serve = self._serve
            return self.source.run(call, self._time_left(call))
        call.start(self.control.clock.monotonic(), self.control.clock.now())
        outcome = self._execute(call)
        call.move(CallState.ENDED)
        return outcome

    def _serve(self, request: CallRequest) -> None:
        if self.collects_all and request.kind == AT_ONCE:
            request.answer({"error": "a comparison sends nothing"})
            return
        if self.recorded.answer(request):
            return
        self.values.store(request.value_ids())
        serve(Serving(self.control, self.publish, self.assignment), [request])

    def _execute(self, call: ActiveCall) -> CallEnd:
        if isinstance(self.source, Python):
            self.source.reset()  # another processor may have run in between

        sends = self.source.sends if isinstance(self.source, Python) else sending.Refusing()
        wire = RecordingWire(call, self._serve)
        limit = self._time_left(call)
        source: Any = self.source
        if self.post_mortem:
            source = DebuggedSource(source)
        head = self.recorded.in_head(call_head(call))

        interrupts.error = None
        with _installed(sends, self.switcher), _interrupt_after(limit, wire):
            main.answer(wire, self.screen, source, head, call.input.body)
        if isinstance(interrupts.error, CallCancelled):
            raise KeyboardInterrupt

        if self.screen.text:
            take_output(call, "stdout", self.screen.text)
        if interrupts.error is not None:
            return self._timeout_outcome(call, wire.frames, limit)

        outcomes = [
            outcome
            for frame in wire.frames
            if (outcome := handle_frame(call, frame, self.control.clock))
        ]
        outcome = outcomes[-1]
        kind = outcome.failure.type if outcome.failure else ""
        if kind in _INTERRUPTS and not isinstance(self.screen, RecordingConsole):
            raise KeyboardInterrupt
        return outcome

    def stop(self) -> None:
        """End its program, container or background tasks in order."""
        self.switcher.show(self.context)
        with _installed(sending.Refusing(), self.switcher):
            self.source.stop()

    def _time_left(self, call: ActiveCall) -> float:
        """Return how many seconds a call may take; 0 for any."""
        limit = call.time_limit(self.assignment.processor.spec.timeout) or inf
        if self.end < inf:  # rounded up, so that the run has reached its limit, too
            left = ceil(10 * (self.end - debugger_clock.monotonic())) / 10
            limit = min(limit, max(0.1, left))
        return 0.0 if limit == inf else limit

    def _timeout_outcome(self, call: ActiveCall, frames: list[Frame], limit: float) -> CallEnd:
        """Return the outcome of a call that timed out, with the place where it was interrupted."""
        interruption = Interruption(partial(from_timeout, call, limit, self.control.clock), inf)
        for frame in frames:
            if frame.kind is Kind.INTERRUPTED:
                interruption.traceback = frame.head["traceback"]
            elif frame.kind in (Kind.DONE, Kind.FAILED):
                call.collected = with_discarded(call.collected, frame)
            elif frame.kind in (Kind.EMIT, Kind.YIELD, Kind.COLLECTED):
                handle_frame(call, frame, self.control.clock)
        return interruption.outcome()


class DebuggedSource:
    """Opens the debugger at the point where a call fails."""

    def __init__(self, source: Python | Command) -> None:
        self._source = source

    @property
    def is_spent(self) -> bool:
        """That of its source."""
        return self._source.is_spent

    def run(self, wire: Wire, call: dict[str, Any], body: bytes) -> values.Outcome:
        """Run a call as its source does."""
        try:
            return self._source.run(wire, call, body)
        except Exception as error:
            if prompts.has_quit:  # at a breakpoint, which has raised this
                raise
            sys.stderr.write(f"{call['task']}: {failures.explain(error)}\n")
            pdb.post_mortem(ungrouped(error)[0].__traceback__ or error.__traceback__)
            raise


def load_runners(
    control: Control, run_request: LocalRunRequest, shared: SharedSwitcher | None = None
) -> Iterator[ProcessorRunner]:
    """Yield a runner for each processor of the network, with its code loaded.

    `shared` is for a test.

    Raises:
        BuildFailed: code or packages of a processor cannot be fetched.
        Refused: the code of a processor cannot be loaded.
    """
    switcher = shared or ModuleSwitcher()
    store = control.store
    processors = store.flows.processors(run_request.network)
    deployments = [_deployment(control, processor) for processor in processors]
    assignments = store.fleet.assignments_of(deployments)
    # Before any code is loaded: afterwards the variables that installers need are gone.
    built = [_build(control, assignment, is_shared=bool(shared)) for assignment in assignments]
    for assignment, environment in zip(assignments, built, strict=True):
        yield _runner(control, run_request, switcher, assignment, environment)


def load_apart(
    control: Control, network: str, name: str, variables: Mapping[str, str], load_limit: float
) -> ProcessorRunner:
    """Return a runner whose code has an executor, with further variables.

    For errors, see `load_runners`.
    """
    platforms.require_linux("a comparison runs", remedy="run it on a host, or in CI")

    (processor,) = (
        candidate for candidate in control.store.flows.processors(network) if candidate.name == name
    )
    spec = structs.replace(processor.spec, env={**processor.spec.env, **variables})
    (assignment,) = control.store.fleet.assignments_of([_deployment(control, processor)])
    environment = _build(control, assignment, is_shared=False)
    assignment = structs.replace(assignment, processor=structs.replace(processor, spec=spec))
    identity = _identity(control, assignment, environment)
    code = ContainedCode(assignment, identity, control.clock, load_limit)
    return ProcessorRunner(
        assignment=assignment,
        triage=_triage(control, assignment, identity),
        switcher=ModuleSwitcher(),
        context=None,
        source=code,
        control=control,
        values=value_folder(control, assignment, identity),
        tasks=code.tasks,
        collects_all=True,
    )


def _triage(control: Control, assignment: Assignment, identity: Identity) -> Triage:
    triage = Triage(identity, control.clock)
    triage.assign(assignment)
    return triage


def _build(control: Control, assignment: Assignment, *, is_shared: bool) -> BuiltEnvironment:
    """Build an environment, unless that of the test has all that the processor needs."""
    spec = assignment.processor.spec
    if spec.container.image or spec.source.kind is SourceKind.COMMAND:
        platforms.require_linux(
            f"processor {spec.name} has a container or a command; local runs start these",
            remedy="apply it to a cluster",
        )

    has_needs = spec.source.has_checkout or spec.requirements or spec.python or spec.container.image
    if has_needs or not is_shared:
        return build(assignment, settings=control.settings, clock=control.clock)
    paths = (spec.source.path,) if spec.source.kind is SourceKind.PATH else ()
    files = lasting_folders.prepare(control, assignment.processor.network)
    return BuiltEnvironment(python=own_interpreter().path, paths=paths, files=files)


def _deployment(control: Control, processor: Processor) -> Deployment:
    now = control.clock.now()
    return Deployment(
        id=processor.id,
        name=f"{processor.name}.{NAME}",
        receipt="",
        created_at=now,
        updated_at=now,
        network=processor.network,
        processor=processor.name,
        agent=NAME,
        concurrency=1,
        requested_status=Desired.RUNNING,
        status=DeploymentStatus.RUNNING,
    )


def _runner(
    control: Control,
    run_request: LocalRunRequest,
    switcher: ModuleSwitcher | SharedSwitcher,
    assignment: Assignment,
    environment: BuiltEnvironment,
) -> ProcessorRunner:
    identity = _identity(control, assignment, environment)
    spec = assignment.processor.spec
    scratch_of(identity).mkdir(exist_ok=True)

    context = None if _needs_process(identity) else _context(assignment, identity)
    is_shared = isinstance(switcher, SharedSwitcher)
    if context and is_shared:
        # The modules of the previous processor would pass for those of the test.
        switcher.show(None)
        private = (*context.sources, str(scratch_of(identity)))
        context.sources = () if is_imported(spec.source) else private

    if context and identity.paths:
        original_files.follow(spec.source, identity.paths[0])

    switcher.show(context)
    python = partial(SharedPython, context=context) if is_shared else Python
    with _installed(sending.Refusing(), switcher):
        source, tasks = _load(assignment, identity, control, python)

    ignored = _ignored_settings(assignment, has_executor=isinstance(source, ContainedCode))
    if not is_shared:  # a test gets warnings
        sys.stderr.writelines(f"{sentence}\n" for sentence in ignored)

    return ProcessorRunner(
        assignment=assignment,
        triage=_triage(control, assignment, identity),
        switcher=switcher,
        context=context,
        source=source,
        control=control,
        values=value_folder(control, assignment, identity),
        tasks=tasks,
        ignored=ignored,
        post_mortem=run_request.post_mortem,
        screen=RecordingConsole() if run_request.capture else PassthroughConsole(),
    )


def _installed(
    dispatcher: sending.Dispatcher, switcher: ModuleSwitcher | SharedSwitcher
) -> AbstractContextManager[None]:
    is_shared = isinstance(switcher, SharedSwitcher)
    return installed_for_code(dispatcher) if is_shared else sending.installed(dispatcher)


def _needs_process(identity: Identity) -> bool:
    """Return whether code cannot run in this process: it has a container or another Python."""
    own_python = Path(own_interpreter().path).resolve()
    return bool(identity.image) or base_python(Path(identity.python)) != own_python


def _context(assignment: Assignment, identity: Identity) -> ProcessorContext:
    """Return the context of code that runs in this process."""
    setup = setup_of(assignment, identity)
    files = {FILES_VARIABLE: identity.files} if identity.files else {}
    declared = executor_variables(assignment, identity.secret_keys).values
    spec = assignment.processor.spec
    cluster = cluster_variables.for_processor(spec, identity.cluster_variables, declared)
    return ProcessorContext(
        sources=identity.paths,
        packages=packages_of(identity.python, [own_interpreter().path, sys.executable]),
        environment=files | declared | cluster,
        folder=setup["cwd"] or str(scratch_of(identity)),
        program=setup["module"] or "processor",
    )


def _identity(control: Control, assignment: Assignment, environment: BuiltEnvironment) -> Identity:
    processor = assignment.processor
    return Identity(
        worker=NAME,
        deployment=assignment.deployment.name,
        network=processor.network,
        agent=NAME,
        python=environment.python,
        paths=environment.paths,
        status=str(control.settings.paths.run / f"{processor.name}.status"),
        commit=environment.commit,
        engine=environment.engine,
        image=environment.image,
        packages=environment.packages,
        preload=environment.preload,
        files=environment.files,
        secret_keys=str(control.settings.secret_keys),
        cache=str(control.settings.paths.cache),
        cluster_variables=cluster_variables.offered_to(processor.spec, control.settings),
    )


def _load(
    assignment: Assignment,
    identity: Identity,
    control: Control,
    python: Callable[[dict[str, Any]], Python],
) -> tuple[Python | Command | ContainedCode, tuple[Task, ...]]:
    if _needs_process(identity):
        platforms.require_linux(
            f"processor {assignment.processor.name} needs another Python; local runs start one",
            remedy="install flowctl for the Python of the project",
        )
        contained = ContainedCode(assignment, identity, control.clock)
        return contained, contained.tasks

    setup = setup_of(assignment, identity)
    is_command = assignment.processor.spec.source.kind is SourceKind.COMMAND
    try:
        source = Command(setup) if is_command else python(setup)
        described = source.describe(setup["tasks"])
    except (Exception, SystemExit) as error:
        sys.stderr.write(failures.failure_of(error)["traceback"])
        failure = failures.failure_of(error)
        raise Refused(
            f"processor {assignment.processor.name} is in error: {failure['type']}: "
            f"{failure['message']}",
            remedy="its code cannot be loaded; see the output above",
        ) from error

    return source, tasks_of({"tasks": described}, assignment)


def _interrupt(wire: Wire, alarm: CallAlarm, number: int, frame: types.FrameType | None) -> None:
    """Handle SIGTERM, and the alarm of a timeout for which time in a debugger does not count."""
    if number == signal.SIGTERM:
        interrupts.interrupt(CallCancelled(), frame, wire)
    elif not alarm.is_due():
        return
    elif interrupts.error is None:
        interrupts.interrupt(timeout_error(), frame, wire)
    elif interrupts.is_armed:
        raise SystemExit  # the grace period is over, but there is no process to kill


@contextmanager
def _interrupt_after(seconds: float, wire: Wire) -> Iterator[None]:
    """Interrupt a call at SIGTERM, or after `seconds` (0: never).

    Only the main thread has signals.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    handler = partial(_interrupt, wire, CallAlarm(seconds))
    before = signal.signal(signal.SIGTERM, handler)
    try:
        with system.alarm(seconds, GRACE, handler) if seconds else nullcontext():
            yield
    finally:
        signal.signal(signal.SIGTERM, before)


def _ignored_settings(assignment: Assignment, *, has_executor: bool) -> list[str]:
    """Return a sentence for each setting that a local run does not apply.

    Code with its own executor has its limit of memory.
    """
    spec = assignment.processor.spec
    sentences = []
    if spec.memory and not has_executor:
        sentences.append(f"the `memory` of processor {spec.name} is not enforced in local runs")
    return sentences
