"""Decides whether `retry.on` covers a failure: as `except` does, including subclasses. Pure."""

from __future__ import annotations

import builtins
from collections.abc import Sequence

_BUILTIN = {"timeout": "TimeoutError", "memory": "MemoryError"}
"""Failures detected by the worker, and the equivalent exceptions."""
_NO_EXCEPTIONS = frozenset({"killed", "cancelled"})
_ALIASES = {
    "IOError": "OSError",
    "EnvironmentError": "OSError",
    "select.error": "OSError",
    "socket.error": "OSError",
    "socket.timeout": "TimeoutError",
    "asyncio.TimeoutError": "TimeoutError",
    "concurrent.futures.TimeoutError": "TimeoutError",
}
"""Aliases of built-in exceptions in the standard library."""


def classes_of(kind: str) -> tuple[str, ...]:
    """Return the full names of an exception and its bases, as far as its name implies them.

    >>> classes_of("ConnectionRefusedError")[:3]
    ('builtins.ConnectionRefusedError', 'builtins.ConnectionError', 'builtins.OSError')
    """
    exception = getattr(builtins, _BUILTIN.get(kind, kind), None)
    if isinstance(exception, type) and issubclass(exception, BaseException):
        return tuple(f"builtins.{cls.__name__}" for cls in exception.__mro__[:-1])
    return () if kind in _NO_EXCEPTIONS else classes_of("Exception")


def is_covered(kind: str, classes: Sequence[str], names: Sequence[str]) -> bool:
    """Return whether one of `names` is the type of a failure or a class of its exception.

    `classes` are full names, such as `requests.exceptions.ConnectionError`. A name without a module
    means any class of that name, and the package may stand for its module:
    `requests.ConnectionError`.
    """
    known = {kind}
    for full_name in classes:
        package = full_name.partition(".")[0]
        name = full_name.rpartition(".")[2]
        known |= {full_name, name, f"{package}.{name}"}
    return any(name in known or _ALIASES.get(name) in known for name in names)
