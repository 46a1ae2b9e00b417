"""Lets breakpoints in the files that the user edits stop a local run.

A local run imports the project from a checkout in the cache, which has the same files as on a host.
Debuggers match breakpoints with the file name in a code object. So under a debugger, a module that
equals its original is compiled under the name of the original; `__file__` still names the copy.

Other runs keep the names of the copy, because python-dotenv would otherwise find an ignored `.env`
that no host gets. If pdb starts later, it sets its breakpoints in the copy.
"""

import os
import pdb
import sys
from collections.abc import Iterable
from contextlib import suppress
from importlib import machinery
from pathlib import Path
from types import CodeType

from flowctl.model.networks.flow import Source, SourceKind

_projects: dict[Path, Path] = {}
"""The directory of each project, by its checkout."""
_lookup_module = pdb.Pdb.lookupmodule


def follow(source: Source, code_folder: str) -> None:
    """Connect a project with its copy before the import; `code_folder` is the copy of `path`."""
    if source.kind is not SourceKind.PROJECT:
        return

    checkout = Path(code_folder)
    for _ in Path(os.path.normpath(source.path)).parts:
        checkout = checkout.parent
    _projects[checkout] = Path(source.project)

    if _is_debugged() and _finder not in sys.path_hooks:
        sys.path_hooks.insert(0, _finder)
    pdb.Pdb.lookupmodule = _lookup_compiled  # type: ignore[method-assign,assignment]


def _is_debugged() -> bool:
    return "pydevd" in sys.modules or isinstance(getattr(sys.gettrace(), "__self__", None), pdb.Pdb)


def _original_of(file: str) -> str:
    return _counterpart(file, _projects.items())


def _copy_of(file: str) -> str:
    return _counterpart(file, [(project, checkout) for checkout, project in _projects.items()])


def _counterpart(file: str, folders: Iterable[tuple[Path, Path]]) -> str:
    """Return the file with the same lines in the second folder of a pair, or else this file."""
    path = Path(file)
    for folder, other_folder in folders:
        with suppress(ValueError, OSError):  # it is in another folder, or has no counterpart
            other = other_folder / path.relative_to(folder)
            # By lines, because an upload from Windows has other line ends than the checkout.
            if other.read_bytes().splitlines() == path.read_bytes().splitlines():
                return str(other)
    return file


def _lookup_compiled(debugger: pdb.Pdb, name: str) -> str | None:
    """Resolve the file in a command such as `break shop.py:7` to the name that its code has."""
    file = _lookup_module(debugger, name)
    return file and (_original_of(file) if _finder in sys.path_hooks else _copy_of(file))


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
