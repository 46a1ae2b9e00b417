"""Reads where the threads of this process are."""

from __future__ import annotations

import gc
import sys
from types import FrameType

_COLLECTS_IN_ALLOCATIONS = sys.version_info < (3, 12)


def innermost_frames() -> dict[int, FrameType]:
    """Return the innermost frame of each thread, by its identifier."""
    if not _COLLECTS_IN_ALLOCATIONS:
        return sys._current_frames()  # noqa: SLF001

    # The interpreter holds the lock of its threads while it creates the frames. A collection at
    # that moment may free a `threading.local`, which waits for the same lock (CPython gh-106883).
    was_enabled = gc.isenabled()
    gc.disable()

    try:
        frames = sys._current_frames()  # noqa: SLF001
        for frame in frames.values():
            _create_outer_frames(frame)
        return frames
    finally:
        if was_enabled:
            gc.enable()


def _create_outer_frames(frame: FrameType | None) -> None:
    """Let `f_back` create its objects now.

    A collection in the middle of that lets the other thread run on and free the frame.
    """
    while frame is not None:
        frame = frame.f_back
