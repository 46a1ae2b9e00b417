"""The event loop of async functions; it also runs between calls, for connections and their tasks.

When a call fails, the tasks that it started are cancelled: else they would continue in the next
call. Background tasks stay. They are recognised by what asyncio requires of them: the code keeps a
reference.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import sys
import types
import weakref
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from typing import Any

from . import origins
from .failures import failure_of, format_frames
from .interrupts import GRACE, interrupts
from .running_call import own_call
from .running_loop import running_loop, running_loop_hidden
from .wire import Wire

_TEMPORARY = (asyncio.AbstractEventLoop, asyncio.Handle, types.TracebackType)
"""Objects that refer to every task that waits, or ran."""
_SEARCH_SHARE = 0.05
"""Share of its time that a loop with many calls may search for the tasks of failed ones."""
_MOST_SHOWN = 10
"""Maximum tasks in the traceback of an interrupted call."""
_LONG_PAUSE = 0.01
"""Seconds after which a loop that did not run catches up."""
_CATCH_UP_ITERATIONS = 10
"""Iterations of the loop in which the end of a connection reaches its pool, also through TLS."""
_READ_TIMEOUT = 0.1
"""Seconds in which other code may still read the exception of a task."""


class EventLoop:
    """Runs the coroutines of calls; `owner` is the module or instance that has the functions."""

    def __init__(self, owner: object, *, is_shared: bool = False) -> None:
        self._owner = owner
        self.loop = self._open()
        self.loop.set_task_factory(self._create_task)
        if not is_shared:
            asyncio.set_event_loop(self.loop)

        self._main: Any = None
        """The task of the running call."""
        self._earlier: set[Any] = set()
        """The tasks that existed before the call."""
        self._parents: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()
        """The task that started each task during the call; None for a callback of the loop."""

        self.run_for_thread: Callable[[Any], Any] | None = None
        """Replaces `run` while the loop runs many calls."""
        self._failed: set[Any] = set()
        """The tasks of those calls that failed since the last search for what they left."""
        self._next_search = 0.0
        self._ran_at = -_LONG_PAUSE

    def _open(self) -> asyncio.AbstractEventLoop:
        return asyncio.new_event_loop()

    @property
    def is_closed(self) -> bool:
        """Whether the code closed the loop."""
        return self.loop.is_closed()

    def run(self, coroutine: Any) -> Any:
        """Run a coroutine of the present call and return its result."""
        if self.run_for_thread:
            return self.run_for_thread(coroutine)
        with self._other_loop_hidden():
            return self._run(coroutine)

    def _run(self, coroutine: Any) -> Any:
        if self._main is None:
            self._catch_up()
            self._earlier = asyncio.all_tasks(self.loop)
        self._main = asyncio.Task(coroutine, loop=self.loop)
        interrupts.cancel_coroutine = self.cancel
        interrupts.awaiting_frames = partial(suspended_frames, self._main)
        try:
            return self.loop.run_until_complete(self._main)
        finally:
            interrupts.cancel_coroutine = None
            interrupts.awaiting_frames = tuple
            self._ran_at = self.loop.time()

    def _other_loop_hidden(self) -> AbstractContextManager[None]:
        """Hide a suspended loop that is still marked as running, as by Playwright's sync API."""
        return nullcontext() if running_loop() in (None, self.loop) else running_loop_hidden()

    def run_until_frame(self, wire: Wire) -> None:
        """Between calls: run until the worker has sent a frame."""
        if not self._can_run():
            return
        if wire.has_data:
            self._catch_up()  # a backlog of plain calls must not starve background tasks
            return
        is_readable = False

        def stop() -> None:
            nonlocal is_readable
            is_readable = True
            wire.on_buffered = None
            # At once: uvloop would keep a second stop for the next call.
            self.loop.remove_reader(wire.fileno())
            self.loop.stop()

        self.loop.add_reader(wire.fileno(), stop)
        wire.on_buffered = stop
        os.set_blocking(wire.fileno(), True)  # uvloop changes it
        while not is_readable:  # the code may stop the loop, too
            self._run_until_stopped()

    def _catch_up(self) -> None:
        """Handle events from while the loop was stopped, or a call may get a closed connection."""
        if abs(self.loop.time() - self._ran_at) >= _LONG_PAUSE and self._can_run():
            for _ in range(_CATCH_UP_ITERATIONS):
                self.loop.stop()  # before a run, it means one iteration
                self._run_until_stopped()

    def _run_until_stopped(self) -> None:
        with suppress(SystemExit):  # that of a background task ends only this task
            self.loop.run_forever()
        self._ran_at = self.loop.time()

    def _can_run(self) -> bool:
        """Return whether the loop can run here.

        It cannot if the code has closed it, runs it in a thread, or runs another one in this
        thread.
        """
        return not (running_loop() or self.is_closed or self.loop.is_running())

    def cancel(self) -> str | None:
        """In a signal handler: cancel the call and return where it waits.

        Returns None if a task blocks the loop: the handler must raise an exception in that one.
        """
        running = asyncio.current_task(self.loop)
        if running is not self._main:
            self.loop.call_soon_threadsafe(self._main.cancel)
        if running is not None:
            return None
        others = [task for task in self._new_tasks() if task is not self._main]
        tasks = [self._main, *others[:_MOST_SHOWN]]
        return format_frames(frame for task in tasks for frame in suspended_frames(task))

    def end_call(self, *, has_failed: bool) -> bool:
        """Cancel what a failed call left; return False if some of it does not end."""
        if self._main is None:
            return True
        try:
            return not has_failed or self.is_closed or self._end(self._leftovers)
        finally:
            self._main = None
            self._earlier = set()
            self._parents.clear()

    def cancel_leftovers(self, failed: Any) -> None:
        """Cancel soon what the task of one of many calls has left."""
        if self._parents:
            if not self._failed:
                self.loop.call_at(max(self._next_search, self.loop.time()), self._search_leftovers)
            self._failed.add(failed)

    def _search_leftovers(self) -> None:
        began = self.loop.time()
        failed = self._failed
        self._failed = set()
        tasks = [task for task in self._parents if not task.done() and self.origin(task) in failed]
        kept = set(background_tasks([self._owner, sys.modules])) - failed if tasks else set()
        for task in tasks:
            if not self._descends(task, kept):
                task.cancel()
        self._next_search = began + (self.loop.time() - began) / _SEARCH_SHARE

    def origin(self, task: Any) -> Any:
        """Return the task of the call that started a task, directly or through others."""
        while task is not None and task in self._parents:
            task = self._parents[task]
        return task

    def stop(self) -> None:
        """Cancel all tasks, as `asyncio.run` does.

        An executor's loop stays open for `atexit` handlers.
        """
        if not self.is_closed:
            self._end(lambda: asyncio.all_tasks(self.loop))

    def _create_task(self, loop: Any, coroutine: Any, **options: Any) -> Any:
        task = asyncio.Task(coroutine, loop=loop, **options)
        task.add_done_callback(_report_if_unread)
        if self._main is not None or self.run_for_thread:
            self._parents[task] = asyncio.current_task(loop)
        return task

    def _new_tasks(self) -> set[Any]:
        return asyncio.all_tasks(self.loop) - self._earlier

    def _leftovers(self) -> set[Any]:
        """Return the call's unfinished tasks, without background tasks and their descendants."""
        tasks = {task for task in self._new_tasks() if not self._descends(task, self._earlier)}
        if tasks <= {self._main}:
            return tasks
        kept = set(background_tasks([self._owner, sys.modules])) - {self._main}
        return {task for task in tasks if not self._descends(task, kept)}

    def _descends(self, task: Any, background: set[Any]) -> bool:
        """Return whether a task is one of these, or was started by one of them or by a callback."""
        while task is not None and task not in background:
            if task not in self._parents:
                return False
            task = self._parents[task]
        return True

    def _end(self, find: Callable[[], set[Any]]) -> bool:
        """Cancel tasks, also those that they start meanwhile; return whether all ended in time."""
        deadline = self.loop.time() - interrupts.time_at_prompts() + GRACE
        while tasks := find():
            left = deadline - self.loop.time() + interrupts.time_at_prompts()
            if left <= 0:
                return False
            for task in tasks:
                task.cancel()
            with self._other_loop_hidden():
                self.loop.run_until_complete(asyncio.wait(tasks, timeout=left))
        return True


def _report_if_unread(task: Any) -> None:
    """Log the exception of an ended task soon, unless code reads it before its call ends.

    asyncio does that only when it deletes a task, which never happens while the code refers to it.
    """
    if _is_unread(task):
        task.get_loop().call_later(_READ_TIMEOUT, _report, weakref.ref(task))


def _report(reference: weakref.ref[Any]) -> None:
    task: Any = reference()
    if not _is_unread(task):
        return
    origin = origins.of_context.get()
    if own_call() or (origin and not origin.has_ended):
        _report_if_unread(task)
        return
    name = getattr(task.get_coro(), "__qualname__", task.get_name())
    traceback = failure_of(task.exception())["traceback"].rstrip()
    logging.getLogger("flowctl").error("the background task %s() has failed\n%s", name, traceback)


def _is_unread(task: Any) -> bool:
    return bool(getattr(task, "_log_traceback", False))  # asyncio has no public name for it


def background_tasks(roots: list[Any], hidden: Iterable[Any] = ()) -> Iterator[Any]:
    """Yield the tasks that these objects refer to, except through `hidden` ones; nearest first.

    Libraries also refer to tasks that use a connection or hold a lock. So those of a `gather` count
    only if the `gather` itself is kept.
    """
    for future in _futures(roots, hidden):
        callbacks = getattr(future, "_callbacks", None) or ()
        if not any("gather." in _name(callback) for callback, _ in callbacks):
            yield future
        if not future.done():
            yield from getattr(future, "_children", ())


def _name(callback: Any) -> str:
    return str(getattr(callback, "__qualname__", ""))


def _futures(roots: list[Any], hidden: Iterable[Any]) -> Iterator[Any]:
    """Yield the futures that can be reached from these objects, but not through another future."""
    visited = set(map(id, hidden))
    opaque = (EventLoop, *_TEMPORARY)
    level = roots
    while level:
        following = []
        for referent in filter(gc.is_tracked, level):
            if id(referent) not in visited:
                visited.add(id(referent))
                kind = type(referent)  # `isinstance` would run the code of proxies
                if issubclass(kind, asyncio.Future):
                    yield referent
                elif not issubclass(kind, opaque):
                    following.append(referent)
        level = gc.get_referents(*following)


def suspended_frames(task: Any) -> Iterable[types.FrameType]:
    """Yield the frames of a suspended task, outermost first."""
    step = task.get_coro()
    while step is not None:
        kind = next((kind for kind in ("cr", "ag", "gi") if hasattr(step, f"{kind}_frame")), "")
        if not kind:  # the step of an async generator has no attribute for its generator
            step = next(
                (referent for referent in gc.get_referents(step) if hasattr(referent, "ag_frame")),
                None,
            )
            continue
        if frame := getattr(step, f"{kind}_frame"):
            yield frame
        step = getattr(step, "gi_yieldfrom" if kind == "gi" else f"{kind}_await")
