"""Compiles copies of modules, with changes or with their probes. The parsed source stays as it is."""

import ast
import copy
import marshal
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from tests.mutants import probes
from tests.mutants.changes import Change, Probe

Modules = dict[str, bytes]
"""Marshalled code, by the name of its module."""
_Rewrite = Callable[[ast.AST, ast.AST], ast.AST]
"""From a node and its copy to what stands in its place."""
_NEED_OPERANDS = ("bound", "term")


def changed(root: Path, *changes: Change) -> Modules:
    """Return modules with changes, of which none may lie within another."""
    edits = {change.edit.before: change.edit.after for change in changes}
    return _all_compiled(root, changes, edits.get)


def unchanged(root: Path, *changes: Change) -> Modules:
    """Return the same modules without the changes."""
    return _all_compiled(root, changes, lambda _node, copied: copied)


def probed(root: Path, changes: Mapping[int, Change]) -> Modules:
    """Return modules that behave as before, and report the numbers of the changes that would make a difference."""
    by_node: dict[ast.AST, list[tuple[int, Probe]]] = defaultdict(list)
    for number, change in changes.items():
        probe = change.edit.probe
        # Such a probe takes the node apart, so it comes before those that enclose the node.
        position = 0 if probe.method in _NEED_OPERANDS else len(by_node[probe.node])
        by_node[probe.node].insert(position, (number, probe))

    def rewrite(node: ast.AST, copied: ast.AST) -> ast.AST:
        for number, probe in by_node.get(node, ()):
            copied = _with_probe(copied, number, probe)
        return copied

    return _all_compiled(root, changes.values(), rewrite)


def _all_compiled(root: Path, changes: Iterable[Change], rewrite: _Rewrite) -> Modules:
    modules: Modules = {}
    for file, tree in {change.file: change.tree for change in changes}.items():
        modules |= _compiled(root, file, tree, rewrite)
    return modules


def _with_probe(node: ast.AST, number: int, probe: Probe) -> ast.AST:
    def call(*values: ast.AST) -> ast.Call:
        method = ast.Attribute(ast.Name(probes.NAME, ast.Load()), probe.method, ast.Load())
        return ast.Call(method, [*map(ast.Constant, (number, *probe.arguments)), *values], [])

    if isinstance(node, ast.stmt):
        return ast.If(call(ast.Constant(True)), [node], [])
    if probe.method == "bound":
        return call(node.left, *node.comparators)
    if probe.method == "term":
        return call(node.left, node.right)
    return call(node)


def _compiled(root: Path, file: str, tree: ast.Module, rewrite: _Rewrite) -> Modules:
    rewritten = ast.fix_missing_locations(_rewritten(tree, rewrite))
    code = compile(rewritten, str(root / file), "exec", dont_inherit=True)
    return {file.removesuffix(".py").replace("/", "."): marshal.dumps(code)}


def _rewritten(value: object, rewrite: _Rewrite) -> object:
    if isinstance(value, list):
        return [_rewritten(element, rewrite) for element in value]
    if not isinstance(value, ast.AST):
        return value
    copied = copy.copy(value)
    for name, child in ast.iter_fields(value):
        setattr(copied, name, _rewritten(child, rewrite))
    return rewrite(value, copied)
