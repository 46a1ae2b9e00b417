"""What the client of 0.6.0 needs in a process that a task starts, where it uses this package."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext


def known_by(_query: Callable[[], bool]) -> AbstractContextManager[None]:
    """Do nothing: the query asks for workers of 0.5.0, which cannot run beside this release."""
    return nullcontext()
