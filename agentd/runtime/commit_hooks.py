"""Recognises the code that Django's `transaction.on_commit` runs.

The data of such a callback is committed whatever becomes of the attempt, so its sends must not wait
for that.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextvars import ContextVar
from functools import wraps
from importlib.machinery import PathFinder
from typing import Any

_MODULE = "django.db.backends.base.base"
_MARK = "flowctl_marks_callbacks"

is_after_commit: ContextVar[bool] = ContextVar("flowctl_is_after_commit", default=False)


def follow_commit_hooks() -> None:
    """Set `is_after_commit` in all callbacks from now on, also if a task imports Django later."""
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)
    if _MODULE in sys.modules:
        _mark_callbacks(sys.modules[_MODULE])


class _Finder:
    """Changes the base class of Django's connections when it is imported."""

    @staticmethod
    def find_spec(name: str, path: Any = None, _target: Any = None) -> Any:
        spec: Any = PathFinder.find_spec(name, path) if name == _MODULE else None
        if spec is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_mark(module: Any) -> None:
            execute(module)
            if module.__name__ == _MODULE:  # the loader of an archive has other modules, too
                _mark_callbacks(module)

        spec.loader.exec_module = execute_and_mark
        return spec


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
