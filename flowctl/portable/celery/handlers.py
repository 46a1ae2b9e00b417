"""Finds the application's own handlers of Celery's signals."""

from __future__ import annotations

import weakref
from typing import Any


def has_handlers(signal: Any) -> bool:
    """Return whether the application or one of its libraries handles a signal."""
    handlers = (
        receiver() if isinstance(receiver, weakref.ref) else receiver
        for _, receiver in signal.receivers
    )
    return any(handler and is_foreign(handler) for handler in handlers)


def is_foreign(code: object) -> bool:
    """Return whether a function or class is neither Celery's nor flowctl's."""
    package = str(getattr(code, "__module__", "")).partition(".")[0]
    return package not in ("celery", "flowctl", "agentd")
