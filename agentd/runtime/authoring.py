"""Provides `flowctl` to the code of users, whose environment may have any version of it, or none.

It imports nothing from this folder: processes started by multiprocessing load it alone.

`flowctl.portable` always comes from the executor's own release. If flowctl is not installed,
`Unmarked` stands for its other modules, so that the user's module can be imported.
"""

from __future__ import annotations

import functools
import importlib
import importlib.machinery
import os
import sys
import types
from collections.abc import Iterable
from typing import Any, NamedTuple, NoReturn

_FLOWCTL = os.path.abspath(os.path.join(__file__, "..", "..", "..", "flowctl"))
"""The folder that contains `portable`; containers have it and `runtime` in /run/flowctl."""
_KOMBU_PLUGIN = "flowctl.kombu_plugin"
"""kombu imports it if it finds the metadata of flowctl, also if the code is not on the path."""
_REPLACED = (
    "flowctl",
    "flowctl.authoring",
    "flowctl.client",
    "flowctl.django",
    "flowctl.errors",
    _KOMBU_PLUGIN,
)
_COMPOSITIONS = "flowctl.portable.tasks.compositions"
_PORTABLE = {
    **dict.fromkeys(("App", "Context", "Task"), "flowctl.portable.tasks.app"),
    **dict.fromkeys(("Fail", "Retry"), "flowctl.portable.tasks.attempts"),
    "Failure": "flowctl.portable.formats.failure_values",
    "FileCopy": "flowctl.portable.formats.file_copies",
    "Approved": "flowctl.portable.tasks.approvals",
    "PendingApproval": "flowctl.portable.tasks.pending_approvals",
    "RunSummary": "flowctl.portable.tasks.run_summaries",
    **dict.fromkeys(("DeletedCalls", "Run"), "flowctl.portable.tasks.runs"),
    "ScheduleSummary": "flowctl.portable.tasks.schedules",
    "Composition": _COMPOSITIONS,
}
"""The module of each public name that works here as it does everywhere."""
_PUBLIC_CLIENT = ("Flow", "Handle", "LocalFlow")
_CLIENT = (*_PUBLIC_CLIENT, "LocalRun", "Pattern", "Processor", "Socket", "Trace")
_CANVASES = ("funnel", "parallel", "pipeline", "segment")
_PUBLIC_ERRORS = ("CallFailed", "FlowError", "TimedOut")


def provide_flowctl() -> None:
    """Make `flowctl` importable, with the `flowctl.portable` that belongs to this executor."""
    sys.meta_path.insert(0, _OwnPortable)
    sys.meta_path.append(Unmarked)


class Route(NamedTuple):
    """A value and the plugs it is sent to, like `flowctl.Route`."""

    result: Any
    plugs: Iterable[str]


class _OwnPortable:
    """Finds `flowctl.portable` beside this folder, and completes an older installed flowctl."""

    @staticmethod
    def find_spec(name: str, *_: Any) -> Any:
        """Return a spec for `flowctl.portable` and `flowctl.django` only.

        Python uses this finder first.
        """
        if name == "flowctl.django":
            return Unmarked.find_spec(name)
        if name != "flowctl.portable":
            return None
        getattr(sys.modules["flowctl"], "_PLACES", {}).update(_PORTABLE)
        return importlib.machinery.PathFinder.find_spec(name, [_FLOWCTL])


class _Client:
    """Replaces the classes of the client: a module may import and create them, but not use them."""

    def __init__(self, *_: Any, **__: Any) -> None:
        pass

    def __class_getitem__(cls, _: Any) -> type:
        return cls

    def __getitem__(self, _: str) -> _Client:
        return self

    def __getattr__(self, name: str) -> _Client:
        if name.startswith("_"):
            raise AttributeError(name)
        return self

    def __call__(self, *_: Any, **__: Any) -> NoReturn:
        raise RuntimeError(
            "a task has no access to the cluster, so it cannot use Flow; "
            "send with the task of an App (other.send(...)), or return a composition"
        )

    __enter__ = __exit__ = __call__


def _compose(name: str, /, *parts: Any, **options: Any) -> Any:
    """Replace `parallel` and `pipeline`, which work with tasks but not with a `Flow`'s sockets."""
    compositions = importlib.import_module(_COMPOSITIONS)
    parts = compositions.with_lists(parts)
    if compositions.are_of_tasks(parts) or (
        name == "parallel" and not compositions.flattened(parts)
    ):
        return getattr(compositions, name)(*parts, **options)
    return _Client()


class FlowError(Exception):
    """Replaces the base class of flowctl's errors."""


_errors: dict[str, type] = {"FlowError": FlowError}


class Unmarked(types.ModuleType):
    """The replacement of a module of flowctl: its decorators return the function unchanged."""

    def __getattr__(self, name: str) -> Any:
        if name in _PORTABLE:
            return getattr(importlib.import_module(_PORTABLE[name]), name)
        if name in ("parallel", "pipeline"):
            return functools.partial(_compose, name)
        if name in _CLIENT + _CANVASES:
            return _Client
        if (self.__name__, name) == ("flowctl.django", "TaskBackend"):
            return importlib.import_module("flowctl.portable.django.backend").TaskBackend
        is_error = self.__name__ == "flowctl.errors" and name[0].isupper()
        if is_error or name in _PUBLIC_ERRORS:
            return _errors.setdefault(name, type(name, (FlowError,), {}))
        raise AttributeError(f"module {self.__name__!r} has no attribute {name!r} in executors")

    @classmethod
    def find_spec(cls, name: str, *_: Any) -> Any:
        """Return a spec for the replaced modules; Python uses this finder last."""
        spec = importlib.machinery.ModuleSpec(name, cls, is_package=True)  # type: ignore[arg-type]
        return spec if name in _REPLACED else None

    @classmethod
    def create_module(cls, spec: Any) -> types.ModuleType:
        """Return the module; all decorators but `plug` may be used without parentheses."""
        module: Any = cls(spec.name)
        module.Route = Route
        if spec.name == "flowctl":
            module.__all__ = [*_PORTABLE, *_PUBLIC_CLIENT, *_CANVASES, *_PUBLIC_ERRORS, "Route"]
        if spec.name == "flowctl.client":
            module.__all__ = [*_CLIENT, *_CANVASES]
        if spec.name == _KOMBU_PLUGIN:
            module.NO_SERIALIZER = (None, None, "application/x-flowctl")
        if spec.name == "flowctl.authoring":
            module.plug = lambda *_, **__: lambda marked: marked
            module.network = module.processor = module.socket = lambda marked="", **__: (
                marked if callable(marked) else lambda later: later
            )
        return module  # type: ignore[no-any-return]

    @staticmethod
    def exec_module(_: types.ModuleType) -> None:
        """Do nothing: the module is complete."""
