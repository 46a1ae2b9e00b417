"""The parts of a module that may be changed: the bodies of functions, without logging, texts and annotations."""

import ast
import re
from collections.abc import Iterator
from typing import NamedTuple

_REPORTS = re.compile(r"(_?log|logging|warnings)\..*|reach")
"""Calls that only log, and failpoints."""
_CHECKS_OF_TYPES = {"isinstance", "issubclass", "cast"}
_TEXT_ARGUMENTS = {"note", "remedy"}
_SQL = re.compile(r"\b(SELECT|INSERT|UPDATE|DELETE|FROM|WHERE|AND|OR|IN|SET|ORDER|LIMIT|FOR)\b")
_DECLARATIONS = {"annotation", "returns", "decorator_list"}
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


class Site(NamedTuple):
    node: ast.AST
    function: str
    is_tested: bool
    """Whether only the truth of the node matters, as in an `if`."""


def sites(node: ast.AST, function: str = "", *, is_tested: bool = False) -> Iterator[Site]:
    """Yield the nodes of the logic in and below a node."""
    if _is_exempt(node):
        return
    if function:
        yield Site(node, function, is_tested)
    if isinstance(node, _FUNCTIONS):
        for statement in node.body:
            yield from sites(statement, node.name)
        return
    passes_truth_on = is_tested and (isinstance(node, ast.BoolOp) or is_negation(node))
    for child in _children(node):
        yield from sites(child, function, is_tested=passes_truth_on or child in tests_of(node))


def tests_of(node: ast.AST) -> list[ast.expr]:
    """Return the conditions by which a node chooses."""
    if isinstance(node, ast.If | ast.IfExp | ast.While):
        return [node.test]
    return node.ifs if isinstance(node, ast.comprehension) else []


def is_negation(node: ast.AST) -> bool:
    return isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not)


def callee(call: ast.Call) -> str:
    """Return the last name of what is called."""
    return getattr(call.func, "attr", "") or getattr(call.func, "id", "")


def is_text_argument(keyword: ast.keyword) -> bool:
    return keyword.arg in _TEXT_ARGUMENTS or _is_text(keyword.value)


def _children(node: ast.AST) -> Iterator[ast.AST]:
    if isinstance(node, ast.Call) and callee(node) in _CHECKS_OF_TYPES:
        return
    for name, value in ast.iter_fields(node):
        if name not in _DECLARATIONS:
            values = value if isinstance(value, list) else [value]
            yield from (child for child in values if isinstance(child, ast.AST))


def _is_exempt(node: ast.AST) -> bool:
    if isinstance(node, ast.keyword):
        return is_text_argument(node)
    return isinstance(node, ast.Raise | ast.Assert) or _is_text(node) or _only_reports(node)


def _is_text(node: ast.AST) -> bool:
    """Return whether a node makes a text for people: one with a space that is not SQL."""
    match node:
        case ast.Constant(value=str(text)):
            return " " in text and not _SQL.search(text)
        case ast.JoinedStr(values=parts):
            words = "".join(part.value for part in parts if isinstance(part, ast.Constant))
            return _is_text(ast.Constant(words))
        case ast.BinOp(left=first, right=second) | ast.IfExp(body=first, orelse=second):
            return _is_text(first) or _is_text(second)
        case ast.BoolOp(op=ast.Or(), values=[*_, last]) | ast.AugAssign(value=last):
            return _is_text(last)
        case ast.Call(func=ast.Attribute(value=text, attr="join" | "format")):
            return _is_text(text)
    return False


def _only_reports(node: ast.AST) -> bool:
    """Return whether a statement does nothing but log, or extend a text."""
    match node:
        case ast.Expr(value=ast.Call(func=function)):
            return bool(_REPORTS.fullmatch(ast.unparse(function)))
        case ast.If() | ast.For():
            return all(_is_text(own) or _only_reports(own) for own in (*node.body, *node.orelse))
    return False
