"""Finds the extension modules of a package whose Python modules are imported from a checkout.

This file is copied into environments, and runs on their interpreters.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path


class BuiltModules:
    """Looks in the installed copy of a package for the modules that its folder lacks."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None, target: object = None
    ) -> ModuleSpec | None:
        """Return the installed module, unless the package has one of this name."""
        installed = Path(__file__).parent.joinpath(*name.split(".")[:-1])
        if not path or str(installed) in path or not installed.is_dir():
            return None
        in_checkout = PathFinder.find_spec(name, path)
        if in_checkout and in_checkout.origin:  # a folder with the sources of the module has none
            return None
        built = PathFinder.find_spec(name, [str(installed)])
        return built if built and built.origin else None


def install() -> None:
    """Add the finder to this interpreter."""
    if BuiltModules not in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), BuiltModules)
