"""Finds the packages that some modules can import, by following the names that their code uses.

Rules for whole modules cannot show this, because most modules are imported at their first use.
Methods are not resolved: the use of a class counts as a use of all its methods.
"""

import ast
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from importlib.util import resolve_name
from pathlib import Path

ROOT = Path(__file__).parents[2]
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def modules_in(*folders: str) -> list[str]:
    paths = sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py"))
    names = (".".join(path.relative_to(ROOT).with_suffix("").parts) for path in paths)
    return [name.removesuffix(".__init__") for name in names]


def find_imports(modules: Iterable[str], guard: str, ends: Iterable[str] = ()) -> dict[str, str]:
    """Return a path to each package that the definitions in these modules can import.

    Functions that call `guard` are not followed, nor are the definitions in `ends`, such as `a.b:name`.
    """
    waiting = [f"{module}:{name}" for module in modules for name in ("", *_definitions(module))]
    paths = {place: place for place in (*waiting, *ends)}
    waiting = [place for place in waiting if place not in ends]
    found: dict[str, str] = {}
    for place in waiting:  # grows in the loop
        for used in _uses(place, guard):
            module = used.partition(":")[0]
            package = module.partition(".")[0]
            if _file(module) and used not in paths:
                paths[used] = f"{paths[place]} > {used}"
                waiting.append(used)
            elif not _file(package) and package not in sys.stdlib_module_names:
                found.setdefault(package, paths[place])
    return found


@cache
def _file(module: str) -> Path | None:
    path = ROOT.joinpath(*module.split("."))
    return next(filter(Path.is_file, (path / "__init__.py", path.with_suffix(".py"))), None)


@cache
def _tree(module: str) -> ast.Module:
    file = _file(module)
    return ast.parse(file.read_bytes() if file else b"")


@cache
def _definitions(module: str) -> dict[str, ast.AST]:
    kinds = (*_FUNCTIONS, ast.ClassDef)
    return {node.name: node for node in _tree(module).body if isinstance(node, kinds)}


def _walk(top: ast.AST, guard: str) -> list[ast.AST]:
    """Return the nodes that can run; those of a module are the ones outside of its definitions."""
    is_module = isinstance(top, ast.Module)
    waiting = [top]
    if is_module:
        waiting = [node for node in top.body if not isinstance(node, (*_FUNCTIONS, ast.ClassDef))]
    nodes = []
    for node in waiting:  # grows in the loop
        if isinstance(node, ast.If) and getattr(node.test, "id", "") == "TYPE_CHECKING":
            waiting += node.orelse
        elif not (
            isinstance(node, _FUNCTIONS) and any(_is_call(line, guard) for line in node.body)
        ):
            nodes.append(node)
            annotation = getattr(node, "annotation", None) or getattr(node, "returns", None)
            waiting += [child for child in ast.iter_child_nodes(node) if child is not annotation]
    return nodes


def _is_call(line: ast.stmt, function: str) -> bool:
    call = line.value if isinstance(line, ast.Expr) else None
    return isinstance(call, ast.Call) and ast.unparse(call.func).endswith(function)


def _imports(module: str, nodes: Iterable[ast.AST]) -> Iterator[tuple[str, str, str]]:
    """Yield for each imported name: the name, the place that it means, and the module that loads at once."""
    for node in nodes:
        if isinstance(node, ast.Import):
            for name in node.names:
                yield name.asname or name.name, f"{name.name}:", "" if node.is_lazy else name.name
        elif isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), module.rpartition(".")[0])
            for name in node.names:
                inner = f"{source}.{name.name}"
                place = f"{inner}:" if _file(inner) else f"{source}:{name.name}"
                loaded = inner if _file(inner) else source
                yield name.asname or name.name, place, "" if node.is_lazy else loaded


@cache
def _global_names(module: str) -> dict[str, str]:
    imported = {name: place for name, place, _ in _imports(module, _walk(_tree(module), "none"))}
    return imported | {name: f"{module}:{name}" for name in _definitions(module)}


def _uses(place: str, guard: str) -> Iterator[str]:
    """Yield the places that a place uses: `a.b:name` is a definition, and `a.b:` a module's import."""
    module, _, name = place.partition(":")
    yield f"{module}:" if name else f"{module.rpartition('.')[0] or module}:"
    if name and name not in _definitions(module):
        yield _global_names(module).get(name, place)
        return
    nodes = _walk(_definitions(module)[name] if name else _tree(module), guard)
    names = dict(_global_names(module))
    for imported, target, loaded in _imports(module, nodes):
        names[imported] = target
        if loaded:
            yield f"{loaded}:"
    for node in nodes:
        if isinstance(node, ast.Name) and node.id in names:
            yield names[node.id]
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            owner = names.get(node.value.id, "")
            if owner.endswith(":"):
                yield owner + node.attr
