"""A crew with real executors, without the rest of a worker."""

import selectors
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from agentd.execution.frames import Kind
from agentd.execution.launch import PROGRAM, spawn
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors.executor import Executor, ExecutorCallbacks
from agentd.worker.executors.executor_manager import ExecutorManager
from agentd.worker.executors.many_calls import ConcurrentExecutor
from agentd.worker.executors.process import ExecutorProcess
from agentd.worker.executors.serial import SerialExecutor
from agentd.worker.intake.pace import MeanDuration
from flowctl.base.clock import SystemClock
from tests.support.flows import processor
from tests.support.inbox import until


class Still(SystemClock):
    """A clock that goes on only when it is told to."""

    seconds = 0.0

    def monotonic(self) -> float:
        return self.seconds


class Stand:
    """A crew, of one executor where nothing else is said, and what it reports."""

    code = ""
    command: tuple[str, ...] = ()
    task = "rows"
    memory = 0
    program = PROGRAM
    calls_per_executor = 1
    batches: tuple[str, ...] = ()
    manager: Any = ExecutorManager
    reports_usage = False
    clock_type: Any = Still

    def __init__(self, folder: Path, executors: int = 1) -> None:
        self.folder = folder
        self.selector = selectors.DefaultSelector()
        self.ended: list[tuple[ActiveCall, CallEnd]] = []
        self.returned: list[ActiveCall] = []
        self.ready: list[dict[str, Any]] = []
        self.broken: list[str] = []
        self.callbacks = ExecutorCallbacks(
            self.ended.extend, self.returned.extend, self.ready.append, self.broken.append
        )
        self.clock = self.clock_type()
        self.crew = self.manager(self.selector, self._make, self.callbacks, self.clock)
        self.callbacks = getattr(self.crew, "callbacks", self.callbacks)
        spec = processor("parse", calls_per_executor=self.calls_per_executor).spec
        self.crew.pool.resize(spec, executors * self.calls_per_executor)
        self.crew.pool.adjust(0.0)
        self.turn_until(lambda: len(self.ready) == executors or self.broken)

    def _make(self, number: int) -> Executor:
        process = ExecutorProcess(
            number,
            lambda permits: spawn(
                sys.executable, env={}, cwd=self.folder, permits=permits, program=self.program
            ),
            self.clock.monotonic(),
            self.memory,
        )
        head = {"kind": "code", "module": "", "code": self.code, "tasks": [self.task], "paths": []}
        head["reports_usage"] = self.reports_usage
        if self.command:
            head |= {"kind": "command", "command": list(self.command)}
        process.send(Kind.SETUP, head | {"calls": self.calls_per_executor, "batches": self.batches})
        if self.calls_per_executor > 1:
            return ConcurrentExecutor(process, self.callbacks, self.clock, self.calls_per_executor)
        return SerialExecutor(process, self.callbacks, self.clock)

    def give(self, items: Sequence[ActiveCall]) -> None:
        self.crew.set_pace(MeanDuration(mean=0.0001, seen=50))
        for item in items:
            assert self.crew.take(item)
        self.crew.flush()

    def stop(self) -> None:
        """End the executors in order, as a stopping worker does."""
        self.crew.pool.stop()
        self.turn_until(lambda: not self.crew.pool.has_executors())

    def turn_until(self, condition: Callable[[], object]) -> None:
        def turn() -> object:
            for key, events in self.selector.select(0.01):
                self.crew.handle_events(key.data[0], key.data[1], events)
            return condition()

        until(turn)
