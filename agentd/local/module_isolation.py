"""Isolates the code of several processors in one process: modules, variables and folder.

Each processor normally has separate processes. Here they take turns: before a function runs, the
import path, the modules of its source, the environment and the working folder are switched to those
of its processor. Modules of packages are shared, since most cannot be loaded twice.
"""

import os
import sys
import types
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from agentd.execution.launch import clean_environment
from flowctl.base.system.programs import package_folders, system_variables
from flowctl.portable.django import loading as django

_TERMINAL = ("TERM", "COLORTERM", "PYTHON", "LINES", "COLUMNS")
"""Variables that a debugger may need; workers have no terminal."""


@dataclass(slots=True)
class ProcessorContext:
    """The modules, paths and variables of one processor."""

    sources: tuple[str, ...]
    """Folders with its code."""
    packages: tuple[str, ...]
    """Folders with its requirements."""
    environment: Mapping[str, str]
    folder: str
    program: str
    """The value of `sys.argv`."""
    modules: dict[str, types.ModuleType] = field(default_factory=dict)

    def owns(self, module: types.ModuleType) -> bool:
        """Return whether a module belongs to this processor's code."""
        file = getattr(module, "__file__", None)
        return file is None or any(Path(file).is_relative_to(source) for source in self.sources)


class ModuleSwitcher:
    """Switches the process between processors."""

    def __init__(self) -> None:
        self._path = list(sys.path)
        self._common = set(sys.modules)
        self._environment = dict(os.environ)
        self._of_system = system_variables()
        self._context: ProcessorContext | None = None
        self._shared: dict[tuple[str, ...], dict[str, types.ModuleType]] = {}
        """Modules by their sources; a process registers Django models and Celery handlers once."""

    def show(self, context: ProcessorContext | None) -> None:
        """Switch to `context`; None is what this process was started with."""
        if self._context is context:
            return

        if self._context is not None:
            self._clear(self._context)
        self._context = context

        if context is None:
            sys.path[:] = self._path
            os.environ.clear()
            os.environ.update(self._environment)
            return

        sys.path[:] = [*context.sources, *context.packages, *self._path]
        sys.modules.update(self._shared.get(context.sources, context.modules))
        sys.argv[:] = [context.program]
        os.environ.clear()
        os.environ.update(self._visible() | dict(context.environment))
        os.chdir(context.folder)

    def _clear(self, context: ProcessorContext) -> None:
        new = {name: sys.modules[name] for name in set(sys.modules) - self._common}
        context.modules = {name: module for name, module in new.items() if context.owns(module)}
        if context.sources and (django.is_set_up() or "celery" in sys.modules):
            self._shared[context.sources] = context.modules
        for name in context.modules:
            del sys.modules[name]

    def _visible(self) -> dict[str, str]:
        kept = {k: v for k, v in self._environment.items() if k.startswith(_TERMINAL)}
        return self._of_system | clean_environment(self._environment) | kept


def packages_of(python: str, base: Sequence[str]) -> tuple[str, ...]:
    """Return the folder of the packages of an environment; none for `base`."""
    if python in base:
        return ()
    return tuple(map(str, package_folders(Path(python).parent.parent)))
