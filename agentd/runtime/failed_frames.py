"""Releases the local variables of a failed call, such as a locked file that its retry needs.

An exception refers to its frames. If one of them refers to the exception, as the frames of asyncio
do through their task, all would stay until the next garbage collection.
"""

from __future__ import annotations

import gc
import inspect
import traceback
from types import FrameType

from .exception_groups import members_of

_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def release_locals(error: BaseException) -> None:
    """Clear the ended frames of an exception, of its causes, and of the exceptions in its group."""
    visited = set()
    cleared: set[FrameType] = set()
    pending = [error]

    while pending:
        error = pending.pop()
        if id(error) in visited:
            continue

        visited.add(id(error))
        causes = (error.__cause__, error.__context__)
        pending += [*members_of(error), *(cause for cause in causes if cause is not None)]

        for frame, _line in traceback.walk_tb(error.__traceback__):
            # The callers of a function that has caught an exception are not in its traceback.
            caller: FrameType | None = frame
            while caller is not None and caller not in cleared and _clear(caller):
                cleared.add(caller)
                caller = caller.f_back


def _clear(frame: FrameType) -> bool:
    """Release the variables of a frame; return False if it has not ended."""
    if _may_resume(frame):
        return False
    try:
        frame.clear()
    except RuntimeError:
        return False
    _ = frame.f_locals  # before Python 3.13, this empties the copy that `locals()` or Sentry made
    return True


def _may_resume(frame: FrameType) -> bool:
    """Return whether a frame may be that of a suspended coroutine, which `clear` would close.

    An example is the background task of a connection that has passed its exception to a call.
    """
    if not frame.f_code.co_flags & _RESUMABLE:
        return False
    # A frame takes over the code from its coroutine when that ends.
    return not any(referent is frame.f_code for referent in gc.get_referents(frame))
