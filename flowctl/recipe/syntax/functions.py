"""The functions of a module, found in its source code without importing it.

Names that are defined by imports or assignments may be functions as well; `Module` lists them, and
checks accept them.
"""

import ast
import re
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache

from flowctl.model.networks.flow import Argument

OFFERED = frozenset({"plugs", "output", "routes", "context", "emit"})
"""Parameters that a worker provides if a function has them."""
WAITED = frozenset({"POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD"})
"""Kinds of parameters that a join waits for, unless they have a default."""

_Def = ast.FunctionDef | ast.AsyncFunctionDef
_NEW_LINE = re.compile(r"(?<=\n)|(?<=\r)(?!\n)")
"""Line ends of Python; `splitlines` also splits at form feeds."""
_BLOCKS = ("body", "orelse", "finalbody", "handlers", "cases")
_REMEMBERED = 5000
"""Number of modules whose contents are cached: each edit of a draft checks the code of the whole
network.
"""


class SyntaxProblem(ValueError):
    """The source code is not valid Python."""

    def __init__(self, reason: str, line: int) -> None:
        super().__init__(reason)
        self.reason = reason
        self.line = line
        """Counts from 1; 0 if unknown."""


@dataclass(frozen=True, slots=True)
class Function:
    """A function that a socket can run."""

    name: str
    arguments: tuple[Argument, ...]
    source: str
    """Its source code, including decorators."""
    line: int
    signature: str = ""
    """Its parameters and the type of its result, as written in the source code; empty if unknown.
    """
    doc: str = ""
    """The first line of its docstring."""
    is_async: bool = False
    is_generator: bool = False
    is_decorated: bool = False
    """Whether it has a decorator, which may change its parameters."""

    def takes(self, argument: str) -> bool:
        """Return whether the function accepts a keyword argument."""
        if self.is_decorated or any(
            parameter.kind == "VAR_KEYWORD" for parameter in self.arguments
        ):
            return True
        return argument in self.names()

    def names(self) -> tuple[str, ...]:
        """Return the parameters that plugs can fill."""
        named = (a.name for a in self.arguments if not a.kind.startswith("VAR_"))
        return tuple(name for name in named if name not in OFFERED)

    def needs(self) -> tuple[str, ...]:
        """Return the parameters that a join waits for."""
        return tuple(
            argument.name
            for argument in self.arguments
            if argument.kind in WAITED and not argument.has_default and argument.name not in OFFERED
        )


@dataclass(frozen=True, slots=True)
class Module:
    """The names in a module."""

    functions: tuple[Function, ...]
    others: frozenset[str] = frozenset()
    """Names that are not defined with `def`."""
    is_open: bool = False
    """Whether it may have names that its source code does not show."""

    def find(self, name: str) -> Function | None:
        """Return a function by name; the last definition, if there are several."""
        return next(
            (function for function in reversed(self.functions) if function.name == name), None
        )

    def may_have(self, name: str) -> bool:
        """Return whether the module may contain a name."""
        return self.is_open or name in self.others or self.find(name) is not None


@lru_cache(maxsize=_REMEMBERED)
def functions(text: str, cls: str = "") -> Module:
    """Return the functions of a module, or the public methods of one of its classes.

    Raises:
        SyntaxProblem: the source code is not valid Python.
    """
    tree = _tree(text)
    lines = _NEW_LINE.split(text)
    body = tuple(_flat(tree.body))
    if not cls:
        return _module(body, lines, bound=0)
    class_node = next((n for n in body if isinstance(n, ast.ClassDef) and n.name == cls), None)
    if class_node is None:
        return Module((), is_open=_may_bind(body, cls))
    inner = _module(tuple(_flat(class_node.body)), lines, bound=1)
    inherits = any(not (isinstance(b, ast.Name) and b.id == "object") for b in class_node.bases)
    return Module(inner.functions, inner.others, inner.is_open or inherits)


@lru_cache(maxsize=_REMEMBERED)
def has_class(text: str, cls: str) -> bool:
    """Return whether a module may contain a class.

    Raises:
        SyntaxProblem: the source code is not valid Python.
    """
    body = tuple(_flat(_tree(text).body))
    is_there = any(isinstance(node, ast.ClassDef) and node.name == cls for node in body)
    return is_there or _may_bind(body, cls)


def classes(text: str) -> tuple[str, ...]:
    """Return the names of the classes of a module.

    Raises:
        SyntaxProblem: the source code is not valid Python.
    """
    return tuple(n.name for n in _flat(_tree(text).body) if isinstance(n, ast.ClassDef))


def assigned_names(text: str) -> tuple[str, ...]:
    """Return the public names that a module assigns at its top level, in order.

    >>> assigned_names("import os; A = 1; b: int = 2; _c = 3")
    ('A', 'b')

    Raises:
        SyntaxProblem: the source code is not valid Python.
    """
    nodes = [n for n in _flat(_tree(text).body) if isinstance(n, ast.Assign | ast.AnnAssign)]
    names = [name for node in nodes for name in _bindings(node) if not name.startswith("_")]
    return tuple(dict.fromkeys(names))


def imported_names(text: str) -> tuple[str, ...]:
    """Return the public names that a module imports from others at its top level, in order.

    >>> imported_names("import os; from shop.price import total, refund as back, _hidden")
    ('total', 'back')

    Raises:
        SyntaxProblem: the source code is not valid Python.
    """
    nodes = [node for node in _flat(_tree(text).body) if isinstance(node, ast.ImportFrom)]
    names = [alias.asname or alias.name for node in nodes for alias in node.names]
    return tuple(dict.fromkeys(name for name in names if name[0] not in "_*"))


def _tree(text: str) -> ast.Module:
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return ast.parse(text)
    except SyntaxError as error:
        raise SyntaxProblem(error.msg, error.lineno or 0) from error
    except (ValueError, RecursionError, MemoryError) as error:
        raise SyntaxProblem(str(error) or "nested too deeply", 0) from error


def _flat(body: Sequence[ast.AST]) -> Iterator[ast.AST]:
    """Yield statements, also those in `if`, `try`, `with` and loops, but not in definitions."""
    for node in body:
        yield node
        if not isinstance(node, _Def | ast.ClassDef):
            for block in _BLOCKS:
                yield from _flat(getattr(node, block, ()))


def _module(body: Sequence[ast.AST], lines: Sequence[str], bound: int) -> Module:
    """Return the names in a module or class; `bound` is 1 for a class, to skip `self`."""
    defined = tuple(_function(node, lines, bound) for node in body if isinstance(node, _Def))
    others = frozenset(name for node in body for name in _bindings(node))
    is_open = "*" in others or any(function.name == "__getattr__" for function in defined)
    public = tuple(
        function for function in defined if not (bound and function.name.startswith("__"))
    )
    return Module(public, others - {"*"}, is_open)


def _may_bind(body: Sequence[ast.AST], name: str) -> bool:
    names = {binding for node in body for binding in _bindings(node)}
    return bool(names & {name, "*"})


def _bindings(node: ast.AST) -> Iterator[str]:
    """Return the names that a statement binds, other than with `def` and `class`."""
    if isinstance(node, ast.Import | ast.ImportFrom):
        for alias in node.names:
            yield alias.asname or alias.name.partition(".")[0]
    elif isinstance(node, ast.Assign | ast.AnnAssign | ast.AugAssign | ast.For | ast.With):
        stored = (n for n in ast.walk(_head(node)) if isinstance(n, ast.Name))
        yield from (n.id for n in stored if isinstance(n.ctx, ast.Store))


def _head(node: ast.AST) -> ast.AST:
    """Return a statement without its blocks."""
    if isinstance(node, ast.For):
        return node.target
    if isinstance(node, ast.With):
        return ast.Tuple([i.optional_vars for i in node.items if i.optional_vars], ast.Load())
    return node


def _function(node: _Def, lines: Sequence[str], bound: int) -> Function:
    first = min([node.lineno, *(decorator.lineno for decorator in node.decorator_list)])
    marks = [decorator.id for decorator in node.decorator_list if isinstance(decorator, ast.Name)]
    skipped = 0 if "staticmethod" in marks else bound
    return Function(
        name=node.name,
        arguments=_arguments(node.args, skipped),
        source="".join(lines[first - 1 : node.end_lineno]),
        line=node.lineno,
        signature=_signature(node, lines, skipped),
        doc=(ast.get_docstring(node) or "").partition("\n")[0],
        is_async=isinstance(node, ast.AsyncFunctionDef),
        is_generator=any(isinstance(n, ast.Yield | ast.YieldFrom) for n in _own_nodes(node)),
        is_decorated=len(node.decorator_list) > len({"staticmethod", "classmethod"} & set(marks)),
    )


def _own_nodes(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes of a function, without those of nested functions."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, _Def | ast.ClassDef | ast.Lambda):
            yield child
            yield from _own_nodes(child)


def _signature(node: _Def, lines: Sequence[str], skipped: int) -> str:
    """Return a signature such as `(order: dict, rate: float = 0.2) -> float`."""
    spec = node.args
    placed = [*spec.posonlyargs, *spec.args]
    defaults = [*[None] * (len(placed) - len(spec.defaults)), *spec.defaults]
    parameters = [_parameter(*pair, lines) for pair in zip(placed, defaults, strict=True)][skipped:]
    if (only_placed := len(spec.posonlyargs) - skipped) > 0:
        parameters.insert(only_placed, "/")

    if spec.vararg:
        parameters.append(f"*{_parameter(spec.vararg, None, lines)}")
    elif spec.kwonlyargs:
        parameters.append("*")
    parameters += [
        _parameter(*pair, lines) for pair in zip(spec.kwonlyargs, spec.kw_defaults, strict=True)
    ]
    if spec.kwarg:
        parameters.append(f"**{_parameter(spec.kwarg, None, lines)}")

    result = f" -> {_source_code(node.returns, lines)}" if node.returns else ""
    return f"({', '.join(parameters)}){result}"


def _parameter(parameter: ast.arg, default: ast.expr | None, lines: Sequence[str]) -> str:
    typed = f": {_source_code(parameter.annotation, lines)}" if parameter.annotation else ""
    equals = " = " if typed else "="
    value = f"{equals}{_source_code(default, lines)}" if default else ""
    return f"{parameter.arg}{typed}{value}"


def _source_code(node: ast.expr, lines: Sequence[str]) -> str:
    """Return the source code of an expression; one of several lines in one, without comments."""
    if node.lineno == node.end_lineno:
        row = lines[node.lineno - 1].encode()  # columns count bytes
        return row[node.col_offset : node.end_col_offset].decode()
    try:
        return ast.unparse(node)
    except RecursionError:
        return "..."


def _arguments(spec: ast.arguments, skipped: int) -> tuple[Argument, ...]:
    placed = [(a.arg, "POSITIONAL_ONLY") for a in spec.posonlyargs]
    placed += [(a.arg, "POSITIONAL_OR_KEYWORD") for a in spec.args]
    plain = len(placed) - len(spec.defaults)
    rows = [(name, kind, index >= plain) for index, (name, kind) in enumerate(placed)]
    rows = rows[skipped:]

    if spec.vararg:
        rows.append((spec.vararg.arg, "VAR_POSITIONAL", False))
    for parameter, default in zip(spec.kwonlyargs, spec.kw_defaults, strict=True):
        rows.append((parameter.arg, "KEYWORD_ONLY", default is not None))
    if spec.kwarg:
        rows.append((spec.kwarg.arg, "VAR_KEYWORD", False))

    return tuple(
        Argument(name=name, position=position, kind=kind, has_default=has_default)
        for position, (name, kind, has_default) in enumerate(rows)
    )
