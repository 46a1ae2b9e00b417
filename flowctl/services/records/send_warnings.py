"""Where the warnings about a send go.

They go to the `warnings` of Python, unless an interface shows them itself.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from flowctl.base.caller_warnings import warn_caller

_SHOW: ContextVar[Callable[[str], object]] = ContextVar("flowctl_warnings", default=warn_caller)


def warn(message: str) -> None:
    """Report something about a send that has succeeded."""
    _SHOW.get()(message)


@contextmanager
def shown_by(show: Callable[[str], object]) -> Iterator[None]:
    """Pass the warnings of the sends inside the `with` to a function."""
    token = _SHOW.set(show)
    try:
        yield
    finally:
        _SHOW.reset(token)
