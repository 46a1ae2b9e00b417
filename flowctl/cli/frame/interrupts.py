"""Ctrl-C while Python ignores exceptions: in finalizers and callbacks of weak references.

Python only passes an exception there to `sys.unraisablehook`, so the command would continue. The
hook sets a profile function, which Python calls, and lets raise, at the next call of a function.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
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


def _interrupt(_frame: FrameType, event: str, _argument: object) -> None:
    if event in ("call", "c_call"):
        sys.setprofile(None)
        raise KeyboardInterrupt
