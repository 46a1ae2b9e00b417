"""Reads from the code of a project how its functions get their variables.

An import shows only what modules read while they load. Tasks look up variables and open files when
they run, and `BaseSettings` of pydantic copies all variables instead of looking up its fields.
"""

import ast
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from flowctl.base.text.formatting import first_of, printable

_QUOTED = re.compile(rb"""["']([A-Za-z][A-Za-z0-9]*_(?=["'{])|[A-Z][A-Z0-9_]+(?=["'{]))""")
_FIELD = re.compile(rb"^ +(\w+) *:", re.MULTILINE)
_TEST = re.compile(r"/(?:tests?/|test_[^/]*$|conftest\.py)")
_READERS = frozenset(
    {"open", "read_text", "read_bytes", "dotenv_values", "get_key", "RepositoryEnv"}
)


def mentioned_variables(folder: str, files: Iterable[str]) -> set[str]:
    """Return the names that Python files of a folder may look up.

    A name that ends with `_` is a prefix.
    """
    names = set[bytes]()
    for file in files:
        if file.endswith(".py") and not _TEST.search(file.removeprefix(folder)):
            with suppress(OSError):
                code = Path(file).read_bytes()
                names.update(_QUOTED.findall(code))
                names.update(_FIELD.findall(code) if b"BaseSettings" in code else ())
    return {name.decode().upper() for name in names}


def dotenv_warnings(modules: Mapping[str, bytes], names: Collection[str]) -> Iterator[str]:
    """Yield a warning if functions in these modules (by path) open a file of these names."""
    locations = [
        f"{printable(path)}:{line}"
        for path, content in sorted(modules.items())
        for line in sorted(_reading_lines(content, names))
    ]
    if locations:
        yield (
            f"tasks do not get {first_of(sorted(names))} as a file, but functions open it: "
            f"{first_of(locations)}; read the variables from os.environ"
        )


def _reading_lines(content: bytes, names: Collection[str]) -> set[int]:
    if not names or not any(word.encode() in content for word in (*names, "dotenv_values")):
        return set()

    try:
        tree = ast.parse(content)
    except SyntaxError, ValueError, RecursionError:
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
