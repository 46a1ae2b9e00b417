"""Replaces `flowctl` and `flowctl.authoring` in environments without flowctl.

It imports nothing from this folder: processes started by multiprocessing load it alone.
"""

from __future__ import annotations

import importlib.machinery
import os
import types
from collections.abc import Iterable
from typing import Any, NamedTuple

_FLOWCTL = os.path.abspath(os.path.join(__file__, "..", "..", "..", "flowctl"))
"""The folder that contains `portable`; in a container, `runtime` and `portable` are in /run/flowctl."""


class Route(NamedTuple):
    """A value and the plugs it is sent to, like `flowctl.Route`."""

    result: Any
    plugs: Iterable[str]


class Unmarked(types.ModuleType):
    """The replacement module: its decorators return the function unchanged."""

    @classmethod
    def find_spec(cls, name: str, *_: Any) -> Any:
        """Return a spec for the two names, or for `flowctl.portable`; Python asks this finder last."""
        if name == "flowctl.portable":
            return importlib.machinery.PathFinder.find_spec(name, [_FLOWCTL])
        spec = importlib.machinery.ModuleSpec(name, cls, is_package=True)  # type: ignore[arg-type]
        return spec if name in {"flowctl", "flowctl.authoring"} else None

    @classmethod
    def create_module(cls, spec: Any) -> types.ModuleType:
        """Return the module; all decorators but `plug` may be used without parentheses."""
        module: Any = cls(spec.name)
        module.Route = Route
        if spec.name == "flowctl.authoring":
            module.plug = lambda *_, **__: lambda marked: marked
            module.network = module.processor = module.socket = lambda marked="", **__: (
                marked if callable(marked) else lambda later: later
            )
        return module  # type: ignore[no-any-return]

    @staticmethod
    def exec_module(_: types.ModuleType) -> None:
        """Do nothing: the module is complete."""
