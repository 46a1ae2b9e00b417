"""The executor that a spare worker starts before it knows its deployment.

The start of Python is the longest part of a first call. Until it gets its setup, an executor has loaded
no code of users. It serves only a processor that would have started exactly the same process.
"""

from __future__ import annotations

import logging
from typing import NamedTuple

from agentd.execution.fork_requests import allows_spare
from agentd.execution.identity import Identity
from agentd.execution.launch import Launched, spawn
from agentd.worker.executors.process import ExecutorProcess
from flowctl.model.networks.flow import ProcessorSpec

log = logging.getLogger(__name__)


class SpareExecutor(NamedTuple):
    """An executor that waits for its setup."""

    process: ExecutorProcess
    launched: Launched
    python: str

    def suits(self, spec: ProcessorSpec, identity: Identity) -> bool:
        """Return whether it can serve this processor."""
        is_alive = self.launched.process.poll() is None
        return is_alive and identity.python == self.python and allows_spare(spec)


_waiting: list[SpareExecutor] = []


def start(python: str, token: str) -> None:
    """Start it for the worker with this token; call it from the main thread, as `spawn`."""
    launched: list[Launched] = []

    def launch(permits: int) -> Launched:
        launched.append(spawn(python, env={}, cwd="/", family=token, permits=permits))
        return launched[0]

    try:
        process = ExecutorProcess(0, launch, 0.0)
    except OSError as error:
        log.debug("cannot start a spare executor: %s", error)
    else:
        _waiting.append(SpareExecutor(process, launched[0], python))


def take(spec: ProcessorSpec, identity: Identity) -> ExecutorProcess | None:
    """Return it once, if it suits this processor; else end it."""
    if not _waiting:
        return None
    spare = _waiting.pop()
    if spare.suits(spec, identity):
        return spare.process
    spare.process.close()
    return None
