"""Runs the calls of a Python processor; `application.py` describes where its tasks come from.

`setup` and `call` are the heads of the SETUP and CALL frames (`wire.py`). `call["tests"]` has the
functions by which a router or gate chooses its routes.
"""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from . import origins
from .application import Host
from .applications import load_application
from .commit_hooks import follow_commit_hooks
from .fork_server import fork_server
from .monitoring import OPENTELEMETRY, SENTRY, flush, monitored
from .outputs import PLAIN, Emitter
from .state import State, note_changes
from .tasks import MAKE, Task
from .values import (
    JSON,
    Fault,
    Outcome,
    may_have_fractions,
    read_input,
    read_plain,
    with_digits,
    write_plain,
    write_value,
)
from .wire import Wire

if TYPE_CHECKING:
    from .event_loop import EventLoop

_SOURCE = 64 << 10
"""Characters of a function's source that are reported."""


class Python:
    """The loaded code of a processor."""

    is_spent = False
    """Whether coroutines of a failed call did not end, so the process must run no other call."""
    is_shared = False
    """Whether the process is that of a test, whose state and event loop must be left alone."""

    def __init__(self, setup: dict[str, Any]) -> None:
        from flowctl.portable.django.loading import with_models  # not importable earlier

        from .sends import Sends

        if not self.is_shared:
            note_changes()
        follow_commit_hooks()
        self.sends = Sends(setup)
        """The dispatcher that must be installed while calls run."""
        self._overrides: dict[str, str] = setup.get("overrides") or {}
        self._limit = int(setup.get("frame_cap") or 0)
        self._batches = setup.get("batches") or ()
        """The names of the functions that take lists."""
        self._imports_only = bool(setup.get("imports_only"))
        self._tasks: dict[str, Task] = {}
        self._loop: EventLoop | None = None
        self._state: State | None = None
        host = Host(setup, self.sends, self._wait, self.is_shared)
        self._application = with_models(lambda: load_application(host))
        self._values = setup.get("values")  # after the import, which may fork beat

    def describe(self, names: Iterable[str]) -> list[dict[str, Any]]:
        """Return the tasks with these names; raises Fault if one is missing.

        The hooks of their apps run, so this raises what these do.
        """
        from flowctl.portable.django import loading as django

        self._application.prepare()
        django.set_up()
        tasks = [self._show(name) for name in names]
        if self._imports_only:
            return tasks

        self.sends.tasks = [task.declared for task in self._tasks.values() if task.declared]
        fork_server.serve()
        self.sends.pid = os.getpid()
        self._application.start([*self._tasks.values()])
        if self._loop is not None:
            self._loop.end_call(has_failed=False)
        if django.is_set_up() and not self.is_shared:  # a test keeps its transaction
            from flowctl.portable.django.connections import renewing

            self.start = renewing(self.start)  # type: ignore[method-assign]
        self._state = None if self.is_shared else State()
        return tasks

    def run(self, wire: Wire, call: dict[str, Any], body: bytes) -> Outcome:
        """Run one call, and undo what it did to the state of the process."""
        call["wire"] = wire  # first: a background thread may send at once
        has_failed = True
        self.sends.running = call
        origin = origins.Origin(call["id"])
        token = origins.of_context.set(origin)

        try:
            if SENTRY in sys.modules or OPENTELEMETRY in sys.modules:
                with monitored(call):
                    outcome = self._complete(self.start(wire, call, body))
            else:
                outcome = self._complete(self.start(wire, call, body))
            has_failed = False
            outcome.sends = call.get("sends")
            return outcome
        finally:
            with self.sends.requesting:
                self.sends.running = None
            origin.has_ended = True
            origins.of_context.reset(token)
            if self._loop is not None and not self._loop.end_call(has_failed=has_failed):
                self._loop = None
                self.is_spent = True
            if self._state is not None:
                self._state.restore()

    def run_until_frame(self, wire: Wire) -> None:
        """Between calls: run the event loop of async functions, if any, until a frame arrives."""
        if self._loop is not None:
            self.sends.idle_wire = wire
            try:
                self._loop.run_until_frame(wire)
            finally:
                self.sends.idle_wire = None

    def reset(self) -> None:
        """Go back to the state in which loading left the process."""
        self._application.reset()
        if self._state is not None:
            self._state.restore()

    def start(self, wire: Wire, call: dict[str, Any], body: bytes) -> Outcome | Awaitable[Outcome]:
        """Run a call as far as that needs no event loop.

        Return its outcome, or a coroutine for the rest.

        Every kind of executor runs its calls by this method, also several at once: it keeps no
        state of a call.
        """
        call["wire"] = wire
        call["values"] = self._values

        if "tests" in call:
            return self._test(call, body)
        if "batch" in call or self._application.starts_calls:
            task: Any = self._tasks.get(call["task"]) or self._find(call["task"])
            return task.start(call, body, self._limit)  # type: ignore[no-any-return]

        function = self._tasks.get(call["task"]) or self._find(call["task"])
        result, offered = self._call(function, call, body)
        write = write_value if function.is_typed else write_plain
        if not offered and type(result) in PLAIN and "credits" not in call:
            content_type, body = write(result, self._limit, call)
            return Outcome(content_type, body)

        emitter = Emitter(wire, call, offered, self._limit, is_typed=function.is_typed)
        if inspect.isgenerator(result):
            return emitter.finish(emitter.exhaust(result), True)
        if inspect.isasyncgen(result) or inspect.isawaitable(result):
            return _finish_async(result, emitter)
        return emitter.finish(result, False)

    def _complete(self, started: Outcome | Awaitable[Outcome]) -> Outcome:
        return started if isinstance(started, Outcome) else self._wait(started)

    def _call(self, task: Task, call: dict[str, Any], body: bytes) -> tuple[Any, dict[str, Any]]:
        if task.keeps_digits and ("parts" in call or may_have_fractions(body)):
            return with_digits(call, lambda: self._call_task(task, call, body))
        return self._call_task(task, call, body)

    @staticmethod
    def _call_task(task: Task, call: dict[str, Any], body: bytes) -> tuple[Any, dict[str, Any]]:
        if task.is_typed or task.reads_json:
            value = read_input(call, body, keeps_marks=task.is_typed)
        else:
            value = read_plain(call, body)

        offered = {name: MAKE[name](call) for name in task.offers} if task.offers else {}
        return task.call(value, call, offered), offered

    def _test(self, call: dict[str, Any], body: bytes) -> Outcome:
        """Pass on the input unchanged, with the names of the functions that it satisfies."""
        routes = []
        for name, test in call["tests"].items():
            answer = self._call(self._tasks.get(test) or self._find(test), call, body)[0]
            if self._wait(answer) if inspect.isawaitable(answer) else answer:
                routes.append(name)
        if "parts" in call:
            return Outcome(
                *write_value(read_input(call, body, keeps_marks=True), self._limit, call),
                False,
                routes,
            )
        return Outcome(call.get("content_type", JSON), body, False, routes)

    def commands(self) -> list[str]:
        """Return the names of the application's remote control commands."""
        return self._application.commands()

    def run_command(self, wire: Wire, command: dict[str, Any]) -> None:
        """Handle a COMMAND frame."""
        wire.reply_to_command(self._application.run_command(command))

    def stop(self) -> None:
        """Stop the application, and cancel the background tasks of async functions."""
        if not self._imports_only:
            self._application.stop()
        if self._loop is not None:
            self._loop.stop()
        flush()

    def _find(self, name: str) -> Task:
        return self._tasks.setdefault(name, self._application.task(name))

    def _show(self, name: str) -> dict[str, Any]:
        try:
            task = self._find(name)
        except Fault as fault:
            if fault.kind not in ("override", "annotation"):
                raise
            if fault.kind == "annotation":
                sys.stderr.write(f"warning: all calls of this task will fail: {fault}\n")
            # Only the calls of this task fail, each with this reason.
            task = self._application.faulty_task(name)

        return {
            "name": name,
            "module": task.module or self._application.module_of(name),
            "arguments": task.arguments,
            **({"result": task.result_schema} if task.result_schema else {}),
            **({"is_batch": True} if name in self._batches else {}),
            "source": "" if self.is_shared else source_of(task.function),
        }

    def is_async(self, call: dict[str, Any]) -> bool:
        """Return whether `start` runs no user code for a call, so cannot block the event loop."""
        task = self._tasks.get(call["task"])
        return task is not None and "tests" not in call and task.is_async

    def event_loop(self) -> EventLoop:
        """Return the event loop of its async functions and hooks."""
        if self._loop is None or self._loop.is_closed:
            from .event_loop import EventLoop  # asyncio takes time to load

            self._loop = EventLoop(self._application.owner, is_shared=self.is_shared)
        return self._loop

    def _wait(self, awaitable: Any) -> Any:
        return self.event_loop().run(_await(awaitable))


async def _finish_async(result: Any, emitter: Emitter) -> Outcome:
    if inspect.isasyncgen(result):
        await emitter.exhaust_async(result)
        return emitter.finish(None, True)
    return emitter.finish(await result, False)


async def _await(awaitable: Any) -> Any:
    return await awaitable


def source_of(function: Any) -> str:
    """Return the source of a function, or an empty text."""
    with suppress(OSError, TypeError):
        return inspect.getsource(function)[:_SOURCE]
    return ""
