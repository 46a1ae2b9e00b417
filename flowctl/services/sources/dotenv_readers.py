"""Finds the functions that open a file of variables, which tasks get only as variables. Pure."""

from __future__ import annotations

import ast
import posixpath
from collections.abc import Collection, Iterator, Mapping

from flowctl.text.formatting import first_of, printable

_READERS = frozenset(
    {"open", "read_text", "read_bytes", "dotenv_values", "get_key", "RepositoryEnv"}
)


def warnings(modules: Mapping[str, bytes], names: Collection[str]) -> Iterator[str]:
    """Yield a warning if functions in these modules (by path) open a file of these names."""
    places = [
        f"{printable(path)}:{line}"
        for path, content in sorted(modules.items())
        for line in sorted(_reading_lines(content, names))
    ]
    if places:
        yield (
            f"tasks do not get {first_of(sorted(names))} as a file, but functions open it: "
            f"{first_of(places)}; read the variables from os.environ"
        )


def _reading_lines(content: bytes, names: Collection[str]) -> set[int]:
    if not names or not any(word.encode() in content for word in (*names, "dotenv_values")):
        return set()
    try:
        tree = ast.parse(content)
    except (SyntaxError, ValueError, RecursionError):
        return set()
    aliases = {
        target.id
        for node in ast.walk(tree)
        if isinstance(node, ast.Assign) and _mentions(node.value, names, ())
        for target in node.targets
        if isinstance(target, ast.Name)
    }
    functions = (
        node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    calls = (
        node for function in functions for node in ast.walk(function) if isinstance(node, ast.Call)
    )
    return {call.lineno for call in calls if _reads(call, names, aliases)}


def _reads(call: ast.Call, names: Collection[str], aliases: Collection[str]) -> bool:
    function = getattr(call.func, "attr", None) or getattr(call.func, "id", "")
    if function == "dotenv_values" and not (call.args or call.keywords):
        return ".env" in names
    return function in _READERS and _mentions(call, names, aliases)


def _mentions(expression: ast.AST, names: Collection[str], aliases: Collection[str]) -> bool:
    """Return whether an expression has the name of one of the files, or a variable that has it."""
    for node in ast.walk(expression):
        if isinstance(node, ast.Name) and node.id in aliases:
            return True
        is_text = isinstance(node, ast.Constant) and isinstance(node.value, str)
        if is_text and posixpath.basename(ast.literal_eval(node)) in names:
            return True
    return False
