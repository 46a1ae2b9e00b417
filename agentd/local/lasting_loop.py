"""The event loop of the flows in a test process.

The modules of the test outlive each flow, and so do their clients with connections and background
tasks. These are bound to a loop, so all processors of all flows use the same one until the process
ends.

When a flow ends, the asyncio tasks that its calls and hooks started are cancelled, unless a module
that outlives the flow refers to them.
"""

import asyncio
import atexit
import os
import sys
import weakref
from collections.abc import Callable
from types import ModuleType
from typing import Any

from agentd.runtime.event_loop import EventLoop, background_tasks
from agentd.runtime.interrupts import GRACE

_loops: dict[int, asyncio.AbstractEventLoop] = {}
"""By process; a forked one must neither use nor close that of its parent."""
_parents: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()
"""The task that started each task; None for a callback of the loop."""
_survivors: weakref.WeakSet[Any] = weakref.WeakSet()
"""The tasks of ended flows that a module referred to."""


class LastingLoop(EventLoop):
    """One processor's use of that loop; `private_modules` returns those that end with its flow."""

    def __init__(self, owner: object, private_modules: Callable[[], list[ModuleType]]) -> None:
        super().__init__(owner, is_shared=True)
        self._private_modules = private_modules
        self._calls: weakref.WeakSet[Any] = weakref.WeakSet()
        """The tasks of its calls and hooks."""

    def _open(self) -> asyncio.AbstractEventLoop:
        loop = _loops.get(os.getpid())
        if loop is None or loop.is_closed():
            loop = _loops[os.getpid()] = asyncio.new_event_loop()
        return loop

    def run(self, coroutine: Any) -> Any:
        """Run a coroutine of the present call and return its result."""
        self.loop.set_task_factory(self._create_task)  # another processor may have run
        try:
            return super().run(coroutine)
        finally:
            if self._main is not None:
                self._calls.add(self._main)

    def end_call(self, *, has_failed: bool) -> bool:
        """Cancel what a failed call left; the loop is given up if some of it does not end."""
        has_ended = super().end_call(has_failed=has_failed)
        if not has_ended:
            _loops.pop(os.getpid(), None)
        return has_ended

    def end_replaced_tasks(self) -> None:
        """After the `on_start` hooks: cancel the tasks of earlier flows that these replaced."""
        if self._own_tasks():
            self._end_unreferenced(self._running(_survivors), hidden=[])

    def stop(self) -> None:
        """Cancel the tasks of this processor, except those of a module that stays."""
        if tasks := self._own_tasks():
            modules = self._private_modules()
            instances = [] if isinstance(self._owner, ModuleType | None) else [self._owner]
            hidden = [*instances, *modules, *map(vars, modules)]
            self._end_unreferenced(tasks | self._running(_survivors), hidden)
            _survivors.update(self._running(tasks))

    def _create_task(self, loop: Any, coroutine: Any, **options: Any) -> Any:
        task = super()._create_task(loop, coroutine, **options)
        _parents[task] = asyncio.current_task(loop)
        return task

    def _running(self, tasks: Any) -> set[Any]:
        return set() if self.is_closed else asyncio.all_tasks(self.loop).intersection(tasks)

    def _own_tasks(self) -> set[Any]:
        return {task for task in self._running(_parents) if _lineage(task)[-1] in self._calls}

    def _end_unreferenced(self, tasks: set[Any], hidden: list[Any]) -> None:
        """Cancel these tasks and their descendants.

        Tasks that a module refers to are kept, with their descendants.
        """
        if not tasks:
            return
        running = asyncio.all_tasks(self.loop)
        kept: set[Any] = set()
        for found in background_tasks([sys.modules], hidden):
            if found in running:
                kept.add(found)
                if all(kept.intersection(_lineage(task)) for task in tasks):
                    return  # to search all objects of a test process takes seconds

        def find() -> set[Any]:
            lineages = map(_lineage, asyncio.all_tasks(self.loop))
            return {
                lineage[0]
                for lineage in lineages
                if not tasks.isdisjoint(lineage) and kept.isdisjoint(lineage)
            }

        if not self._end(find):
            _loops.pop(os.getpid(), None)


def _lineage(task: Any) -> list[Any]:
    """Return a task, the one that started it, and so on."""
    lineage = [task]
    while parent := _parents.get(lineage[-1]):
        lineage.append(parent)
    return lineage


@atexit.register
def _close() -> None:
    """Cancel all tasks, as `asyncio.run` does."""
    loop = _loops.get(os.getpid())
    if loop is None or loop.is_closed():
        return
    if tasks := asyncio.all_tasks(loop):
        for task in tasks:
            task.cancel()
        loop.run_until_complete(asyncio.wait(tasks, timeout=GRACE))
    loop.close()
