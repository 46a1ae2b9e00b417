"""Lets an executor exit as Python does: `atexit` handlers run, and buffers of files are written."""

from __future__ import annotations

import atexit
import gc
import io
import signal
import sys
import threading
import traceback
from types import FrameType

from .console import flush

THREAD_SECONDS = 5.0
"""Seconds for which the exit waits for threads that are no daemons."""
_BUFFERED = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
_CHECK_INTERVAL = 0.05


def flush_files_at_exit() -> None:
    """Flush open files after all `atexit` handlers that are registered later.

    Python loses the buffer of a file in a reference cycle, or one that a remaining thread refers
    to.
    """
    atexit.register(_flush_files)


def _flush_files() -> None:
    flush(*(file for file in gc.get_objects() if type(file) in _BUFFERED), sys.stdout, sys.stderr)


def limit_wait_for_threads(seconds: float) -> None:
    """Continue the exit after these seconds: Python runs `atexit` handlers after its threads."""

    def end_wait(_number: int, frame: FrameType | None) -> None:
        places = [place for place, _ in traceback.walk_stack(frame)] if frame else []
        if places and places[-1].f_globals is vars(threading):
            raise TimeoutError(f"threads still run after {seconds:g} s; the executor exits")

    if any(not thread.daemon for thread in threading.enumerate()[1:]):
        signal.signal(signal.SIGALRM, end_wait)
        signal.setitimer(signal.ITIMER_REAL, max(seconds, _CHECK_INTERVAL), _CHECK_INTERVAL)
        atexit.register(signal.setitimer, signal.ITIMER_REAL, 0)
