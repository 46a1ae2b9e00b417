"""Finds the line of code that blocks the event loop of many calls, and reports it to the worker."""

from __future__ import annotations

import asyncio
import collections
import inspect
import linecache
import os
import threading
import time
from collections.abc import Callable, Sized
from contextlib import suppress
from types import FrameType

from .call_threads import frame_of
from .failures import frames_of_call, is_ours
from .values import encode
from .wire import BLOCKED, Wire

INTERVAL = 0.1
"""Seconds that the loop has to answer."""
TOLERATED, PERIOD = 0.5, 3.0
"""The loop is reported when it was blocked for the first number of seconds within the second."""
_STANDARD = os.path.dirname(os.__file__) + os.sep
_ASYNC = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class LoopWatch:
    """Runs in a thread, while there are `calls`; `on_block` gets the seconds for which the loop has not answered."""

    def __init__(
        self,
        wire: Wire,
        loop: asyncio.AbstractEventLoop,
        calls: Sized,
        on_block: Callable[[float], None],
    ) -> None:
        self._wire, self._loop, self._calls, self._on_block = wire, loop, calls, on_block
        self._has_calls = threading.Event()
        self._has_answered, self._probed_at = True, 0.0
        self._blocks: list[tuple[float, float, str]] = []
        """End, seconds and place of each block that was not reported."""

    def wake(self) -> None:
        """Watch the loop: a call was added."""
        if not self._has_calls.is_set():
            self._has_calls.set()

    def run(self) -> None:
        """Watch until the process ends, or the loop is closed."""
        with suppress(RuntimeError):
            while self._has_calls.wait():
                self._has_calls.clear()
                while self._calls:
                    self._check()

    def _check(self) -> None:
        began = time.monotonic()
        if self._has_answered:
            self._has_answered, self._probed_at = False, began
            self._loop.call_soon_threadsafe(setattr, self, "_has_answered", True)
        time.sleep(INTERVAL)  # noqa: TID251 - a daemon thread
        if not self._has_answered:
            frame = blocking_frame(frame_of(threading.main_thread().ident or 0))
            if frame:
                self._add_block(began, _place(frame))
                self._on_block(time.monotonic() - self._probed_at)

    def _add_block(self, began: float, place: str) -> None:
        now = time.monotonic()  # much later if code in C has kept the interpreter
        self._blocks = [block for block in self._blocks if block[0] > now - PERIOD]
        self._blocks.append((now, now - began, place))
        seconds: dict[str, float] = collections.defaultdict(float)
        for _, duration, line in self._blocks:
            seconds[line] += duration
        if sum(seconds.values()) >= TOLERATED:
            self._blocks.clear()
            self._wire.send(BLOCKED, encode({"place": max(seconds, key=seconds.__getitem__)}))


def blocking_frame(innermost: FrameType | None) -> FrameType | None:
    """Return the innermost frame of the user's code in a stack; of an installed package, its innermost coroutine."""
    coroutine = None
    for frame in frames_of_call(innermost):
        path = frame.f_code.co_filename
        if not (
            is_ours(path) or path.startswith(("<frozen", "<string>")) or "flowctl/portable/" in path
        ):
            if "-packages/" in path:
                coroutine = coroutine or (frame if frame.f_code.co_flags & _ASYNC else None)
            elif not path.startswith(_STANDARD):
                return frame
    return coroutine


def _place(frame: FrameType) -> str:
    path, number = frame.f_code.co_filename, frame.f_lineno
    line = linecache.getline(path, number).strip()[:120]
    return f"{os.path.basename(path)}:{number} in {frame.f_code.co_name}" + f": {line}" * bool(line)
