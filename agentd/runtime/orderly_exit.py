"""Lets an executor exit as Python does: `atexit` handlers run, and buffers of files are written."""

from __future__ import annotations

import atexit
import gc
import io
import os
import signal
import sys
import threading
import traceback
import weakref
from types import FrameType
from typing import Any, NoReturn

from .console import flush

THREAD_SECONDS = 5.0
"""Seconds for which the exit waits for threads that are no daemons."""
BUFFERED = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
_CHECK_INTERVAL = 0.05
frozen_files: weakref.WeakSet[Any] = weakref.WeakSet()
"""The files from before `gc.freeze`, which `gc` no longer lists."""


def flush_files_at_exit() -> None:
    """Flush open files after all `atexit` handlers that are registered later.

    Python loses the buffer of a file in a reference cycle, or one that a remaining thread refers
    to.
    """
    atexit.register(_flush_files)


def _flush_files() -> None:
    files = [file for file in gc.get_objects() if type(file) in BUFFERED]
    flush(*files, *frozen_files, sys.stdout, sys.stderr)


def exit_without_teardown(status: int) -> NoReturn:
    """Exit after threads and `atexit` handlers, but destroy no objects.

    In a forked process that would copy all pages, and remove temporary files of its relatives.
    """
    try:
        try:
            vars(threading)["_shutdown"]()
        except TimeoutError as error:
            sys.stderr.write(f"{error}\n")
        atexit._run_exitfuncs()  # noqa: SLF001
    finally:
        os._exit(status)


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
