"""What an executor needs to run in a container: its command, its mounted folders, and its setup.

`identity` is the worker's assignment file, which names the image and the built folders.
"""

import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

from agentd.containers import interpreter
from agentd.containers.engine import (
    MOUNT,
    OWNER_LABEL,
    WORKER_LABEL,
    gpu_options,
    mount_option,
    run_command,
)
from agentd.containers.launch import ContainedExecutor
from agentd.containers.waiting import FIRST_PROCESS, PreparedContainer, WaitingContainer
from agentd.execution.identity import Identity
from agentd.execution.launch import PROGRAM
from agentd.execution.os_user import share_tree
from flowctl import portable
from flowctl.errors import Refused
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import ProcessorSpec, SourceKind

SCRATCH = "/tmp"
"""The folder in the container for the module of code from a recipe."""
VALUES = f"{MOUNT}/values"
"""The folder in the container for the files of large values."""
FILES = f"{MOUNT}/files"
"""The lasting folder of the network in the container."""


def check_environment(spec: ProcessorSpec, identity: Identity) -> None:
    """Check that the environment of this worker is that of the processor.

    Raises:
        Refused: the processor got its container, or lost it, after the worker had started.
    """
    if bool(spec.container.image) != bool(identity.image):
        raise Refused(
            "the environment is being replaced", remedy="its agent starts another worker soon"
        )


def python_command(spec: ProcessorSpec, identity: Identity) -> list[str]:
    """Return the command of the mounted interpreter; empty if the executor runs on another one."""
    is_mounted = identity.image and identity.python != interpreter.IN_IMAGE
    # The source may have changed, and the agent has not replaced this worker yet.
    is_program = spec.source.kind is SourceKind.COMMAND
    return interpreter.command() if is_mounted and is_program else []


def launcher(
    spec: ProcessorSpec, identity: Identity, scratch: Path, values: Path, env: Mapping[str, str]
) -> Callable[[int], ContainedExecutor]:
    """Return a function that starts an executor in a container, given its permits' descriptor."""
    container = _container(spec, identity)
    python = python_command(spec, identity)
    if python and identity.preload:
        env = {interpreter.PRELOAD: identity.preload} | dict(env)
    gpus = gpu_options(identity.engine, env.get("NVIDIA_VISIBLE_DEVICES", ""))
    mounts = _code_mounts(spec, identity, has_host_python=bool(python))
    # The next executor gets other GPUs; a local run, which has no token, ends soon. A container
    # does not see what is mounted below its volumes after its start.
    keeps_one = bool(identity.token) and not gpus and not spec.container.volumes
    # A container that was started ahead is used only if all of this is unchanged.
    kind = (*gpus, identity.image, repr(spec.container), *python, *_identities(mounts.values()))

    def start() -> WaitingContainer:
        folder = scratch / f".container-{secrets.token_hex(4)}"
        command = run_command(
            identity.engine,
            identity.image,
            container,
            [*(python or [interpreter.IN_IMAGE]), *FIRST_PROCESS],
            mounts=mounts | {f"{MOUNT}/start": str(folder)},
            options=[
                *("--detach", "--log-driver=none", *gpus),
                mount_option(str(values), VALUES, is_writable=True),
                *_lasting_mount(identity),
                *(interpreter.without_preload(identity.preload) if python else ()),
                f"--label={OWNER_LABEL}={Path(identity.status).parent}",
                f"--label={WORKER_LABEL}={identity.token}",
            ],
        )

        return WaitingContainer(command, folder)

    def launch(permits: int) -> ContainedExecutor:
        prepared = _prepared_container(identity.status)
        waiting = prepared.take(kind) or start()
        try:
            return ContainedExecutor(
                waiting,
                env=env,
                family=identity.token,
                permits=permits,
                python=python,
                on_start=partial(prepared.prepare, kind, start) if keeps_one else None,
            )
        except OSError:
            waiting.close()
            raise

    return launch


def _container(spec: ProcessorSpec, identity: Identity) -> Container:
    """Return the container as this host runs it; the recipe may have changed since the build.

    Raises:
        Denied: the app may not mount one of its folders.
    """
    if identity.sandbox is None:
        return spec.container

    if spec.source.path.startswith("/"):
        identity.sandbox.check_reach(spec.source.path, is_mounted=True)
    return identity.sandbox.container(spec.container)


def _code_mounts(
    spec: ProcessorSpec, identity: Identity, *, has_host_python: bool
) -> dict[str, str]:
    """Return the folders with code that an executor needs, by their paths in the container."""
    mounts = {path: path for path in _code(spec, identity)}
    mounts[f"{MOUNT}/runtime"] = str(PROGRAM.parent)
    # The same relative path leads from `runtime` to it as on the host: see `runtime/authoring.py`.
    mounts[f"{MOUNT}/portable"] = str(Path(portable.__file__).resolve().parent)
    if has_host_python:
        mounts[interpreter.PLACE] = identity.python
    return mounts


def _lasting_mount(identity: Identity) -> list[str]:
    if not identity.files:
        return []
    folder = Path(identity.files)
    folder.mkdir(parents=True, exist_ok=True)
    if identity.sandbox is None:  # the container may have any user; the parent protects it here
        folder.chmod(0o777)
    return [mount_option(identity.files, FILES, is_writable=True)]


@cache
def _prepared_container(_worker: str) -> PreparedContainer:
    """Return the container that is ready for the next executor of a worker."""
    return PreparedContainer()


def _identities(folders: Iterable[str]) -> Iterator[tuple[str, int, int]]:
    """Yield the mounted folders; one that was replaced is another one, though its path is the same.

    Volumes are not among them: the worker would wait for a network file system that does not
    respond.
    """
    for path in folders:
        with suppress(OSError):  # the engine reports the error
            status = Path(path).stat()
            yield path, status.st_dev, status.st_ino


def _code(spec: ProcessorSpec, identity: Identity) -> set[str]:
    """Return the folders with the code, which have the same path in the container."""
    folders = {spec.source.path} if spec.source.path.startswith("/") else set()
    cache = Path(identity.cache)
    for path in map(Path, filter(None, (*identity.paths, identity.packages))):
        if path.is_relative_to(cache):
            # The whole checkout: the code may read files beside its folder.
            path = cache.joinpath(*path.relative_to(cache).parts[:2])
            if identity.sandbox is None:
                share_tree(path)
        elif identity.sandbox:
            # As a mount of its own, a folder of the project could be a link that a task has made.
            if folders & {*map(str, (path, *path.parents))} and ".." not in path.parts:
                continue
            identity.sandbox.check_reach(str(path), is_mounted=True)
        folders.add(str(path))
    return folders
