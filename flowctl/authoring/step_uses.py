"""Finds in the source of a function which tasks and approvals it makes steps of a composition.

The composition itself exists only when the function runs, which a plan must not cause.
"""

import ast
import inspect
from collections.abc import Callable, Iterator
from textwrap import dedent
from typing import Any

_MAKE_STEPS = ("s", "map", "then", "catch", "always")
"""Methods that make a step of their object."""
_TAKE_STEPS = ("then", "catch", "always", "parallel", "pipeline")
"""Functions and methods that make steps of their arguments."""


def is_step_of(step: object, function: Callable[..., Any]) -> bool:
    """Return whether a function composes a task or approval by its name.

    What its helpers do is not seen.
    """
    function = inspect.unwrap(function)
    try:
        tree = ast.parse(dedent(inspect.getsource(function)))
        names = {**function.__globals__, **inspect.getclosurevars(function).nonlocals}
    except OSError, TypeError, ValueError, SyntaxError, AttributeError:  # it has no source
        return False
    return any(_value(part, names) is step for node in ast.walk(tree) for part in _steps(node))


def _steps(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the expressions that a node would use as steps."""
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.BitOr):
        yield from (node.left, node.right)
    elif isinstance(node, ast.Attribute) and node.attr in _MAKE_STEPS:
        yield node.value
    elif isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in _TAKE_STEPS:
        yield from node.args


def _value(node: ast.expr, names: dict[str, Any]) -> object:
    """Return what a name such as `billing.price` refers to, also with `.options(...)`.

    It is None for other expressions.
    """
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
        return _value(node.func.value, names) if node.func.attr == "options" else None
    if isinstance(node, ast.Attribute):
        return inspect.getattr_static(_value(node.value, names), node.attr, None)
    return names.get(node.id) if isinstance(node, ast.Name) else None
