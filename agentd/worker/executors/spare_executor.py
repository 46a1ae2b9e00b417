"""The executor that a spare worker starts before it knows its deployment.

The start of Python is the longest part of a first call. Until it gets its setup, an executor has
loaded no code of users. It serves only a processor that would have started exactly the same
process.

On the agent's own interpreter, the executor enters a sandbox only with its setup, so that it can
serve every app. Any other interpreter may run code of its app at its start, and so starts confined.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from agentd.execution import cluster_variables
from agentd.execution.fork_requests import SpareKind
from agentd.execution.launch import Launched, spawn
from agentd.execution.sandbox import Sandbox
from agentd.provisioning.interpreters import own_interpreter
from agentd.worker.executors.process import ExecutorProcess, ProcessOptions
from flowctl.base.system import procfs
from flowctl.base.system.users import is_root
lazy from agentd.runtime import confinement

log = logging.getLogger(__name__)


class SpareExecutor(NamedTuple):
    """An executor that waits for its setup."""

    process: ExecutorProcess
    launched: Launched
    options: ProcessOptions
    token: str
    awaits_sandbox: bool


_waiting: list[SpareExecutor] = []
_TO_CHANGE_USER = (6, 7)
"""CAP_SETGID and CAP_SETUID."""


def start(kind: SpareKind, token: str) -> None:
    """Start it for the worker with this token; call it from the main thread, as `spawn`."""
    launched: list[Launched] = []
    env = cluster_variables.of_environment("", "")  # only a sandbox can replace it later
    awaits_sandbox = kind.sandbox is not None and kind.python == own_interpreter().path
    sandbox = None if awaits_sandbox else kind.sandbox
    needs_capabilities = awaits_sandbox and kind.sandbox and kind.sandbox.user and not is_root()

    def launch(permits: int) -> Launched:
        if sandbox:
            sandbox.prepare(token)
        if needs_capabilities:
            confinement.pass_on(_TO_CHANGE_USER)

        try:
            launched.append(
                spawn(kind.python, env=env, cwd="/", family=token, permits=permits, sandbox=sandbox)
            )
        finally:
            if needs_capabilities:
                confinement.pass_on(())
        return launched[0]

    try:
        process = ExecutorProcess(0, launch, 0.0)
    except OSError as error:
        log.debug("cannot start a spare executor: %s", error)
    else:
        options = ProcessOptions(kind.python, env, sandbox)
        _waiting.append(SpareExecutor(process, launched[0], options, token, awaits_sandbox))


def take(options: ProcessOptions) -> tuple[ExecutorProcess | None, dict[str, Any]]:
    """Return it once, if it is alive and suits these options; else end it.

    The second value must be part of its setup.
    """
    if not _waiting:
        return None, {}

    spare = _waiting[0]
    sandbox = options.sandbox if spare.awaits_sandbox else None
    required = options._replace(sandbox=None) if sandbox else options
    if sandbox and options.env.keys() == spare.options.env.keys():  # it names another environment
        required = required._replace(env=spare.options.env)
    suits = spare.options == required and spare.awaits_sandbox == bool(sandbox)

    if not (suits and procfs.stat(spare.launched.pid)):
        dismiss(keeps_folders=_is_same_app(spare.options.sandbox, options.sandbox))
        return None, {}

    setup = {"sandbox": _confinement(sandbox, spare.token, options.env)} if sandbox else {}
    return _waiting.pop().process, setup


def dismiss(*, keeps_folders: bool = False) -> None:
    """End it, if it still waits."""
    with suppress(IndexError):
        spare = _waiting.pop()
        spare.process.close()
        if spare.options.sandbox and not keeps_folders:
            spare.options.sandbox.remove_worker(spare.token)


def _is_same_app(one: Sandbox | None, other: Sandbox | None) -> bool:
    return one is not None and other is not None and one.folder == other.folder


def _confinement(sandbox: Sandbox, token: str, env: Mapping[str, str]) -> dict[str, Any]:
    return {
        "ids": sandbox.user.ids if sandbox.user else [],
        "rules": sandbox.rules(sandbox.of_worker(token)),
        "variables": sandbox.variables() | dict(env),
    }
