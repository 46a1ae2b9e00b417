"""Finds the modules of a project that its uploaded code imports, but that are not uploaded.

Workers run a copy of the project that has only the uploaded files, so such an import fails there.
The import of an application does not show the modules that a task imports only when it runs.
"""

import ast
import os
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from importlib.util import resolve_name
from itertools import accumulate
from pathlib import Path

_IMPORTING = frozenset({"__import__", "import_module", "import_string"})


def lacking_modules(module_files: Mapping[str, str], uploaded: Collection[str]) -> set[str]:
    """Return the files of the modules that uploaded ones import, and that are not uploaded.

    `module_files` has the file of each module of the project, imported or not, by its name. A
    module is absent if its file is not uploaded, or is a link whose target is not.
    """
    present = {*uploaded}
    absent = {
        name: files
        for name, file in module_files.items()
        if (files := {file, os.path.realpath(file)} - present)
    }
    tops = {name.partition(".")[0] for name in absent}
    lacking: set[str] = set()
    for name, file in module_files.items():
        if absent and name not in absent:
            with suppress(OSError, SyntaxError, ValueError, RecursionError):
                for imported in absent.keys() & _imports_of(name, Path(file), tops):
                    lacking |= absent[imported]
    return lacking


def _imports_of(module: str, file: Path, tops: Collection[str]) -> Iterator[str]:
    """Yield the names that a module imports, with their packages, if one may be in `tops`.

    `import a.b.c` yields `a`, `a.b` and `a.b.c`. `tops` are the top-level names of absent modules.
    """
    code = file.read_bytes()
    if module.partition(".")[0] not in tops and not any(top.encode() in code for top in tops):
        return  # parsing is slow
    package = module if file.name == "__init__.py" else module.rpartition(".")[0]
    for node in ast.walk(ast.parse(code)):
        for name in _names_in(node):
            with suppress(ImportError):  # a relative import that leaves its package
                yield from accumulate(resolve_name(name, package).split("."), "{}.{}".format)


def _names_in(node: ast.AST) -> list[str]:
    """Return the names that a statement or call imports; relative ones begin with dots."""
    match node:
        case ast.Import(names=names):
            return [alias.name for alias in names]
        case ast.ImportFrom(module=module, names=names, level=level):
            start = "." * level + (f"{module}." if module else "")
            return [start + alias.name for alias in names]
        case ast.Call(
            func=ast.Name(id=function) | ast.Attribute(attr=function),
            args=[ast.Constant(value=str(name)), *_],
        ) if function in _IMPORTING:
            return [name]
    return []
