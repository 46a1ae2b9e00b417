"""A clock for the time limits of a local run: it stops while a debugger waits for its user.

Debuggers announce no stop, and a trace function is no sign of one: coverage tools have one too, and
debuggers may have none. So a thread searches the stacks for the functions in
which debuggers wait. That also finds a debugger that attaches during a call.
"""

import bdb
import sys
import threading
from _thread import LockType, allocate_lock, start_new_thread  # bound before gevent replaces them
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import PurePath
from types import FrameType

from agentd.runtime.interrupts import GRACE, interrupts
from agentd.runtime.thread_frames import innermost_frames
from flowctl.base.clock import SystemClock

_INTERVAL = 0.05
"""Seconds between two searches; so much of each stop may count."""
_WAITING_FUNCTIONS = {
    "do_wait_suspend": ("pydevd",),  # the core of debugpy and PyCharm
    "wait_for_ready_to_run": ("pydevd",),
    "block_until_configuration_done": ("pydevd",),
}
"""The functions in which debuggers wait, with the names of their files; see also `_is_prompt`."""


class DebuggerClock:
    """The monotonic clock of the system, without the time at prompts; there is one instance."""

    def __init__(self) -> None:
        self._pauses: tuple[float, float | None] = (0.0, None)
        """The seconds of the ended pauses, and the start of the present one.

        One value, because a signal handler reads it and therefore cannot take a lock.
        """

    def monotonic(self) -> float:
        """Return seconds for durations and deadlines."""
        paused, paused_at = self._current_pauses()
        return (SystemClock.monotonic() if paused_at is None else paused_at) - paused

    def time_at_prompts(self) -> float:
        """Return the seconds for which the clock has stopped so far."""
        paused, paused_at = self._current_pauses()
        return paused if paused_at is None else paused + SystemClock.monotonic() - paused_at

    @contextmanager
    def watching(self, report: Callable[[bool], None] = lambda _is_paused: None) -> Iterator[None]:
        """Stop at prompts during a `with` block; `report` is told when a pause begins or ends."""
        interrupts.time_at_prompts = self.time_at_prompts
        running = allocate_lock()
        running.acquire()

        # Unknown to `threading`, because functions may join all threads that it lists.
        start_new_thread(self._watch, (running, report))
        try:
            yield
        finally:
            running.release()
            self._set_paused(False)

    def _watch(self, running: LockType, report: Callable[[bool], None]) -> None:
        was_paused = False
        _hide_from_pydevd()

        while not running.acquire(timeout=_INTERVAL):
            _hide_from_pydevd()  # it may have attached meanwhile
            is_paused = is_at_prompt()
            self._set_paused(is_paused)

            if is_paused != was_paused:
                report(is_paused)
            was_paused = is_paused

    def _current_pauses(self) -> tuple[float, float | None]:
        if self._pauses[1] is not None:  # calls that follow a prompt must not all get one time
            self._set_paused(is_at_prompt())
        return self._pauses

    def _set_paused(self, is_paused: bool) -> None:
        paused, paused_at = self._pauses
        if is_paused and paused_at is None:
            self._pauses = (paused, SystemClock.monotonic())
        elif not is_paused and paused_at is not None:
            self._pauses = (paused + SystemClock.monotonic() - paused_at, None)


debugger_clock = DebuggerClock()


class CallAlarm:
    """Judges the alarms of one call: the first after its time limit, then one each `GRACE`."""

    def __init__(self, seconds: float) -> None:
        self._expect(seconds)

    def is_due(self) -> bool:
        """Return whether an alarm counts; after time at a prompt, a later one takes its place."""
        has_paused = debugger_clock.time_at_prompts() > self._time_at_prompts
        if is_at_prompt() or (has_paused and debugger_clock.monotonic() < self._due):
            return False

        self._expect(GRACE)
        return True

    def _expect(self, seconds: float) -> None:
        self._due = debugger_clock.monotonic() + seconds
        self._time_at_prompts = debugger_clock.time_at_prompts()


def is_at_prompt() -> bool:
    """Return whether a debugger has stopped a thread of this process."""
    return any(map(_waits_in_debugger, innermost_frames().values()))


def _waits_in_debugger(frame: FrameType | None) -> bool:
    while frame is not None:
        files = _WAITING_FUNCTIONS.get(frame.f_code.co_name)
        if _is_prompt(frame) or (files and PurePath(frame.f_code.co_filename).stem in files):
            return True
        frame = frame.f_back
    return False


def _is_prompt(frame: FrameType) -> bool:
    """Return whether a frame is the prompt of pdb, or of a debugger that extends it or its base."""
    is_interaction = frame.f_code.co_name == "interaction"
    return is_interaction and issubclass(type(frame.f_locals.get("self")), bdb.Bdb)


def _hide_from_pydevd() -> None:
    """Keep this thread running when the debugger of an editor stops all others."""
    if "pydevd" in sys.modules:
        marks = {"pydev_do_not_trace": True, "is_pydev_daemon_thread": True}
        vars(threading.current_thread()).update(marks)
