"""Recognises the code that Django's `transaction.on_commit` runs.

The data of such a callback is committed whatever becomes of the attempt, so its sends must not wait
for that.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from functools import wraps
from typing import Any

from .import_hooks import after_import

_MODULE = "django.db.backends.base.base"
_MARK = "flowctl_marks_callbacks"

is_after_commit: ContextVar[bool] = ContextVar("flowctl_is_after_commit", default=False)


def follow_commit_hooks() -> None:
    """Set `is_after_commit` in all callbacks from now on, also if a task imports Django later."""
    after_import(_MODULE, _mark_callbacks)


def _mark_callbacks(module: Any) -> None:
    connection = module.BaseDatabaseWrapper
    if not hasattr(connection, _MARK):
        setattr(connection, _MARK, True)
        # Outside of a transaction, `on_commit` runs its callback at once.
        connection.on_commit = _marking(connection.on_commit)
        connection.run_and_clear_commit_hooks = _marking(connection.run_and_clear_commit_hooks)


def _marking(method: Callable[..., None]) -> Callable[..., None]:
    @wraps(method)
    def run_marked(*args: Any, **kwargs: Any) -> None:
        token = is_after_commit.set(True)
        try:
            method(*args, **kwargs)
        finally:
            is_after_commit.reset(token)

    return run_marked
