"""Lets a webhook ignore fields that its task does not declare; senders add them unannounced.

The sizes of the ignored fields let a union choose the member that loses the least of a value.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

_ignored: ContextVar[list[int] | None] = ContextVar("ignored", default=None)


@contextmanager
def ignoring() -> Iterator[list[int]]:
    """Let converters ignore unknown fields in a `with` block; the list gets the size of each."""
    sizes: list[int] = []
    token = _ignored.set(sizes)
    try:
        yield sizes
    finally:
        _ignored.reset(token)


def are_ignored() -> bool:
    """Return whether this code runs in a block of `ignoring`."""
    return _ignored.get() is not None


def known_only(values: dict[str, Any], known: Container[str]) -> dict[str, Any]:
    """Return an object without its unknown fields if these are ignored, else unchanged."""
    sizes = _ignored.get()
    if sizes is None:
        return values
    sizes.extend(len(repr(field)) for field in values.items() if field[0] not in known)
    return {name: value for name, value in values.items() if name in known}
