"""Find the packages that Python code imports, from its text.

A plan does not import the modules of a recipe: their packages may exist only on the hosts.
"""

import ast
import sys
import warnings
from collections.abc import Callable, Iterator

_PROVIDED = sys.stdlib_module_names | {"flowctl", "__main__"}
_MOST_MODULES = 200


def foreign_packages(
    module: str, read: Callable[[str], str | None], is_own: Callable[[str], bool]
) -> list[str]:
    """Return the imported packages that are neither part of the code nor of the standard library.

    `read` returns the text of a module of the code, and `is_own` whether the code has a top-level
    name.

    >>> code = {"shop": "import json, price", "price": "from httpx import get"}
    >>> foreign_packages("shop", code.get, code.__contains__)
    ['httpx']
    """
    pending = [module]
    visited = set[str]()
    foreign = set[str]()

    while pending and len(visited) < _MOST_MODULES:
        name = pending.pop()
        top = name.partition(".")[0]
        if name in visited or (top in _PROVIDED and name != module):
            continue
        if not is_own(top):
            foreign.add(top)
            continue

        visited.add(name)
        pending += _imported_modules(read(name) or "", name)
        pending.append(name.rpartition(".")[0] or name)

    return sorted(foreign)


def _imported_modules(text: str, module: str) -> list[str]:
    try:
        with warnings.catch_warnings(action="ignore"):
            return list(_module_candidates(ast.parse(text), module))
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return []


def _module_candidates(node: ast.AST, module: str) -> Iterator[str]:
    """Yield the names that may be modules, except those that only type checkers import."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        # In the file of a package, a relative import starts one level deeper.
        parts = module.split(".")
        starts = (
            [parts[: -node.level], parts[: len(parts) + 1 - node.level]] if node.level else [[]]
        )
        for start in starts:
            base = ".".join(filter(None, [*start, node.module]))
            if base and (start or not node.level):
                yield from (base, *(f"{base}.{alias.name}" for alias in node.names))
    elif not (isinstance(node, ast.If) and ast.unparse(node.test).endswith("TYPE_CHECKING")):
        for child in ast.iter_child_nodes(node):
            if not isinstance(child, ast.expr):
                yield from _module_candidates(child, module)
