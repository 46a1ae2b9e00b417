"""Logs the background tasks that end with an exception.

asyncio does that only when it deletes a task, which never happens while the code refers to it.
"""

from __future__ import annotations

import logging
import weakref
from typing import Any

from . import origins
from .failures import failure_of
from .running_call import own_call

_PATIENCE = 0.1
"""Seconds in which other code may still read the exception."""


def report_if_unread(task: Any) -> None:
    """Log the exception of an ended task soon, unless code reads it; its call has time until it ends."""
    if _is_unread(task):
        task.get_loop().call_later(_PATIENCE, _report, weakref.ref(task))


def _report(reference: weakref.ref[Any]) -> None:
    task: Any = reference()
    if not _is_unread(task):
        return
    origin = origins.of_context.get()
    if own_call() or (origin and not origin.has_ended):
        report_if_unread(task)
        return
    name = getattr(task.get_coro(), "__qualname__", task.get_name())
    traceback = failure_of(task.exception())["traceback"].rstrip()
    logging.getLogger("flowctl").error("the background task %s() has failed\n%s", name, traceback)


def _is_unread(task: Any) -> bool:
    return bool(getattr(task, "_log_traceback", False))  # asyncio has no public name for it
