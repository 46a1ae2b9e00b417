"""Reports the line that blocks the event loop of many calls, and the lines of long calls."""

from __future__ import annotations

import asyncio
import collections
import inspect
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from types import FrameType

from .call_threads import frame_of
from .event_loop import suspended_frames
from .failures import describe_line, foreign_frames, frames_of_call, is_installed, line_of_call
from .interrupts import LINE_INTERVAL
from .running_call import RunningCall
from .values import encode
from .wire import BLOCKED, Wire

INTERVAL = 0.1
"""Seconds that the loop has to answer."""
TOLERATED = 0.5
PERIOD = 3.0
"""The loop is reported when it was blocked for `TOLERATED` seconds within so many seconds."""
_ASYNC = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class LoopWatch:
    """Runs in a thread, while there are `calls`.

    `on_block` gets the seconds for which the loop has not answered.
    """

    def __init__(
        self,
        wire: Wire,
        loop: asyncio.AbstractEventLoop,
        calls: dict[str, RunningCall],
        on_block: Callable[[float], None],
    ) -> None:
        self._wire = wire
        self._loop = loop
        self._calls = calls
        self._on_block = on_block
        self.on_check: Callable[[], None] = lambda: None
        """Called after each check of the loop."""
        self._has_calls = threading.Event()
        self._has_answered = True
        self._probed_at = 0.0
        self._blocks: list[tuple[float, float, str]] = []
        """End, seconds and place of each block that was not reported."""
        self._lines_due = 0.0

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
                    self._report_lines()
                    self.on_check()

    def _check(self) -> None:
        began = time.monotonic()
        if self._has_answered:
            self._has_answered = False
            self._probed_at = began
            self._loop.call_soon_threadsafe(setattr, self, "_has_answered", True)
        time.sleep(INTERVAL)  # noqa: TID251 - a daemon thread
        if not self._has_answered:
            frame = blocking_frame(frame_of(threading.main_thread().ident or 0))
            if frame:
                self._add_block(began, describe_line(frame))
                self._on_block(time.monotonic() - self._probed_at)

    def _report_lines(self) -> None:
        """Report where the oldest call of each task is, if it is long."""
        now = time.perf_counter()
        if now < self._lines_due:
            return
        self._lines_due = now + LINE_INTERVAL
        oldest: dict[str, RunningCall] = {}
        for call in list(self._calls.values()):
            if now - call.started < LINE_INTERVAL:
                break
            oldest.setdefault(call.head["task"], call)
        for call in oldest.values():
            place = self._line_of(call)
            head = encode({"id": call.head["id"], "place": place, "limit": call.time_limit})
            # With the ID of a call that the worker has ended, the frame would mean a blocked loop.
            with self._wire.lock:
                if not (call.has_ended or call.error):
                    self._wire.send(BLOCKED, head)

    def _line_of(self, call: RunningCall) -> str:
        task = call.task
        if task is None:
            return line_of_call(frames_of_call(frame_of(call.thread)))
        if asyncio.current_task(self._loop) is task:
            return line_of_call(frames_of_call(frame_of(threading.main_thread().ident or 0)))
        return line_of_call(list(suspended_frames(task))[::-1])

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
    """Return the innermost frame of the user's code in a stack.

    Of an installed package, return its innermost coroutine.
    """
    frames = foreign_frames(frames_of_call(innermost))
    user_frames = [frame for frame in frames if not is_installed(frame)]
    coroutines = [frame for frame in frames if frame.f_code.co_flags & _ASYNC]
    return next(iter(user_frames or coroutines), None)
