"""Raises a timeout or a cancellation in the running function, so that it can clean up.

The worker sends a signal, and kills the executor if it has not ended after a grace period. A thread
reports where a long call is; a signal for that would interrupt the system calls of healthy ones.
"""

from __future__ import annotations

import _thread
import faulthandler
import signal
from collections.abc import Callable, Iterable
from contextlib import suppress
from time import sleep  # noqa: TID251 - bound before gevent can replace it
from types import FrameType

from .failures import frames_of_call, line_of_call, stack_of
from .thread_frames import innermost_frames
from .values import encode
from .wire import BLOCKED, INTERRUPTED, Wire

# Real-time signals by number: their names differ between C libraries, and programs rarely use them.
TIMEOUT = 40
CANCEL = 41
DUMP_STACK = 42
GRACE = 5.0
"""Seconds that an interrupted call has to end."""
LINE_INTERVAL = 4.0
"""Seconds between reports of the line at which a long call is."""


class CallTimeout(TimeoutError):
    """The call exceeded the `timeout` of its task or processor."""


class CallCancelled(BaseException):
    """The call was cancelled, or its worker was stopped by force."""


class Interrupts:
    """The interruption of the running call; there is one main thread, and so one instance."""

    def __init__(self) -> None:
        self.error: BaseException | None = None
        """What was raised in the call, or will be as soon as it starts."""
        self.is_armed = False
        """Whether the main thread runs a call."""
        self.time_limit = 0.0
        """Seconds that the call may run by a limit that only this process knows."""
        self.cancel_coroutine: Callable[[], str | None] | None = None
        """Set while an event loop runs the call: see `EventLoop.cancel`."""
        self.awaiting_frames: Callable[[], Iterable[FrameType]] = tuple
        """Returns the frames of the call while it waits in an event loop, outermost first."""
        self.time_at_prompts: Callable[[], float] = float
        """Returns the seconds that a debugger has waited for its user; 0 except in local runs."""

    def install(self, wire: Wire) -> None:
        """Handle the signals of the worker; call it before the code of the user is loaded."""

        def handle(number: int, frame: FrameType | None) -> None:
            if self.error is None:
                error = timeout_error() if number == TIMEOUT else CallCancelled()
                self.interrupt(error, frame, wire)

        signal.signal(TIMEOUT, handle)
        signal.signal(CANCEL, handle)
        # For code in C that does not return to the interpreter; the signal then ends the process.
        faulthandler.register(DUMP_STACK, file=2, all_threads=False, chain=True)
        self.start_watch(wire)

    def start_watch(self, wire: Wire) -> None:
        """Start the thread that reports long calls; a fork does not copy it."""
        # The thread inherits the mask, so that signals still interrupt the main thread.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        with suppress(RuntimeError):  # the host allows no further thread
            # Unknown to `threading`, because functions may join all threads that it lists.
            _thread.start_new_thread(self._watch, (wire, _thread.get_ident()))
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _watch(self, wire: Wire, main: int) -> None:
        """Report the line of a call that has run since the last look."""
        while True:
            received = wire.received
            sleep(LINE_INTERVAL)
            if self.is_armed and wire.received == received:
                wire.send(BLOCKED, encode({"place": self._line(main), "limit": self.time_limit}))

    def _line(self, main: int) -> str:
        running = frames_of_call(innermost_frames().get(main))
        return line_of_call(running) or line_of_call(list(self.awaiting_frames())[::-1])

    def interrupt(self, error: BaseException, frame: FrameType | None, wire: Wire) -> None:
        """In a signal handler: report where the call is, and raise `error` there."""
        self.error = error
        if not self.is_armed:
            return
        awaiting = self.cancel_coroutine() if self.cancel_coroutine else None
        wire.send(INTERRUPTED, encode({"traceback": awaiting or stack_of(frame)}))
        if awaiting is None:
            raise error


def timeout_error() -> CallTimeout:
    """Return the exception for a call that takes too long."""
    return CallTimeout("the call exceeded its timeout")


interrupts = Interrupts()
