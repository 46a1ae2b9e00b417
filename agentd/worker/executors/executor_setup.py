"""The setup that an executor receives at its start, and the tasks that it reports.

`assignment` is what the database prescribes, and `identity` what the agent has built for this
worker. The two differ while a new version is being built. A processor's `generation` increases with
each change that needs new executors. `agentd/runtime/main.py` reads the setup.
"""

import hashlib
import logging
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import asdict, replace

from agentd.containers.setup import (
    FILES,
    SCRATCH,
    VALUES,
    check_environment,
    launcher,
    python_command,
)
from agentd.execution import cluster_variables
from agentd.execution.frames import Kind
from agentd.execution.identity import Identity, read_identity
from agentd.execution.launch import spawn
from agentd.execution.own_secrets import secrets_in_files
from agentd.execution.temporary_folders import TemporaryPlace, register_place
from agentd.execution.variables import executor_variables
from agentd.host import watched_files
from agentd.host.gpu_assignments import assign
from agentd.provisioning.allowed_sources import check_assignment
from agentd.runtime.wire import FORK_ALWAYS, FORK_IF_EXPECTED, FORK_MEASURE
from agentd.worker.applications.registry import application_of
from agentd.worker.call.builtin_processors import overrides
from agentd.worker.call.masking import Mask
from agentd.worker.executors import spare_executor
from agentd.worker.executors.executor import Executor, ExecutorCallbacks
from agentd.worker.executors.many_calls import ConcurrentExecutor
from agentd.worker.executors.process import ExecutorProcess, Launch, ProcessOptions
from agentd.worker.executors.serial import SerialExecutor
from agentd.worker.executors.value_folder import ValueFolder
from flowctl.base.clock import Clock
from flowctl.base.system import procfs
from flowctl.errors import Misconfigured
from flowctl.model.calls.values import MAX_RESULT
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Argument, ProcessorSpec, Source, SourceKind, Task
from flowctl.model.networks.library import is_built_in
from flowctl.model.networks.nodes import ProcessorType
from flowctl.services.control import Control

OUTPUT_CAP = 1024 * 1024
"""Maximum bytes of printed output that an executor sends for one call."""
_VALUES = ".values/shared"
_ended: set[int] = set()
"""The predecessors of this worker that have ended; later processes may get their pids."""


def setup_of(assignment: Assignment, identity: Identity) -> dict[str, Any]:
    """Return the head of the SETUP frame."""
    spec = assignment.processor.spec
    source = spec.source
    # Objects of data processors are not functions: the overrides contain functions that emit them.
    sockets = () if spec.type is ProcessorType.DATA else assignment.stable_sockets
    tasks = sorted({name for socket in sockets for name in socket.spec.functions()})

    return {
        "kind": str(source.kind),
        "module": source.module,
        **application_of(source).setup(source, [socket.spec for socket in sockets], tasks),
        "code": source.code,
        "command": list(source.command),
        "python": python_command(spec, identity),
        "cwd": _code_folder(assignment, identity),
        "scratch": str(scratch_of(identity)),
        "values": str(scratch_of(identity) / _VALUES),
        "paths": [*identity.paths, *filter(None, [identity.packages])],
        "packages": identity.packages,
        "tasks": tasks,
        "typed": spec.typed,
        "built_in": is_built_in(spec.library),
        "calls": spec.calls_per_executor,
        "fork": "" if identity.imports_only else _fork_mode(spec),
        "imports_only": identity.imports_only,
        "replace_after": asdict(spec.replace_after),
        "batches": sorted({socket.spec.task for socket in sockets if socket.spec.batch}),
        "webhooks": sorted({socket.spec.task for socket in sockets if socket.spec.webhook}),
        "place": _location_names(spec, identity),
        "created_at": assignment.processor.created_at.isoformat(),
        "key_scopes": assignment.names.key_scopes,
        "overrides": _overrides(assignment),
        "memory_in_use": spec.memory,
        "reports_usage": True,
        "output_cap": OUTPUT_CAP,
        "frame_cap": MAX_RESULT,
    }


def _location_names(spec: ProcessorSpec, identity: Identity) -> dict[str, str]:
    return {
        "network": identity.network,
        "processor": spec.name,
        "worker": identity.worker,
        # Where a network is used as a processor, its code runs in copies with longer names.
        "home": spec.original.network if spec.original else identity.network,
        "prefix": f"{spec.original.user}-" if spec.original else "",
    }


def _overrides(assignment: Assignment) -> dict[str, str]:
    """Return the code that replaces functions of the source, by task."""
    sockets = assignment.stable_sockets
    edited = {
        socket.task.name: socket.task.code
        for socket in sockets
        if socket.task is not None and socket.task.code
    }
    return edited | overrides(assignment.processor.spec, sockets)


def _fork_mode(spec: ProcessorSpec) -> str:
    if spec.fork_executors is False or spec.fork_conflict:
        return ""
    if spec.fork_executors:
        return FORK_ALWAYS
    return FORK_IF_EXPECTED if application_of(spec.source).expects_forks else FORK_MEASURE


def needs_new_executors(before: Assignment, after: Assignment, identity: Identity) -> bool:
    """Return whether a change needs new executors in the same environment.

    If the environment changes, they are replaced when the agent has built the new one.
    """
    if identity.sandbox and before.value_folders != after.value_folders:
        return True

    old = before.processor
    new = after.processor
    is_new_upload = old.spec.source.snapshot != new.spec.source.snapshot
    if is_new_upload or old.spec.container != new.spec.container:
        return False
    is_new_generation = old.generation != new.generation
    if is_new_generation and _build_inputs(old.spec) == _build_inputs(new.spec):
        return True
    if is_new_generation and before.canary:
        return False  # a promotion: the canary serves until the agent has built it for this side
    if not is_new_generation and old.spec.env != new.spec.env:
        return True  # GPUs are hidden from now on, or no longer: see `hidden_gpus`
    # The names in running code keep the scopes of their keys.
    return setup_of(replace(before, names=after.names), identity) != setup_of(after, identity)


def with_built_code(running: Assignment | None, desired: Assignment) -> Assignment:
    """Return the assignment for the executors while the desired environment is not built yet.

    After a change of a git source, the executors keep the running checkout and its functions,
    because the build of the new checkout may never succeed.
    """
    if running is None or running.canary or desired.canary:
        return desired
    old = running.processor
    new = desired.processor
    is_git = SourceKind.GIT in (old.spec.source.kind, new.spec.source.kind)
    if not is_git or old.generation == new.generation:
        return desired
    if _build_inputs(old.spec) == _build_inputs(new.spec):
        return desired
    return replace(desired, processor=old, sockets=running.sockets)


def built_identity(present: Identity, generation: int) -> Identity | None:
    """Return the identity with a generation's environment; None until the agent has built it."""
    try:
        new = read_identity(str(Path(present.status).with_suffix(".json")))
    except Misconfigured as error:
        logging.getLogger(__name__).warning("%s", error)
        return None
    return new if new.built_generation == generation else None


def _build_inputs(spec: ProcessorSpec) -> tuple[object, ...]:
    """Return the values that determine the environment of a processor."""
    source = spec.source
    code = source.kind, source.url, source.ref, source.commit
    packages = spec.requirements, source.dependencies, source.extras, source.groups
    return *code, *packages, spec.container, spec.python


def scratch_of(identity: Identity) -> Path:
    """Return the folder for files written by executors; it is removed with the worker."""
    return Path(identity.status).with_suffix(".scratch")


def make_executor(
    assignment: Assignment,
    identity: Identity,
    callbacks: ExecutorCallbacks,
    clock: Clock,
    number: int,
) -> Executor | None:
    """Start an executor of the kind that the processor needs; None as for `start_process`."""
    process = start_process(assignment, identity, number, clock.monotonic())
    capacity = assignment.processor.spec.calls_per_executor
    if process and capacity > 1:
        return ConcurrentExecutor(process, callbacks, clock, capacity)
    return SerialExecutor(process, callbacks, clock) if process else None


def without_forks(assignment: Assignment) -> Assignment:
    """Return an assignment whose executors each import the code."""
    spec = replace(assignment.processor.spec, fork_executors=False)
    return replace(assignment, processor=replace(assignment.processor, spec=spec))


def start_process(
    assignment: Assignment, identity: Identity, number: int, now: float
) -> ExecutorProcess | None:
    """Start the process of an executor and send its setup; None while it must wait.

    It waits for free GPUs, and for the end of the `predecessors` of its worker.

    Raises:
        OSError: it cannot be started.
        FlowError: this host does not allow the source of the code, or one of its volumes; a
            secret has no value, or cannot be decrypted here.
    """
    # Its agent checks this as well, but a changed source may need no other environment.
    spec = assignment.processor.spec
    check_environment(spec, identity)
    variables = executor_variables(assignment, identity.secret_keys)
    check_assignment(assignment, identity.allowed_sources, variables.values)
    if not _prepare_sandbox(identity):
        return None
    sandbox = identity.sandbox and identity.sandbox.kept_from(assignment.value_folders)

    gpus = assign(Path(identity.status).parent, spec.resources.gpu, identity.token)
    if gpus is None:
        return None

    env = variables.values | gpus.variables(is_contained=bool(spec.container.image))
    env |= cluster_variables.for_processor(
        spec, identity.cluster_variables, env
    ) | cluster_variables.of_environment(identity.network, assignment.environment)
    options = ProcessOptions(identity.python, env, sandbox, spec.container.image, spec.memory)

    try:
        launch, scratch = _launcher(options, spec, identity)
        spare, of_spare = spare_executor.take(options)
        process = spare or ExecutorProcess(number, launch, now, options.memory)
    except BaseException:
        gpus.release()
        raise

    process.number = number
    process.since = now
    process.gpus = gpus
    process.mask = mask_of(assignment, identity, variables.secrets)

    place = process.temporary = _temporary_place(spec, identity, options)
    own = {
        "scratch": scratch,
        "is_executor": True,
        "works_in_files": not _code_folder(assignment, identity),
        "copy": _copy_of(spec.source),
        "temporary": place.parent if place else "",
    }
    setup = setup_of(assignment, identity) | own | _shared_paths(spec, identity, options) | of_spare
    # A spare one was started before its folder existed.
    setup["cwd"] = setup["cwd"] or (scratch if spare else "")

    process.may_become_server = setup["fork"] in (FORK_ALWAYS, FORK_IF_EXPECTED)
    process.family = identity.token
    process.send(Kind.SETUP, setup)
    return process


def _prepare_sandbox(identity: Identity) -> bool:
    """Give the app its folders; return False while workers with its former user need them."""
    if identity.sandbox is None:
        return True

    _ended.update(pid for pid in identity.predecessors if not procfs.stat(pid))
    if not _ended.issuperset(identity.predecessors):
        return False

    identity.sandbox.prepare(identity.token)
    identity.sandbox.take_over()
    return True


def _temporary_place(
    spec: ProcessorSpec, identity: Identity, options: ProcessOptions
) -> TemporaryPlace | None:
    """Return where an executor records the temporary files of its call; None if it does not."""
    # The calls of a shared executor overlap, and the /tmp of a container ends with it.
    if spec.calls_per_executor > 1 or options.image:
        return None
    return register_place(scratch_of(identity), options.env, options.sandbox)


def _shared_import_path(spec: ProcessorSpec, identity: Identity, options: ProcessOptions) -> str:
    """Return the path at which executors with the same import meet; empty if none may share it."""
    may_share = application_of(spec.source).shares_import
    if not may_share or spec.fork_conflict or options.memory:
        return ""
    files = watched_files.read(watched_files.source_of(spec))
    code = spec.source, files and files.digest, identity.paths, identity.packages
    queues = identity.network, _location_names(spec, identity)["prefix"]
    stores = options.sandbox.stores if options.sandbox else ()
    inputs = queues, code, stores, options.python, sorted(options.env.items())
    digest = hashlib.blake2b(repr(inputs).encode(), digest_size=16).hexdigest()
    folder = (
        Path(options.sandbox.folder, "imports") if options.sandbox else Path(identity.status).parent
    )
    return str(folder / f"import-{digest}")


def _copy_of(source: Source) -> dict[str, str] | None:
    """Return the folder of the code in a copy, and the folder that was uploaded; None in place."""
    is_copy = source.kind in (SourceKind.GIT, SourceKind.PROJECT)
    return {"inner": source.path, "original": source.project} if is_copy else None


def _shared_paths(
    spec: ProcessorSpec, identity: Identity, options: ProcessOptions
) -> dict[str, str]:
    """Return the paths for large values, lasting files and the import, as an executor sees them."""
    is_contained = bool(spec.container.image)
    folders = {"values": VALUES if is_contained else str(_make_value_folder(spec, identity))}
    if identity.files:
        folders["files"] = FILES if is_contained else identity.files
    return folders | {"shared_import": _shared_import_path(spec, identity, options)}


def mask_of(assignment: Assignment, identity: Identity, secrets: Sequence[str]) -> Mask:
    """Return the mask for these secrets of a processor, and for those in the files of its code."""
    source = assignment.processor.spec.source
    folder = _code_folder(assignment, identity)
    find = partial(secrets_in_files, folder, source)

    # Through a link to another app's file, a task could see which of its guesses are masked.
    sandbox = identity.sandbox and identity.sandbox.kept_from(assignment.value_folders)
    found = sandbox.run_in_thread(find) if folder and sandbox else find()
    return Mask([*secrets, *found])


def _launcher(
    options: ProcessOptions, spec: ProcessorSpec, identity: Identity
) -> tuple[Launch, str]:
    """Return a function that starts an executor, and the folder that it may write to."""
    env = dict(options.env)
    sandbox = options.sandbox
    scratch = scratch_of(identity)
    scratch.mkdir(exist_ok=True)
    if options.image:
        return launcher(spec, identity, scratch, _make_value_folder(spec, identity), env), SCRATCH

    if sandbox:
        scratch = sandbox.scratch(identity.token)
    launch = partial(
        spawn, options.python, env=env, cwd=scratch, family=identity.token, sandbox=sandbox
    )
    return lambda permits: launch(permits=permits), str(scratch)


def value_folder(control: Control, assignment: Assignment, identity: Identity) -> ValueFolder:
    """Return the folder for the large values of a processor's executors."""
    shared = _make_value_folder(assignment.processor.spec, identity)
    has_user = bool(identity.sandbox and identity.sandbox.user)
    may_link = has_user or not identity.image  # root in a container could change a stored file
    return ValueFolder(
        control,
        identity.network,
        shared,
        may_link=may_link,
        takes_files=has_user,
        is_confined=bool(identity.sandbox),
    )


def _make_value_folder(spec: ProcessorSpec, identity: Identity) -> Path:
    """Create the folder that executors share with their worker, beside a private one."""
    if sandbox := identity.sandbox:
        sandbox.prepare(identity.token)
        return sandbox.values(identity.token)

    shared = scratch_of(identity) / _VALUES
    if not shared.exists():
        shared.with_name("private").mkdir(mode=0o700, parents=True, exist_ok=True)
        shared.parent.chmod(0o700)
        shared.mkdir(mode=0o700, exist_ok=True)
        if spec.container.image:  # it may have any user; on the host, the parent protects it
            shared.chmod(0o777)
    return shared


def tasks_of(head: dict[str, Any], assignment: Assignment | None) -> tuple[Task, ...]:
    """Return the functions listed in a READY frame."""
    processor = assignment.processor.name if assignment else ""
    return tuple(
        Task(
            name=str(task["name"]),
            processor=processor,
            module=str(task.get("module") or ""),
            arguments=tuple(
                Argument(
                    name=str(argument["name"]),
                    position=int(argument["position"]),
                    kind=str(argument["kind"]),
                    has_default=bool(argument.get("has_default")),
                    schema=str(argument.get("schema") or ""),
                )
                for argument in task.get("arguments") or ()
            ),
            source=str(task.get("source") or ""),
            result=str(task.get("result") or ""),
        )
        for task in head.get("tasks") or ()
    )


def _code_folder(assignment: Assignment, identity: Identity) -> str:
    source = assignment.processor.spec.source
    if source.kind is SourceKind.COMMAND and not source.path:
        return ""
    if source.kind in (SourceKind.PATH, SourceKind.COMMAND):
        return source.path
    return identity.paths[0] if identity.paths else ""
