"""The hooks of an `App`, and how they run: the same in executors, local runs and tests.

`wait` is a function that runs a coroutine to its end, in the event loop of the tasks.
"""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from functools import partial
from typing import Any


class Hooks:
    """The functions that an app declared, in their order."""

    def __init__(self) -> None:
        self.before_import: list[Callable[[], Any]] = []
        """Those that have not run yet."""
        self.on_start: list[Callable[[], Any]] = []
        self.on_stop: list[Callable[[], Any]] = []
        self.around_call: list[Callable[[Any], Any]] = []

    def prepare_import(self, wait: Callable[[Any], Any]) -> None:
        """Run the `before_import` hooks, each once in a process."""
        while self.before_import:
            _run(self.before_import[0], wait)
            del self.before_import[0]

    def start(self, wait: Callable[[Any], Any]) -> None:
        """Run the `on_start` hooks, up to the first that raises."""
        for hook in self.on_start:
            _run(hook, wait)

    def stop(self, wait: Callable[[Any], Any]) -> None:
        """Run all `on_stop` hooks, the last one first; their exceptions are printed."""
        for hook in reversed(self.on_stop):
            try:
                _run(hook, wait)
            except Exception:
                traceback.print_exc()


def _run(hook: Callable[[], Any], wait: Callable[[Any], Any]) -> None:
    if inspect.isawaitable(result := hook()):
        wait(result)


def run_task(
    task: Any, context: Any, args: Sequence[Any], kwargs: dict[str, Any], wait: Callable[[Any], Any]
) -> Any:
    """Call the function of a `Task` inside the `around_call` hooks of its app.

    `args` exclude the context.

    Returns what the function does: a result, or a coroutine or generator that the caller must run
    to its end. For a batch, `context` is a list, and the hooks get its first item.
    """
    function = task.function
    arguments = [context, *args] if task.takes_context else list(args)
    first = context[0] if isinstance(context, list) else context
    scopes = [_Scope(hook, first, wait) for hook in task.app.hooks.around_call]
    if not scopes:
        return function(*arguments, **kwargs)

    bound = partial(function, *arguments, **kwargs)
    if inspect.iscoroutinefunction(function):
        return _await(scopes, bound)
    if inspect.isasyncgenfunction(inspect.unwrap(function)):
        return _generate_async(scopes, bound)

    with ExitStack() as stack:
        for scope in scopes:
            stack.enter_context(scope)
        result = bound()
        if inspect.isgenerator(result):
            return _generate(stack.pop_all(), result)
        # A plain decorator returns the coroutine of an async function.
        return wait(result) if inspect.isawaitable(result) else result


class _Scope:
    """One hook, sync or async, around one call of either kind.

    It cannot suppress the exception of the call.
    """

    def __init__(
        self, hook: Callable[[Any], Any], context: Any, wait: Callable[[Any], Any]
    ) -> None:
        self._hook = hook
        self._context = context
        self._wait = wait

    def _open(self) -> bool:
        """Call the hook; return whether it is async."""
        returned = self._hook(self._context)
        self._manager: Any = returned
        if inspect.isgenerator(returned):
            self._manager = contextmanager(lambda: returned)()
        elif inspect.isasyncgen(returned):
            self._manager = asynccontextmanager(lambda: returned)()
        elif not (hasattr(returned, "__enter__") or hasattr(returned, "__aenter__")):
            if inspect.iscoroutine(returned):
                returned.close()
            name = getattr(self._hook, "__name__", self._hook)
            raise TypeError(f"the hook {name}() must yield once, or return a context manager")
        self._is_async = not hasattr(self._manager, "__enter__")
        return self._is_async

    def __enter__(self) -> None:
        if self._open():
            self._wait(self._manager.__aenter__())
        else:
            self._manager.__enter__()

    def __exit__(self, *error: object) -> None:
        if self._is_async:
            self._wait(self._manager.__aexit__(*error))
        else:
            self._manager.__exit__(*error)

    async def __aenter__(self) -> None:
        if self._open():
            await self._manager.__aenter__()
        else:
            self._manager.__enter__()

    async def __aexit__(self, *error: object) -> None:
        if self._is_async:
            await self._manager.__aexit__(*error)
        else:
            self._manager.__exit__(*error)


def _generate(entered: ExitStack, generator: Any) -> Any:
    with entered:
        return (yield from generator)


async def _await(scopes: list[_Scope], function: Callable[[], Any]) -> Any:
    async with AsyncExitStack() as stack:
        for scope in scopes:
            await stack.enter_async_context(scope)
        return await function()


async def _generate_async(scopes: list[_Scope], function: Callable[[], Any]) -> Any:
    async with AsyncExitStack() as stack:
        for scope in scopes:
            await stack.enter_async_context(scope)
        generator = function()
        stack.push_async_callback(generator.aclose)
        async for value in generator:
            yield value
