"""Whether the value that is being written may be read by a worker of 0.5.0.

A message can wait for any worker, so while one of that release runs, values are written as it wrote them.
Only what has a newer form asks, because the answer can cost a query.
"""

from __future__ import annotations

from contextlib import contextmanager
from contextvars import ContextVar
from typing import Callable, Iterator

MARKER = "older-readers"
"""The name by which a worker tells its executors, in their folder of values."""
_query: ContextVar[Callable[[], bool]] = ContextVar("query", default=lambda: False)


@contextmanager
def known_by(query: Callable[[], bool]) -> Iterator[None]:
    """Let `exist` return the result of a function."""
    token = _query.set(query)
    try:
        yield
    finally:
        _query.reset(token)


def exist() -> bool:
    """Return whether a worker of 0.5.0 may read what is written now."""
    return _query.get()()


def refusal(what: str) -> ValueError:
    """Return the error for a value that has no form which they read."""
    return ValueError(f"workers of 0.5.0 cannot read {what}; complete the upgrade first")
