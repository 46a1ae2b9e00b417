"""Ctrl-C while Python ignores exceptions: in finalizers and callbacks of weak references.

Python only passes an exception there to `sys.unraisablehook`, so the command would continue. The
hook sets a profile function, which Python calls, and lets raise, at the next call of a function.

Other code loses the exception without a trace, for example when its clean-up raises another one
that the caller tolerates. Only a note of the signal helps there.
"""

import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType


@contextmanager
def reliable_interrupts() -> Iterator[None]:
    """Raise an ignored `KeyboardInterrupt` again, at the next call of a function."""
    previous = sys.unraisablehook

    def on_ignored(ignored: sys.UnraisableHookArgs) -> None:
        if ignored.exc_type is KeyboardInterrupt:
            sys.setprofile(_interrupt)  # an exception of this hook would be ignored, too
        else:
            previous(ignored)

    sys.unraisablehook = on_ignored
    try:
        yield
    finally:
        sys.unraisablehook = previous


@contextmanager
def noted_interrupts() -> Iterator[Callable[[], None]]:
    """Yield a function for a loop, which raises `KeyboardInterrupt` again after a signal."""
    received: list[int] = []

    def on_signal(number: int, _frame: FrameType | None) -> None:
        received.append(number)
        raise KeyboardInterrupt

    def raise_again() -> None:
        if received:
            raise KeyboardInterrupt

    interrupting = [
        number
        for number in (signal.SIGINT, signal.SIGTERM)
        if signal.getsignal(number) is signal.default_int_handler
    ]
    try:
        for number in interrupting:
            signal.signal(number, on_signal)
        yield raise_again
    finally:
        for number in interrupting:
            signal.signal(number, signal.default_int_handler)


def _interrupt(_frame: FrameType, event: str, _argument: object) -> None:
    if event in ("call", "c_call"):
        sys.setprofile(None)
        raise KeyboardInterrupt
