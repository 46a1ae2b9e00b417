"""The container engine of this host: podman, or docker without podman or if DOCKER_HOST is set."""

import os
import secrets
import shlex
import shutil
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from agentd.execution.sandbox import ConfinedContainer
from agentd.provisioning.builds import BuildLog, run, tool_environment
from flowctl.base.system import procfs
from flowctl.errors import BuildFailed
from flowctl.model.networks.container import Container

NAMES = ("podman", "docker")
PREFIXES = ("CONTAINER_", "CONTAINERS_", "DOCKER_", "XDG_")
"""Prefixes of the variables that the engines read; containers do not get them."""
VARIABLES = frozenset({"DBUS_SESSION_BUS_ADDRESS", "REGISTRY_AUTH_FILE"})
_PODMAN_SERVICE = ("CONTAINER_HOST", "CONTAINER_CONNECTION")
"""Variables with which podman uses a service, which starts the containers."""
MOUNT = "/run/flowctl"
"""The folder in containers where flowctl mounts its files."""
_INFO_SECONDS = 60.0
OWNER_LABEL = "flowctl.agent"
"""Label of all containers: the folder of the agent."""
WORKER_LABEL = "flowctl.worker"
"""Label of all containers: the token of the worker."""


BUILD = "build"
"""`OWNER_LABEL` of containers of builds; their `WORKER_LABEL` is the pid of the agent."""


def find_engine() -> str:
    """Return the path of the engine's program; empty if there is none that this process can use."""
    engine = _installed_engine()
    return "" if _is_forbidden(engine) else engine


def forbidden_engine() -> str:
    """Return `podman` if this host has it, but the unit of the agent forbids what it needs."""
    engine = _installed_engine()
    return engine_name(engine) if _is_forbidden(engine) else ""


def _installed_engine() -> str:
    names = reversed(NAMES) if os.environ.get("DOCKER_HOST") else NAMES
    return next(filter(None, map(shutil.which, names)), "")


def _is_forbidden(engine: str) -> bool:
    """Return whether podman would fail here: without root, it needs a setuid program."""
    is_local = not any(os.environ.get(name) for name in _PODMAN_SERVICE)
    return (
        engine_name(engine) == "podman" and is_local and os.geteuid() != 0 and _no_new_privileges()
    )


@cache
def _no_new_privileges() -> bool:
    """Return whether `no_new_privs` is set for this process; it cannot be unset."""
    return procfs.own_status("NoNewPrivs") == "1"


def engine_name(engine: str) -> str:
    """Return `podman` or `docker`, or an empty text."""
    return Path(engine).name


@cache
def is_rootless(engine: str) -> bool:
    """Return whether an engine runs without root, and so gives users other numbers.

    Raises:
        BuildFailed: it does not answer.
    """
    if not engine:
        return False

    is_podman = engine_name(engine) == "podman"
    field = "{{.Host.Security.Rootless}}" if is_podman else "{{.SecurityOptions}}"
    try:
        answer = subprocess.check_output(
            [engine, "info", f"--format={field}"],
            stdin=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env=engine_environment(),
            timeout=_INFO_SECONDS,
            text=True,
        )
    except (OSError, subprocess.SubprocessError) as error:
        reason = str(getattr(error, "stderr", "") or error).strip()
        raise BuildFailed(f"{engine_name(engine)} does not answer: {reason}") from error
    return ("true" if is_podman else "rootless") in answer


def engine_environment() -> dict[str, str]:
    """Return the variables for the engine's program: no credentials of flowctl."""
    engine_variables = {
        name: value
        for name, value in os.environ.items()
        if name in VARIABLES or name.startswith(PREFIXES)
    }
    return tool_environment() | engine_variables


def run_command(
    engine: str,
    image: str,
    container: Container,
    program: Sequence[str],
    *,
    mounts: Mapping[str, str] | None = None,
    options: Iterable[str] = (),
) -> list[str]:
    """Return the command that runs `program`, Python with its arguments, in a new container.

    `mounts` are folders of this host that the container can read, by their place in it. Do not pass
    secrets in `options`: other users of the host can read them.
    """
    command = [engine, "run", "--rm", "--pull=never", *options]
    # Python is the first process, for which the kernel ignores SIGTERM.
    command.append("--stop-signal=SIGKILL")
    # SELinux would refuse the connection to the worker, and files that have no label for
    # containers.
    command.append("--security-opt=label=disable")
    command += [f"--volume={volume}" for volume in container.volumes]
    command += [mount_option(source, target) for target, source in (mounts or {}).items()]
    if container.network:
        command.append(f"--network={container.network}")
    if container.user:
        command.append(f"--user={container.user}")
    if isinstance(container, ConfinedContainer):
        command += ["--cap-drop=ALL", "--security-opt=no-new-privileges"]
    entrypoint, *arguments = [*shlex.split(container.entrypoint), *program]
    return [*command, f"--entrypoint={entrypoint}", image, *arguments]


def run_for_build(
    engine: str,
    command: Sequence[str],
    what: str,
    *,
    log: BuildLog,
    timeout: float,
    shown: Sequence[str] = (),
    variables: Mapping[str, str] | None = None,
) -> str:
    """Run the command that `run_command` returned to its end, and return its output.

    `variables` are the values of those that its options only name.

    Raises:
        BuildFailed: it fails or takes too long.
    """
    name = f"flowctl-{secrets.token_hex(8)}"
    labels = (f"--label={OWNER_LABEL}={BUILD}", f"--label={WORKER_LABEL}={os.getpid()}")
    command = [*command[:2], f"--name={name}", *labels, *command[2:]]
    environment = engine_environment() | dict(variables or {})
    try:
        return run(command, what, log=log, timeout=timeout, env=environment, shown=shown)
    except BuildFailed:
        # The timeout ends only the engine's program, not the container.
        remove = [engine, "rm", "--force", name]
        with suppress(BuildFailed):  # it has ended and was removed
            run(remove, "removing the container", log=log, timeout=timeout, env=environment)
        raise


def mount_option(source: str, target: str, *, is_writable: bool = False) -> str:
    """Return the option that mounts a folder; its value is a line of CSV."""
    fields = ["type=bind", f"source={source}", f"target={target}"]
    if not is_writable:
        fields.append("readonly")
    quoted = (
        '"' + field.replace('"', '""') + '"' if {",", '"'} & {*field} else field for field in fields
    )
    return f"--mount={','.join(quoted)}"


def gpu_options(engine: str, devices: str) -> list[str]:
    """Return the options that pass GPUs to a container, named as in `NVIDIA_VISIBLE_DEVICES`."""
    if devices in ("", "none", "void"):
        return []
    if engine_name(engine) == "podman":
        return [f"--device=nvidia.com/gpu={device}" for device in devices.split(",")]
    return [f'--gpus="device={devices}"' if devices != "all" else "--gpus=all"]
