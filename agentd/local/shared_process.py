"""Runs code in the process of a test, with its modules, mocks and variables, which it restores.

"The code" is the code of the processors, as opposed to the test. Each has a `Dispatcher` for
`task.send`: a send of the code is added to the running call, and a send of the test starts a run.
"""

import logging
import os
import sys
import threading
import weakref
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from pathlib import Path
from types import ModuleType
from typing import Any

from agentd.local.debugger_clock import is_at_prompt
from agentd.local.lasting_loop import LastingLoop
from agentd.local.module_isolation import ProcessorContext
from agentd.runtime.child_processes import preparing_processes
from agentd.runtime.commit_hooks import is_after_commit
from agentd.runtime.event_loop import EventLoop
from agentd.runtime.exception_groups import ungrouped
from agentd.runtime.functions import Python
from agentd.runtime.running_loop import running_loop_hidden
from agentd.runtime.values import Outcome
from agentd.runtime.wire import Wire
from flowctl.portable.formats.failure_values import is_input
from flowctl.portable.tasks import sending

log = logging.getLogger("flowctl")

_MAX_WAIT_FOR_CALL = 5.0
"""Seconds after which the running code is assumed to wait for an unknown thread that sends."""
_PAUSE = 0.05
_IS_CODE: ContextVar[bool] = ContextVar("flowctl_is_code", default=False)
_THREADS_OF_CODE: weakref.WeakSet[threading.Thread] = weakref.WeakSet()


class SharedPython(Python):
    """Keeps the exceptions of calls, and finds functions that are replaced between calls."""

    is_shared = True

    def __init__(self, setup: dict[str, Any], context: ProcessorContext | None) -> None:
        super().__init__(setup)
        self._context = context
        self.errors: dict[str, BaseException] = {}
        """By call; that of its last attempt."""
        self.test_outcome: BaseException | None = None
        """What `pytest.fail`, `skip` or the test's time limit raised in a call.

        No retry may hide it.
        """

    @property
    def keeps_locals(self) -> bool:
        """Whether pytest is to show the variables of failed calls: `--pdb` or `--showlocals`."""
        debugger = getattr(sys.modules.get("_pytest.debugging"), "pytestPDB", None)
        options = getattr(getattr(debugger, "_config", None), "option", None)
        return any(getattr(options, name, False) for name in ("usepdb", "showlocals"))

    def describe(self, names: Iterable[str]) -> list[dict[str, Any]]:
        """Return the tasks with these names, after the hooks of their apps have run."""
        tasks = super().describe(names)
        if isinstance(self._loop, LastingLoop):
            self._loop.end_replaced_tasks()
        return tasks

    def event_loop(self) -> EventLoop:
        """Return the event loop of the test process."""
        if self._loop is None or self._loop.is_closed:
            self._loop = LastingLoop(self._application.owner, self._modules_of_flow)
        return self._loop

    def _modules_of_flow(self) -> list[ModuleType]:
        """Return the modules that each flow loads again."""
        context = self._context
        if not (context and context.sources):
            return []
        return [module for name, module in sys.modules.copy().items() if _is_own(context, name)]

    def run(self, wire: Wire, call: dict[str, Any], body: bytes) -> Outcome:
        """Run one call; its exception is logged."""
        name = call["task"]
        if name in self._tasks and not (self._tasks[name].declared or name in self._overrides):
            del self._tasks[name]

        self.errors.pop(call["id"], None)
        token = is_after_commit.set(False)  # the test may have sent this call from `on_commit`
        try:
            return super().run(wire, call, body)
        except BaseException as error:
            self.errors[call["id"]] = error
            of_pytest = getattr(sys.modules.get("_pytest.outcomes"), "OutcomeException", ())
            for raised in ungrouped(error):
                if isinstance(raised, of_pytest):
                    self.test_outcome = raised
            if not all(map(is_input, ungrouped(error))):  # a handler passes it on
                log.warning("%s raised an exception", name, exc_info=error)
            raise
        finally:
            is_after_commit.reset(token)


class _ByThread:
    """A dispatcher while code runs: other threads wait for its end, then send as the test."""

    def __init__(self, of_code: sending.Dispatcher) -> None:
        self._of_code = of_code
        self._of_test = sending.dispatcher()
        self.ended = threading.Event()

    def __getattr__(self, name: str) -> Any:
        if not _is_code() and self._wait_for_end():
            return getattr(self._of_test, name)
        return getattr(self._of_code, name)

    def _wait_for_end(self) -> bool:
        """Return whether the code has ended in time; the wait starts again after each prompt."""
        waited = 0.0
        while waited < _MAX_WAIT_FOR_CALL:
            if self.ended.wait(_PAUSE):
                return True
            waited = 0.0 if is_at_prompt() else waited + _PAUSE
        return False


def _is_code() -> bool:
    return _IS_CODE.get() or threading.current_thread() in _THREADS_OF_CODE


@contextmanager
def installed_for_code(dispatcher: sending.Dispatcher) -> Iterator[None]:
    """Install a dispatcher for this thread and those that it starts.

    Python does not record the parent of a thread.
    """
    by_thread: Any = _ByThread(dispatcher)
    start = threading.Thread.start
    token = _IS_CODE.set(True)

    def start_and_record(self: threading.Thread) -> None:
        if _is_code():
            _THREADS_OF_CODE.add(self)
        start(self)

    threading.Thread.start = start_and_record  # type: ignore[method-assign]
    try:
        with sending.installed(by_thread):
            yield
    finally:
        threading.Thread.start = start  # type: ignore[method-assign]
        _IS_CODE.reset(token)
        by_thread.ended.set()


class SharedSwitcher:
    """Adds the paths, variables and folder of one processor at a time to those of the test."""

    def __init__(self) -> None:
        self._context: ProcessorContext | None = None
        self._undo = ExitStack()

    def show(self, context: ProcessorContext | None) -> None:
        """Switch to `context`; None returns to the test."""
        if self._context is context:
            return
        self._undo.close()
        self._context = context
        if context is None:
            return
        self._undo.callback(os.chdir, Path.cwd())
        self._undo.callback(sys.path.__setitem__, slice(None), list(sys.path))
        self._undo.enter_context(_variables(context.environment))
        self._undo.enter_context(preparing_processes())
        # An async test waits meanwhile, and functions expect no loop to run.
        self._undo.enter_context(running_loop_hidden())
        if context.sources:
            self._undo.enter_context(_private_modules(context))
        sys.path[:0] = [*context.sources, *context.packages]
        os.chdir(context.folder)


@contextmanager
def _variables(values: Mapping[str, str]) -> Iterator[None]:
    before = dict(os.environ)
    os.environ.update(values)
    try:
        yield
    finally:
        after = dict(os.environ)  # each reading decodes all variables
        for name in after.keys() - before.keys():
            del os.environ[name]
        os.environ.update(before.items() - after.items())


@contextmanager
def _private_modules(context: ProcessorContext) -> Iterator[None]:
    """Show the modules of code that the test cannot import, in place of others with their names."""
    package = _package(context)
    is_in_files = any(
        Path(folder, package).is_dir() or Path(folder, f"{package}.py").exists()
        for folder in context.sources
    )

    names = {name for name in sys.modules if is_in_files and name.partition(".")[0] == package}
    hidden = {n: sys.modules.pop(n) for n in names | (context.modules.keys() & sys.modules.keys())}
    common = set(sys.modules)
    sys.modules.update(context.modules)

    try:
        yield
    finally:
        new = [name for name in sys.modules.keys() - common if _is_own(context, name)]
        context.modules = {name: sys.modules.pop(name) for name in new}
        sys.modules.update(hidden)


def _package(context: ProcessorContext) -> str:
    return context.program.partition(":")[0].partition(".")[0]


def _is_own(context: ProcessorContext, name: str) -> bool:
    """Return whether a module is part of the code, not of a virtual environment in its folder."""
    file = getattr(sys.modules[name], "__file__", None)
    if file is None:
        return name.partition(".")[0] == _package(context)
    return "site-packages" not in file and context.owns(sys.modules[name])
