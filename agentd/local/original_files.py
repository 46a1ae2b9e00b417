"""Makes the copy of a project appear to debuggers as the files that the user edits.

A local run imports the project from a checkout in the cache, which has the same files as on a host.
Debuggers match breakpoints with the file name in a code object. So a module that equals its
original is compiled under the name of the original. `__file__` still names the copy.
"""

from __future__ import annotations

import os
import pdb
import sys
from contextlib import suppress
from importlib import machinery
from pathlib import Path
from types import CodeType

from flowctl.model.networks.flow import Source, SourceKind

_projects: dict[Path, Path] = {}
"""The directory of each project, by its checkout."""
_lookup_module = pdb.Pdb.lookupmodule


def follow(source: Source, code_folder: str) -> None:
    """Use the original names in later imports of a project; `code_folder` is its copy of `path`."""
    if source.kind is not SourceKind.PROJECT:
        return

    checkout = Path(code_folder)
    for _ in Path(os.path.normpath(source.path)).parts:
        checkout = checkout.parent
    _projects[checkout] = Path(source.project)

    if _finder not in sys.path_hooks:
        sys.path_hooks.insert(0, _finder)
        pdb.Pdb.lookupmodule = _lookup_original  # type: ignore[method-assign,assignment]


def _original_of(file: str) -> str:
    """Return the file of which this one is an exact copy, or else the file itself."""
    copy = Path(file)
    for checkout, project in _projects.items():
        with suppress(ValueError, OSError):  # it is in another folder, or has no original
            original = project / copy.relative_to(checkout)
            if original.read_bytes() == copy.read_bytes():
                return str(original)
    return file


def _lookup_original(debugger: pdb.Pdb, name: str) -> str | None:
    """Resolve the file in a command such as `break shop.py:7`, which pdb finds in the checkout."""
    file = _lookup_module(debugger, name)
    return file and _original_of(file)


class _Loader(machinery.SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        # Without the cache of bytecode, which restores the name of the copy.
        return self.source_to_code(self.get_data(self.path), _original_of(self.path))


def _finder(folder: str) -> machinery.FileFinder:
    if not (any(map(Path(folder).is_relative_to, _projects)) and Path(folder).is_dir()):
        raise ImportError(f"{folder} is not a folder of a project")

    return machinery.FileFinder(
        folder,
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (_Loader, machinery.SOURCE_SUFFIXES),
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )
