"""The executors of a canary, from the offer of its environment until its last call has ended.

The agent builds the canary's environment, and announces the environment in the file
`WORKER.canary`.
"""

import dataclasses
import logging
import selectors
from math import ceil, inf
from pathlib import Path
from typing import Any

import msgspec

from agentd.execution.identity import Identity
from agentd.machine.inputs import CanaryBuild
from agentd.worker.executors.batch_manager import BatchManager
from agentd.worker.executors.executor import Executor, ExecutorCallbacks
from agentd.worker.executors.executor_setup import make_executor, needs_new_executors, tasks_of
from agentd.worker.intake.canary_line import CanaryLine
from agentd.worker.intake.socket_changes import new_tasks
from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.model.cluster.placement import Assignment

log = logging.getLogger(__name__)

MAX_WAITING = 1000
"""Calls that may wait for a canary without taking the prefetch of the stable side."""
_ENVIRONMENT = ("python", "paths", "commit", "engine", "image", "packages", "preload", "sandbox")


def canary_concurrency(stable: int, share: float) -> int:
    """Return the concurrency with which a canary keeps up with a busy stable side, at most that.

    >>> [canary_concurrency(*pair) for pair in ((1, 10), (9, 10), (20, 10), (4, 90), (0, 10))]
    [1, 1, 3, 4, 0]
    """
    return min(stable, ceil(stable * share / (100 - share)))


class Canary:
    """One canary in this worker; used by one thread at a time."""

    def __init__(
        self,
        assignment: Assignment,
        identity: Identity,
        selector: selectors.BaseSelector,
        callbacks: ExecutorCallbacks,
        clock: Clock,
    ) -> None:
        assert assignment.canary is not None
        canary_callbacks = dataclasses.replace(callbacks, ready=self._on_ready, broken=self._fail)
        self.executors = BatchManager(selector, self._make_executor, canary_callbacks, clock)
        self.line = CanaryLine(assignment.canary, self.executors)

        self.new_tasks = frozenset(new_tasks(assignment, assignment))
        """The functions that the stable side lacks."""
        self.is_loaded = False
        self.failure = ""
        """Why it cannot run; this does not end."""
        self.interrupt_at = inf
        """After a withdrawal: when its running calls are interrupted."""

        self._identity = identity
        self._clock = clock
        self._is_built = False
        self._setup = assignment.of_canary()
        self._progress = 0, clock.monotonic()
        """How many of its calls had ended, and when that changed or its line still had room."""

    def assign(self, assignment: Assignment) -> None:
        """Follow the settings that both sides share."""
        assert assignment.canary is not None
        before = self._setup
        self._setup = assignment.of_canary()
        self.line.side = assignment.canary
        pool = self.executors.pool
        if needs_new_executors(before, self._setup, self._identity):
            pool.replace_all()
        self.executors.set_batches(sockets=assignment.sockets)
        pool.set_version(self._setup.processor.network_version)
        self._resize()

    def _resize(self) -> None:
        concurrency = canary_concurrency(self._setup.deployment.concurrency, self.line.side.share)
        self.executors.pool.resize(self._setup.processor.spec, concurrency * self._is_built)

    def check(self, timeout: float) -> None:
        """Start when the agent has built it.

        Fail if its line is full, and no call ends for `timeout` seconds.
        """
        if not self._is_built:
            self._read_build()
        now = self._clock.monotonic()
        ended = self.executors.pace.seen
        if ended != self._progress[0] or not self._is_full():
            self._progress = ended, now
        elif now - self._progress[1] > timeout:
            self._fail(f"no call has ended for {timeout:.0f} s, and {MAX_WAITING} wait for it")

    def _is_full(self) -> bool:
        """Return whether too many calls wait; retries by users come in bulk, and do not count."""
        waiting = self.line.waiting
        return len(waiting) >= MAX_WAITING and not any(map(self.line.is_retry, waiting))

    def _read_build(self) -> None:
        path = Path(self._identity.status).with_suffix(".canary")
        try:
            build = decoding.decode(path.read_bytes(), CanaryBuild)
        except OSError, msgspec.MsgspecError:
            return
        if build.rollout != self.line.side.rollout:
            return
        if build.environment is None:
            self._fail(build.error)
            return
        environment = {name: getattr(build.environment, name) for name in _ENVIRONMENT}
        self._identity = msgspec.structs.replace(self._identity, **environment)
        self._is_built = True
        self._resize()

    def _make_executor(self, number: int) -> Executor | None:
        callbacks = self.executors.callbacks
        return make_executor(self._setup, self._identity, callbacks, self._clock, number)

    def _on_ready(self, head: dict[str, Any]) -> None:
        self.executors.set_batches(tasks=head.get("tasks") or [])
        self.line.tasks = tasks_of(head, self._setup)
        self.is_loaded = True

    def _fail(self, reason: str) -> None:
        if not self.failure:
            log.error("the canary cannot run, and the stable side gets its calls: %s", reason)
            self.failure = reason
