"""The kinds of one-line changes. They forget a case or a step, as mistakes do, and keep the types of values where they can.

| kind | before | after |
|---|---|---|
| a condition never or always holds | `if a:` | `if a and False:`, `if a or True:` |
| a part of a condition is ignored | `a and b` | `a and (b or True)` |
| a bound moves; a comparison that is kept as a value is negated | `a < b`, `a == b` | `a <= b`, `a != b` |
| a term is lost | `a + b`, `a & b` | `a` |
| an effect is lost | `f(a)`, `a.b = c`, `a += b` | `pass` |
| an optional argument is lost | `f(a, b=c)`, `derived_id(a, b)` | `f(a)`, `derived_id(a)` |
| an element is lost | `(*a, b)` | `(*a,)`, `(b,)` |
| the opposite | `True`, `min`, `any` | `False`, `max`, `all` |

Constants of modules and the text of SQL statements are not changed.
"""

import ast
import copy
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from tests.mutants import logic
from tests.mutants.logic import Site

_BOUNDS = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
_NEGATIONS = {ast.Eq: ast.NotEq, ast.In: ast.NotIn, ast.Is: ast.IsNot}
_NEGATIONS |= {negated: plain for plain, negated in _NEGATIONS.items()}
_TERMS = (ast.Add, ast.Sub, ast.Mult, ast.BitAnd, ast.BitOr)
_OPPOSITES = {"min": "max", "max": "min", "any": "all", "all": "any"}
_ANY_KEYWORDS = {"replace", "update"}
"""Functions of which each keyword is optional."""
_ANY_ARGUMENTS = {"derived_id", "where"}
"""Functions that take any number of arguments."""

Defaults = dict[tuple[str, str], list[ast.expr | None]]
"""By function or class, and parameter: its default in each definition with these names."""


class Probe(NamedTuple):
    """How the unchanged code finds out that a change would make a difference."""

    node: ast.AST
    method: str = "reached"
    """Of `probes.Probes`."""
    arguments: tuple[object, ...] = ()


class Edit(NamedTuple):
    before: ast.AST
    after: ast.AST
    probe: Probe


@dataclass(frozen=True)
class Change:
    file: str
    tree: ast.Module
    function: str
    edit: Edit

    @property
    def line(self) -> int:
        return self.edit.probe.node.lineno

    @property
    def before(self) -> str:
        return ast.unparse(self.edit.before)

    @property
    def after(self) -> str:
        return ast.unparse(self.edit.after)


def possible(root: Path, files: Iterable[str]) -> list[Change]:
    """Return all changes of these files, in the order of the source."""
    trees = {file: ast.parse((root / file).read_text()) for file in files}
    defaults = _defaults(trees.values())
    return [
        Change(file, tree, site.function, edit)
        for file, tree in trees.items()
        for site in logic.sites(tree)
        for edit in _edits(site, defaults)
    ]


def _edits(site: Site, defaults: Defaults) -> Iterator[Edit]:
    node = site.node
    yield from _fixed_conditions(node)
    match node:
        case ast.BoolOp():
            yield from _ignored_parts(node, is_tested=site.is_tested)
        case ast.Compare(ops=[_]):
            yield from _other_comparison(node, is_tested=site.is_tested)
        case ast.BinOp() if isinstance(node.op, _TERMS):
            yield Edit(node, node.left, Probe(node, "term", (type(node.op).__name__,)))
        case ast.Constant(value=bool(value)) if not site.is_tested:
            yield Edit(node, ast.Constant(not value), Probe(node))
        case ast.Tuple(ctx=ast.Load()) | ast.List(ctx=ast.Load()) | ast.Set():
            if any(isinstance(element, ast.Starred) for element in node.elts):
                yield from _lost_elements(node, "elts")
        case ast.Call():
            yield from _other_calls(node, defaults)
        case ast.stmt() if _is_effect(node, site.function):
            yield Edit(node, ast.Pass(), Probe(node))


def _with(node: ast.AST, **fields: object) -> ast.AST:
    changed = copy.copy(node)
    vars(changed).update(fields)
    return changed


def _fixed(condition: ast.expr, truth: bool) -> ast.expr:
    """Return a condition that is still evaluated, because it may bind a name or have an effect."""
    return ast.BoolOp(ast.Or() if truth else ast.And(), [condition, ast.Constant(truth)])


def _fixed_conditions(node: ast.AST) -> Iterator[Edit]:
    truths = (False,) if isinstance(node, ast.While) else (False, True)
    for test in logic.tests_of(node):
        if not isinstance(test, ast.Constant):
            for truth in truths:
                yield Edit(test, _fixed(test, truth), Probe(test, "condition", (truth,)))


def _ignored_parts(node: ast.BoolOp, *, is_tested: bool) -> Iterator[Edit]:
    neutral = isinstance(node.op, ast.And)
    compares = any(isinstance(part, ast.Compare) or logic.is_negation(part) for part in node.values)
    ends_in_fallback = not (neutral or is_tested or compares)
    for part in node.values[:-1] if ends_in_fallback else node.values:
        parts = [_fixed(own, neutral) if own is part else own for own in node.values]
        yield Edit(node, _with(node, values=parts), Probe(part, "condition", (neutral,)))


def _other_comparison(node: ast.Compare, *, is_tested: bool) -> Iterator[Edit]:
    kind = type(node.ops[0])
    if kind in _BOUNDS:
        probe = Probe(node, "bound", (kind.__name__, _BOUNDS[kind].__name__))
        yield Edit(node, _with(node, ops=[_BOUNDS[kind]()]), probe)
    elif not is_tested:
        yield Edit(node, _with(node, ops=[_NEGATIONS[kind]()]), Probe(node))


def _lost_elements(node: ast.AST, field: str) -> Iterator[Edit]:
    elements = getattr(node, field)
    if len(elements) < 2:
        return
    for lost in elements:
        others = [element for element in elements if element is not lost]
        probe = Probe(lost.value, "elements") if isinstance(lost, ast.Starred) else Probe(lost)
        yield Edit(node, _with(node, **{field: others}), probe)


def _other_calls(node: ast.Call, defaults: Defaults) -> Iterator[Edit]:
    name = logic.callee(node)
    if isinstance(node.func, ast.Name) and name in _OPPOSITES:
        yield Edit(node, _with(node, func=ast.Name(_OPPOSITES[name], ast.Load())), Probe(node))
    if name in _ANY_ARGUMENTS:
        yield from _lost_elements(node, "args")
    for lost in node.keywords:
        # The flip of a truth value is a change already.
        is_flag = isinstance(getattr(lost.value, "value", None), bool)
        if lost.arg is None or is_flag or logic.is_text_argument(lost):
            continue
        own = defaults.get((name, lost.arg), [])
        others = [keyword for keyword in node.keywords if keyword is not lost]
        if name in _ANY_KEYWORDS:
            yield Edit(node, _with(node, keywords=others), Probe(lost.value))
        elif own and all(own):
            yield Edit(node, _with(node, keywords=others), _argument_probe(lost.value, own))


def _argument_probe(argument: ast.expr, defaults: list[ast.expr]) -> Probe:
    try:
        (default,) = {ast.literal_eval(default) for default in defaults}
    except ValueError, TypeError:  # it is computed or mutable, or the definitions differ
        return Probe(argument)
    return Probe(argument, "argument", (default,))


def _is_effect(statement: ast.stmt, function: str) -> bool:
    match statement:
        case ast.Expr(value=ast.Call() | ast.YieldFrom()) | ast.AugAssign() | ast.Delete():
            return True
        case ast.Expr(value=ast.Yield(value=value)):
            return value is not None
        case ast.Assign(targets=[ast.Attribute() | ast.Subscript()]):
            return function != "__init__"
    return False


def _defaults(trees: Iterable[ast.Module]) -> Defaults:
    found: Defaults = defaultdict(list)
    for tree in trees:
        for node in ast.walk(tree):
            for parameter, default in _parameters(node):
                found[node.name, parameter].append(default)
    return found


def _parameters(node: ast.AST) -> Iterator[tuple[str, ast.expr | None]]:
    """Yield the fields of a class or the parameters of a function, with their defaults."""
    if isinstance(node, ast.ClassDef):
        fields = (statement for statement in node.body if isinstance(statement, ast.AnnAssign))
        yield from ((ast.unparse(field.target), field.value) for field in fields)
    elif isinstance(node, ast.FunctionDef):
        own = node.args
        required = [None] * (len(own.posonlyargs) + len(own.args) - len(own.defaults))
        names = (parameter.arg for parameter in (*own.posonlyargs, *own.args, *own.kwonlyargs))
        yield from zip(names, (*required, *own.defaults, *own.kw_defaults), strict=True)
