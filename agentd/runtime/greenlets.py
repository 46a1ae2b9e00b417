"""Code that uses gevent or eventlet.

After their patch, each "thread" is a greenlet of the main thread.

A greenlet runs until it waits by a patched function, so the executor must not wait in any other
way.
"""

from __future__ import annotations

import sys
import weakref
from contextlib import suppress
from contextvars import Context, ContextVar
from functools import cache
from importlib import import_module
from typing import Any

_of_calls: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
"""The greenlets that have run calls, by their identifiers as threads."""


def library() -> str:
    """Return the package that has replaced threads with greenlets; empty if they are real."""
    gevent: Any = sys.modules.get("gevent.monkey")
    if gevent and gevent.is_module_patched("threading"):
        return "gevent"
    eventlet: Any = sys.modules.get("eventlet.patcher")
    return "eventlet" if eventlet and eventlet.is_monkey_patched("thread") else ""


def prepare_many_calls() -> None:
    """Patch threads if only sockets are, as Celery's pool does.

    The sockets of gevent cannot change their thread.
    """
    with suppress(ImportError):
        import_module("gevent")  # `pass_on` would miss the import by a task
    gevent: Any = sys.modules.get("gevent.monkey")
    if gevent and gevent.is_module_patched("socket") and not library():
        gevent.patch_thread()


def wait_for_data(descriptor: int) -> None:
    """Let the other greenlets run until a descriptor is readable."""
    if library() == "gevent":
        import_module("gevent.socket").wait_read(descriptor)
    else:
        import_module("eventlet.hubs").trampoline(descriptor, read=True)


def register(thread: int) -> None:
    """Note the present greenlet, whose identifier this is, for `find`."""
    _of_calls[thread] = import_module("greenlet").getcurrent()


def find(thread: int) -> Any:
    """Return a greenlet that was registered; None for a real thread."""
    return _of_calls.get(thread)


def raise_in_task(error: BaseException) -> None:
    """In a signal handler: raise an exception in the main greenlet, even if another one runs."""
    present = import_module("greenlet").getcurrent() if library() else None
    if present is None or present.parent is None:
        raise error
    while present.parent is not None:
        present = present.parent
    throw(present, error)


def throw(greenlet: Any, error: BaseException | type[BaseException]) -> None:
    """Raise an exception in a greenlet that waits, as soon as the present one waits too."""

    def unless_ended() -> None:
        if greenlet:
            greenlet.throw(error)

    if library() == "gevent":
        import_module("gevent").get_hub().loop.run_callback(unless_ended)
    else:
        import_module("eventlet.hubs").get_hub().schedule_call_global(0, unless_ended)


def pass_on(*variables: ContextVar[Any]) -> None:
    """Let new greenlets inherit these variables, which name their call.

    They start with an empty context.
    """
    for package in ("gevent", "eventlet"):
        if package in sys.modules:
            _follow_spawns(package, variables)


@cache
def _follow_spawns(package: str, variables: tuple[ContextVar[Any], ...]) -> None:
    def inherit(greenlet: Any) -> None:
        if greenlet.gr_context is None:
            greenlet.gr_context = Context()
            for variable in variables:
                greenlet.gr_context.run(variable.set, variable.get())

    if package == "gevent":
        import_module("gevent").Greenlet.add_spawn_callback(inherit)
        return
    green_thread = import_module("eventlet.greenthread").GreenThread
    initialize = green_thread.__init__

    def initialize_in_call(greenlet: Any, parent: Any) -> None:
        initialize(greenlet, parent)
        inherit(greenlet)

    green_thread.__init__ = initialize_in_call
