"""Failures of calls and places in their code, as reported to the worker."""

from __future__ import annotations

import json
import linecache
import os
import sys
import traceback
from collections.abc import Iterable, Sequence
from itertools import dropwhile
from types import FrameType
from typing import Any

from .exception_groups import paths_in
from .values import Fault, ProgramError

_MESSAGE = 8192
TRACEBACK = 64 << 10
_LONGEST_WAIT = 1e10
"""Replaces infinity, which JSON lacks; the worker applies the limits."""
EXPIRED_WHILE_WAITING = "it expired while it waited for a worker"
"""The message for a call that is past its `expires`, be it flowctl's or Celery's."""
GAP = "\n...\n"
"""Replaces the middle of a text that is too long."""
_FOLDER = os.path.dirname(os.path.abspath(__file__)) + os.sep
_MAIN_LOOPS = (_FOLDER + "main.py", _FOLDER + "many_calls.py")
_RUN_USER_CODE = (
    "importlib/__init__.py",
    "asyncio/base_events.py",
    "flowctl/portable/django/loading.py",
    "flowctl/portable/tasks/hooks.py",
    "agentd/local/shared_process.py",
)
"""Files outside this folder through which the executor runs the user's code."""
_FAILURE_VALUES = "flowctl.portable.formats.failure_values"
"""Not imported: most functions do not need it."""
_RETRY = "flowctl.portable.tasks.attempts.Retry"
_FAIL = "flowctl.portable.tasks.attempts.Fail"
_OF_TASK_GROUP = "unhandled errors in a TaskGroup"
"""Begins the message of the groups of asyncio and anyio."""
_STANDARD = os.path.dirname(os.__file__) + os.sep


def explain(error: BaseException) -> str:
    """Return the message of an exception, even if its class cannot produce one."""
    try:
        text = str(error)
    except BaseException:
        text = "<the exception cannot be shown>"
    return excerpt(text, _MESSAGE) or type(error).__name__


def excerpt(text: str, most: int) -> str:
    """Return a text, without its middle if it has more characters than `most`."""
    half = (most - len(GAP)) // 2
    return text if len(text) <= most else text[:half] + GAP + text[-half:]


def trace(error: BaseException, groups: Sequence[BaseException] = ()) -> str:
    """Return the traceback, beginning with the first frame of the user's code.

    The frames of the `groups` around the exception precede its own.
    """
    try:
        shown = traceback.TracebackException(type(error), error, error.__traceback__)
        shown.stack[:0] = [
            frame for group in groups for frame in traceback.extract_tb(group.__traceback__)
        ]
        shown.stack[:] = list(dropwhile(lambda frame: is_ours(frame.filename), shown.stack))
        text = "".join(shown.format())
    except Exception:  # memory or the stack may be exhausted, or the exception cannot be shown
        return type(error).__name__ + "\n"
    return excerpt(text, TRACEBACK)


def stack_of(frame: FrameType | None) -> str:
    """Return the traceback of the running call, whose innermost frame is `frame`."""
    return format_frames(reversed(frames_of_call(frame)))


def frames_of_call(frame: FrameType | None) -> list[FrameType]:
    """Return a stack up to the main loop of the executor, innermost first."""
    frames = []
    while frame is not None and frame.f_code.co_filename not in _MAIN_LOOPS:
        frames.append(frame)
        frame = frame.f_back
    return frames


def format_frames(frames: Iterable[FrameType]) -> str:
    """Return a traceback without an exception, and without frames of the executor."""
    places = [(frame, frame.f_lineno) for frame in frames if not is_ours(frame.f_code.co_filename)]
    lines = traceback.StackSummary.extract(iter(places)).format()
    return excerpt("".join(["Traceback (most recent call last):\n", *lines]), TRACEBACK)


def is_ours(path: str) -> bool:
    """Return whether a file belongs to the executor, or to what it runs the user's code with."""
    return path.startswith((_FOLDER, "<frozen importlib")) or path.endswith(_RUN_USER_CODE)


def line_of_call(stack: Sequence[FrameType]) -> str:
    """Describe the first line of the user's code in a stack, or else of an installed package.

    The text is empty if there is none.
    """
    frames = foreign_frames(stack)
    user_frames = [frame for frame in frames if not is_installed(frame)]
    return describe_line((user_frames or frames)[0]) if frames else ""


def describe_line(frame: FrameType) -> str:
    """Return the file, line number, function and code at which a frame is."""
    path = frame.f_code.co_filename
    number = frame.f_lineno or 0
    place = f"{os.path.basename(path)}:{number} in {frame.f_code.co_name}"
    line = linecache.getline(path, number).strip()[:120]
    return f"{place}: {line}" if line else place


def foreign_frames(frames: Iterable[FrameType]) -> list[FrameType]:
    """Return the frames that belong neither to flowctl nor to the standard library."""
    foreign = []
    for frame in frames:
        path = frame.f_code.co_filename
        is_standard = path.startswith(_STANDARD) and not is_installed(frame)
        is_generated = path.startswith(("<frozen", "<string>"))
        if not (is_ours(path) or "flowctl/portable/" in path or is_standard or is_generated):
            foreign.append(frame)
    return foreign


def is_installed(frame: FrameType) -> bool:
    """Return whether a frame belongs to an installed package."""
    return f"-packages{os.sep}" in frame.f_code.co_filename


def failure_of(error: BaseException) -> dict[str, Any]:
    """Return type, base classes, message and traceback of the exception that ended a call.

    A group counts as the first of its exceptions in the order of `_rank`. Its other kinds of
    exceptions are in `others`, because only the worker knows which of them `retry.on` covers.
    """
    paths = list(paths_in(error))
    if len(paths[0]) == 1:
        return _single_failure(error)
    kinds: dict[tuple[type, ...], tuple[BaseException, ...]] = {}
    for path in paths:
        kinds.setdefault(tuple(map(type, path)), path)
    is_wrapper = len(paths) == 1 and explain(error).startswith(_OF_TASK_GROUP)
    overview = "" if is_wrapper else f"{trace(error)}\nThe call failed with this one of them:\n\n"
    wait = max(_retry_after(raised) for path in paths for raised in path)
    first, *others = sorted(
        ({**_member_failure(path, overview), "retry_after": wait} for path in kinds.values()),
        key=_rank,
    )
    return {**first, "others": others}


def _member_failure(path: Sequence[BaseException], overview: str) -> dict[str, Any]:
    """Return the failure for the last exception of a path, with the classes of its groups."""
    *groups, error = path
    failure = _single_failure(error, groups)
    failure["traceback"] = excerpt(overview + failure["traceback"], TRACEBACK)
    if "classes" in failure:
        failure["classes"][:0] = [name for group in groups for name in _class_names(type(group))]
        # A subclass, such as the validation error of a library, says more than its parts.
        plain = (BaseExceptionGroup, ExceptionGroup)
        if named := [group for group in groups if type(group) not in plain]:
            message = f"{explain(named[0])}: {failure['type']}: {failure['message']}"
            failure.update(type=type(named[0]).__name__, message=excerpt(message, _MESSAGE))
    return failure


def _rank(failure: dict[str, Any]) -> tuple[bool, ...]:
    """Order failures: the final ones, other errors, `Retry`, and then cancelled tasks."""
    classes = failure.get("classes", ())
    is_final = failure.get("is_final") or _FAIL in classes
    return not is_final, failure["type"] == "CancelledError", _RETRY in classes


def _single_failure(error: BaseException, groups: Sequence[BaseException] = ()) -> dict[str, Any]:
    if isinstance(error, ProgramError):
        classes = _class_names(Exception)
        return {"type": error.kind, "classes": classes, "message": explain(error), "traceback": ""}
    if isinstance(error, Fault):
        cause = error.__cause__
        shown = trace(cause) if cause is not None and error.kind == "override" else ""
        return {"type": error.kind, "message": explain(error), "traceback": shown}

    module = sys.modules.get(_FAILURE_VALUES)
    if module and isinstance(error, module.Failure):
        return {**_raised_failure(error, groups), "is_input": module.is_input(error)}

    kind = type(error)
    return {
        "type": kind.__name__,
        "classes": _class_names(kind),
        "message": explain(error),
        "traceback": trace(error, groups),
        "retry_after": _retry_after(error),
    }


def _class_names(kind: type[BaseException]) -> list[str]:
    return [f"{cls.__module__}.{cls.__qualname__}" for cls in kind.__mro__[:-1]]


def _raised_failure(failure: Any, groups: Sequence[BaseException]) -> dict[str, Any]:
    """Return the same for a `flowctl.Failure`; the worker knows whether a handler has raised it."""
    shown = f"{failure.traceback}\nIt was raised again:\n\n" if failure.traceback else ""
    return {
        "type": excerpt(failure.type, _MESSAGE),
        "message": excerpt(failure.message, _MESSAGE),
        "traceback": excerpt(shown + trace(failure, groups), TRACEBACK),
        "is_final": True,
        "details": json.dumps(failure.details, ensure_ascii=False, default=repr),
        "has_literal_type": _has_literal_type(failure),
    }


def _has_literal_type(failure: Any) -> bool:
    """Return whether the type of a failure is written in a function that it has passed."""
    entry = failure.__traceback__
    while entry is not None:
        constants = entry.tb_frame.f_code.co_consts
        if any(type(constant) is str and constant == failure.type for constant in constants):
            return True
        entry = entry.tb_next
    return False


def _retry_after(error: BaseException) -> float:
    """Return the seconds that an exception requests before the next attempt."""
    try:
        seconds = float(error.retry_after)  # type: ignore[attr-defined]
    except Exception:
        return 0.0
    return min(seconds, _LONGEST_WAIT) if seconds > 0 else 0.0
