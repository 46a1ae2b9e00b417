"""Supplies the modules that this release has added to `flowctl.portable`.

An executor uses the `flowctl.portable` of its agent, which may be older than the flowctl in the
task's environment. So whatever the client needs from `flowctl.portable`, and the previous release
lacks, must be in a module of its own.
"""

from __future__ import annotations

import sys
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path


class _AddedModules:
    """Finds a module of `flowctl.portable` in this release; Python uses this finder last."""

    @staticmethod
    def find_spec(name: str, *_: object) -> ModuleSpec | None:
        """Return a spec if this release has the module."""
        if not name.startswith("flowctl.portable."):
            return None
        packages = name.split(".")[1:-1]
        folder = Path(__file__).parents[1].joinpath(*packages)
        return PathFinder.find_spec(name, [str(folder)])


def install() -> None:
    """Make the added modules importable."""
    sys.meta_path.append(_AddedModules)
