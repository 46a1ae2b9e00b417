"""Runs the calls of a processor in its container or with another interpreter.

It acts like a worker with one executor.
"""

import selectors
from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any

from msgspec import structs

from agentd.execution.identity import Identity
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.requests import CallRequest
from agentd.worker.executors.executor import ExecutorCallbacks
from agentd.worker.executors.executor_manager import ExecutorManager
from agentd.worker.executors.executor_setup import make_executor, tasks_of
from flowctl.base.clock import Clock
from flowctl.errors import Refused
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Task
from flowctl.model.networks.reservations import NOTHING

_PAUSE = 0.5
"""Maximum seconds between two looks at the timeout of a call."""


class ContainedCode:
    """The code of one processor in a separate process, replaced after a crash or a timeout."""

    def __init__(
        self, assignment: Assignment, identity: Identity, clock: Clock, load_limit: float = inf
    ) -> None:
        """Start the container and load the code, within `load_limit` seconds.

        Raises:
            Refused: that is not possible.
        """
        self._assignment = assignment
        self._clock = clock
        self._load_limit = load_limit
        self._selector = selectors.DefaultSelector()
        self._outcomes: list[CallEnd] = []
        self._reason = ""
        """Why the code cannot be loaded."""
        self.tasks: tuple[Task, ...] = ()
        self.serve: Callable[[CallRequest], None] = _refuse

        callbacks = ExecutorCallbacks(
            ended=lambda ended: self._outcomes.extend(outcome for _, outcome in ended),
            returned=lambda _items: None,  # it gets one call at a time
            ready=self._on_ready,
            broken=self._on_broken,
            requested=lambda request: self.serve(request),  # it is set later
        )

        make = partial(make_executor, _for_local_run(assignment), identity, callbacks, clock)
        self._manager = ExecutorManager(self._selector, make, callbacks, clock)
        self._manager.pool.size = 1
        self._manager.maintain(0.0)
        try:
            self._wait_until_loaded()
        except Refused:
            self._manager.close()
            raise

    def run(self, call: ActiveCall, limit: float) -> CallEnd:
        """Run a call for up to `limit` seconds (0: any time), and return its outcome.

        Raises:
            Refused: the code cannot be loaded again.
        """
        self._wait_until_loaded()
        is_taken = self._manager.take(call)
        assert is_taken  # it serves, and has no other call
        self._manager.flush()
        while not self._outcomes:
            self._handle_events()
            self._manager.end_late(limit)
        return self._outcomes.pop()

    def stop(self) -> None:
        """Cancel a call that still runs, and wait for the end of the container."""
        self._manager.pool.stop()
        self._manager.cut_short()
        while self._manager.pool.has_executors():
            self._handle_events()
            self._manager.end_late(0.0)

    def _on_ready(self, head: dict[str, Any]) -> None:
        self.tasks = tasks_of(head, self._assignment)

    def _on_broken(self, reason: str) -> None:
        self._reason = reason

    def _wait_until_loaded(self) -> None:
        deadline = self._clock.monotonic() + self._load_limit
        while not self._manager.pool.serving_executors():
            self._manager.end_late(0.0)
            if self._clock.monotonic() > deadline:
                self._manager.close()
                self._reason = f"the code did not load within {self._load_limit:g} seconds"
            if self._reason:
                raise Refused(
                    f"processor {self._assignment.processor.name} is in error: {self._reason}",
                    remedy="correct the code or `container`, and run the recipe again",
                )
            self._handle_events()

    def _handle_events(self) -> None:
        pause = min(_PAUSE, max(0.0, self._manager.supervise() - self._clock.monotonic()))
        for key, events in self._selector.select(pause):
            if key.fileobj in self._selector.get_map():  # an earlier event may have ended it
                executor, stream = key.data
                self._manager.handle_events(executor, stream, events)


def _refuse(request: CallRequest) -> None:
    request.answer({"error": "the local run has not begun"})


def _for_local_run(assignment: Assignment) -> Assignment:
    """Return an assignment for one call at a time that reserves nothing.

    No agent assigns the GPUs of this machine.
    """
    spec = structs.replace(assignment.processor.spec, calls_per_executor=1, fork_executors=False)
    if spec.resources.gpu:
        env = {"NVIDIA_VISIBLE_DEVICES": "all", **spec.env}
        spec = structs.replace(spec, resources=NOTHING, env=env)
    return structs.replace(assignment, processor=structs.replace(assignment.processor, spec=spec))
