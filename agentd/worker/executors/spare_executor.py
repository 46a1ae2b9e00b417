"""The executor that a spare worker starts before it knows its deployment.

The start of Python is the longest part of a first call. Until it gets its setup, an executor has
loaded no code of users. It serves only a processor that would have started exactly the same
process.
"""

import logging
from typing import NamedTuple

from agentd.execution import cluster_variables
from agentd.execution.launch import Launched, spawn
from agentd.worker.executors.process import ExecutorProcess, ProcessOptions
from flowctl.base.system import procfs

log = logging.getLogger(__name__)


class SpareExecutor(NamedTuple):
    """An executor that waits for its setup."""

    process: ExecutorProcess
    launched: Launched
    options: ProcessOptions


_waiting: list[SpareExecutor] = []


def start(python: str, token: str) -> None:
    """Start it for the worker with this token; call it from the main thread, as `spawn`."""
    launched: list[Launched] = []
    env = cluster_variables.of_environment("", "")  # so it serves only networks of production

    def launch(permits: int) -> Launched:
        launched.append(spawn(python, env=env, cwd="/", family=token, permits=permits))
        return launched[0]

    try:
        process = ExecutorProcess(0, launch, 0.0)
    except OSError as error:
        log.debug("cannot start a spare executor: %s", error)
    else:
        _waiting.append(SpareExecutor(process, launched[0], ProcessOptions(python, env)))


def take(options: ProcessOptions) -> ExecutorProcess | None:
    """Return it once, if it is alive and has these options; else end it."""
    if not _waiting:
        return None
    spare = _waiting.pop()
    if spare.options == options and procfs.stat(spare.launched.pid):
        return spare.process
    spare.process.close()
    return None
