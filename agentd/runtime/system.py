"""What this folder needs of the operating system and Windows lacks.

Executors run on Linux. Local runs, tests and the import of an application use parts of this folder
on macOS and Windows, too.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any

Handler = Callable[[int, "FrameType | None"], Any]

if sys.platform == "win32":
    import threading

    ALARM = 14
    """The number that the handler of an `alarm` gets."""
    USER_SIGNAL = 0
    """None that one thread could send to another."""

    def signal_thread(thread: int) -> None:
        """Do nothing: there is no `USER_SIGNAL`."""

    def has_timer() -> bool:
        """Return False: there is no interval timer."""
        return False

    def stop_timer() -> None:
        """Do nothing: there is no interval timer."""

    def read_time_zone() -> None:
        """Do nothing: a process cannot change its zone."""

    def raw_variables() -> dict[Any, Any]:
        """Return the environment variables as they are stored."""
        return dict(os.environ)

    @contextmanager
    def alarm(seconds: float, interval: float, handler: Handler) -> Iterator[None]:
        """Call `handler` in the main thread after `seconds`, and then at each `interval`.

        A thread raises SIGINT, the only signal that ends a `time.sleep`. Other blocking calls
        return first.
        """
        has_ended = threading.Event()
        is_due = threading.Event()

        def handle(number: int, frame: FrameType | None) -> None:
            if is_due.is_set():
                is_due.clear()
                handler(ALARM, frame)
            elif callable(before):  # Ctrl-C
                before(number, frame)

        def ring() -> None:
            pause = seconds
            while not has_ended.wait(pause):
                pause = interval
                if signal.getsignal(signal.SIGINT) is handle:  # a debugger may have taken it
                    is_due.set()
                    signal.raise_signal(signal.SIGINT)

        before = signal.signal(signal.SIGINT, handle)
        thread = threading.Thread(target=ring, name="alarm", daemon=True)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()
            signal.signal(signal.SIGINT, before)

else:
    # Bound now: user code may shadow the modules, and eventlet removes `poll`.
    import fcntl as fcntl
    import resource as resource
    from select import POLLIN, poll
    from signal import ITIMER_REAL, getitimer, setitimer

    ALARM = int(signal.SIGALRM)
    USER_SIGNAL = int(signal.SIGUSR1)

    def signal_thread(thread: int) -> None:
        """Send `USER_SIGNAL` to a thread."""
        signal.pthread_kill(thread, USER_SIGNAL)

    def has_timer() -> bool:
        """Return whether the interval timer runs."""
        return getitimer(ITIMER_REAL) != (0.0, 0.0)

    def stop_timer() -> None:
        """Stop the interval timer."""
        setitimer(ITIMER_REAL, 0)

    def read_time_zone() -> None:
        """Apply a change of the variable TZ."""
        time.tzset()

    def raw_variables() -> dict[Any, Any]:
        """Return the environment variables as they are stored."""
        return dict(os.environb)

    @contextmanager
    def alarm(seconds: float, interval: float, handler: Handler) -> Iterator[None]:
        """Call `handler` in the main thread after `seconds`, and then at each `interval`."""
        before = signal.signal(ALARM, handler)
        timer = signal.setitimer(ITIMER_REAL, seconds, interval)
        try:
            yield
        finally:
            signal.setitimer(ITIMER_REAL, *timer)  # a test may have its own
            signal.signal(ALARM, before)

    def is_readable(file: Any) -> bool:
        """Return whether a descriptor is readable now."""
        poller = poll()
        poller.register(file, POLLIN)
        return bool(poller.poll(0))


def kill_at_end_of_parent() -> None:
    """Have the kernel kill this process when its parent ends; only Linux can."""
    if sys.platform == "linux":
        with suppress(ImportError, OSError, AttributeError):
            import ctypes

            ctypes.CDLL(None, use_errno=True).prctl(1, signal.SIGKILL, 0, 0, 0)  # PR_SET_PDEATHSIG


def scripts_folder() -> str:
    """Return the folder with the programs of this virtual environment."""
    return os.path.join(sys.prefix, "Scripts" if sys.platform == "win32" else "bin")
