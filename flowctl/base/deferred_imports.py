"""Resolves lazy imports in advance, for the processes that run for long.

An upgrade may replace the files of a daemon while it runs, a first call must not wait, and in a
local flow the folders of processors come first in `sys.path`.
"""

import sys
from pathlib import Path
from types import LazyImportType

_ROOT = Path(__file__).parents[2]
_PACKAGES = ("flowctl.", "agentd.", "schedulerd.")


def load_own_modules() -> None:
    """Import each module of flowctl that was named by `lazy from package import module`.

    `lazy from package.module import name` still waits for its first use. That form is for what
    daemons rarely need, such as the client of S3.
    """
    searched: set[str] = set()
    while names := {name for name in list(sys.modules) if name.startswith(_PACKAGES)} - searched:
        searched |= names

        for module in [sys.modules[name] for name in sorted(names)]:
            for attribute, value in list(vars(module).items()):
                if type(value) is LazyImportType and _is_own_module(value):
                    getattr(module, attribute)


def _is_own_module(deferred: LazyImportType) -> bool:
    name = repr(deferred).split("'")[1]  # it has no attribute with its name
    return name.startswith(_PACKAGES) and (_ROOT / f"{name.replace('.', '/')}.py").is_file()
