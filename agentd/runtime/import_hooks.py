"""Changes a module when it is imported, so that an executor need not import it ahead."""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib.machinery import PathFinder
from typing import Any

_changes: dict[str, Callable[[Any], None]] = {}


def after_import(name: str, change: Callable[[Any], None]) -> None:
    """Call `change` with the module of this name: now if it is loaded, and after each import."""
    _changes[name] = change
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)

    if name in sys.modules:
        change(sys.modules[name])


class _Finder:
    @staticmethod
    def find_spec(name: str, path: Any = None, _target: Any = None) -> Any:
        spec: Any = PathFinder.find_spec(name, path) if name in _changes else None
        if spec is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_change(module: Any) -> None:
            execute(module)
            if module.__name__ == name:  # the loader of an archive has other modules, too
                _changes[name](module)

        spec.loader.exec_module = execute_and_change
        return spec
