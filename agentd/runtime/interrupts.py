"""Raises a timeout or a cancellation in the running function, so that it can clean up.

The worker sends a signal, and kills the executor if it has not ended after a grace period.
"""

from __future__ import annotations

import faulthandler
import signal
from collections.abc import Callable
from types import FrameType

from .failures import stack_of
from .values import encode
from .wire import INTERRUPTED, Wire

# Real-time signals by number: their names differ between C libraries, and programs rarely use them.
TIMEOUT, CANCEL, DUMP_STACK = 40, 41, 42
GRACE = 5.0
"""Seconds that an interrupted call has to end."""


class CallTimeout(TimeoutError):
    """The call exceeded the `timeout` of its processor."""


class CallCancelled(BaseException):
    """The call was cancelled, or its worker was stopped by force."""


class Interrupts:
    """The interruption of the running call; there is one main thread, and so one instance."""

    def __init__(self) -> None:
        self.error: BaseException | None = None
        """What was raised in the call, or will be as soon as it starts."""
        self.is_armed = False
        """Whether the main thread runs a call."""
        self.cancel_coroutine: Callable[[], str | None] | None = None
        """Set while an event loop runs the call: see `EventLoop.cancel`."""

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
    return CallTimeout("the call exceeded the timeout of its processor")


interrupts = Interrupts()
