"""Canvases in one line: `parse.rows | [price.total, price.least(limit=3)] | store.save` (pure).

The grammar is that of Python expressions, read by its parser and never evaluated:

- `a.x | b.y` is a pipeline, `[a.x, b.y]` a parallel
- `pipeline(...)`, `parallel(...)`, `funnel([...], c.z)` and `segment(a.x, 100)` are as in
  Python, also with `errors="keep"`
- `a.x(limit=3)` gives an argument, `a.x(5)` replaces the input with 5
- a name that is not valid in Python may be quoted: `"odd-name.rows"`, `"other/parse.rows"`
"""

import ast
import json
import re
from collections.abc import Callable, Sequence
from keyword import iskeyword
from math import isfinite
from typing import Any

from flowctl.errors import InvalidInput
from flowctl.model.addresses import has_socket, reference_to
from flowctl.model.calls.canvas import Funnel, Node, Parallel, Pipeline, Segment, Step, nodes
from flowctl.recipe.syntax.long_numbers import LongNumber, exact_json, read_number

_ADDRESS = re.compile(r"([\w-]+/)?[A-Za-z][\w-]*\.[A-Za-z][\w-]*", re.ASCII)
_SHORT_NAME = re.compile(r"([\w-]+/)?[A-Za-z][\w-]*", re.ASCII)
_NAMES = re.compile(
    rf"""\"(?:\\.|[^\"\\])*\"|'(?:\\.|[^'\\])*'|(?<![\w.-]){_ADDRESS.pattern}""", re.ASCII
)
"""Texts in quotes, and addresses of sockets."""
_OPERATOR = re.compile(r"[|(\[,]")
_CONSTANTS = {"true": True, "false": False, "null": None}
_KEEPS_ERRORS = {"keep": True, "stop": False}
_LONGEST = 100_000


def is_expression(text: str) -> bool:
    """Return whether a text is a canvas rather than the name of a socket.

    >>> is_expression("a.x | b.y"), is_expression("[a.x]"), is_expression("shop/a.x")
    (True, True, False)
    """
    return bool(_OPERATOR.search(text))


def read(text: str, *, has_short_names: bool = False) -> Node:
    """Return the tree of an expression; a recipe cannot name a task without its processor.

    >>> [(step.socket, step.args) for step in read("a.x | b.y(2)").steps]
    [('a.x', ''), ('b.y', '[2]')]

    Raises:
        InvalidInput: it is none; the message says where.
    """
    if len(text) > _LONGEST:
        raise InvalidInput("this canvas is too long for one line", remedy="build it in Python")

    quoted, quotes = _quote_names(text.replace("\n", " ").strip())
    try:
        program = _read_node(_parse(quoted))
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:
        offset = getattr(error, "offset", None)
        where = f", at character {offset - sum(at < offset for at in quotes)}" if offset else ""
        message = getattr(error, "msg", None) or str(error)
        raise InvalidInput(f"invalid canvas: {message}{where}", remedy=_REMEDY) from error

    for _, node in () if has_short_names else nodes(program):
        if isinstance(node, Step) and not has_socket(node.socket):
            message = f"invalid canvas: {node.socket} is not a socket: write processor.socket"
            raise InvalidInput(message, remedy=_REMEDY)
    return program


def _parse(text: str) -> ast.expr:
    """Return the tree of an expression, whose numbers have all their digits."""
    tree = ast.parse(text, mode="eval").body
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and type(node.value) is float:
            if not isfinite(node.value):
                raise _error_at(node, "an infinite number is not JSON")
            node.value = read_number(ast.get_source_segment(text, node) or "")
    return tree


def _quote_names(text: str) -> tuple[str, list[int]]:
    """Return the text with quotes around names that are invalid in Python, and their positions."""
    quoted = ""
    quotes = []
    position = 0
    for match in _NAMES.finditer(text):
        quoted = quoted + text[position : match.start()]
        position = match.end()
        name = match.group()
        if name[0] in "\"'" or _is_plain(name):
            quoted += name
        else:
            quotes += [len(quoted) + 1, len(quoted) + len(name) + 2]
            quoted += f'"{name}"'
    return quoted + text[position:], quotes


_REMEDY = 'write for example "a.x | [b.y, c.z]"; see docs/recipes/canvases.md'


def _read_node(expression: ast.expr) -> Node:
    if isinstance(expression, ast.BinOp) and isinstance(expression.op, ast.BitOr):
        return Pipeline(steps=tuple(_read_chain(expression)))
    if isinstance(expression, ast.List | ast.Tuple):
        return Parallel(branches=_read_nodes(expression.elts))
    if isinstance(expression, ast.Call):
        return _read_call(expression)
    return Step(socket=reference_to(_read_socket(expression)))


def _read_chain(expression: ast.expr) -> list[Node]:
    """Return the steps of `a | b | c`, which Python reads as `(a | b) | c`."""
    steps: list[Node] = []
    while isinstance(expression, ast.BinOp) and isinstance(expression.op, ast.BitOr):
        steps.append(_read_node(expression.right))
        expression = expression.left
    return [_read_node(expression), *reversed(steps)]


def _read_nodes(expressions: Sequence[ast.expr]) -> tuple[Node, ...]:
    return tuple(_read_node(node) for node in expressions)


def _read_socket(expression: ast.expr) -> str:
    name = expression.value if isinstance(expression, ast.Constant) else ast.unparse(expression)
    if isinstance(name, str) and (_ADDRESS.fullmatch(name) or _SHORT_NAME.fullmatch(name)):
        return name
    raise _error_at(
        expression, f"{ast.unparse(expression)} is not a socket: write processor.socket"
    )


def _error_at(expression: ast.AST, message: str) -> SyntaxError:
    error = SyntaxError(message)
    error.offset = getattr(expression, "col_offset", 0) + 1
    return error


def _read_call(call: ast.Call) -> Node:
    name = call.func.id if isinstance(call.func, ast.Name) else ""
    if name in _PATTERNS:
        return _PATTERNS[name](call)
    named = {_keyword_name(keyword): _read_value(keyword.value) for keyword in call.keywords}
    args = [_read_value(argument) for argument in call.args]
    return Step(
        socket=reference_to(_read_socket(call.func)),
        args=exact_json(args) if args else "",
        named=exact_json(named) if named else "",
    )


def _keyword_name(keyword: ast.keyword) -> str:
    if keyword.arg is None:
        raise _error_at(keyword.value, "** is not supported: write each argument as NAME=VALUE")
    return keyword.arg


def _read_value(expression: ast.expr) -> Any:
    """Return a JSON value, written as in Python or in JSON."""
    if isinstance(expression, ast.Name) and expression.id in _CONSTANTS:
        return _CONSTANTS[expression.id]
    if isinstance(expression, ast.List | ast.Tuple):
        return [_read_value(elt) for elt in expression.elts]
    if isinstance(expression, ast.Dict):
        return {
            _read_key(k, expression): _read_value(v)
            for k, v in zip(expression.keys, expression.values, strict=True)
        }
    if isinstance(expression, ast.UnaryOp) and isinstance(expression.op, ast.USub):
        number = getattr(expression.operand, "value", None)
        if isinstance(number, LongNumber):  # `literal_eval` negates only a plain float
            return read_number(f"-{number.text}")

    try:
        value = ast.literal_eval(expression)
    except ValueError:
        value = ...
    if isinstance(value, str | int | float) or value is None:
        return value
    raise _error_at(expression, f"{ast.unparse(expression)} is not a JSON value")


def _read_key(expression: ast.expr | None, whole: ast.expr) -> str:
    if isinstance(expression, ast.Constant) and isinstance(expression.value, str):
        return expression.value
    raise _error_at(expression or whole, "keys in JSON must be text in quotes")


def _read_options(call: ast.Call, *known: str) -> dict[str, ast.expr]:
    """Return the keyword arguments of a pattern, which must be among the `known` ones."""
    given = {_keyword_name(keyword): keyword.value for keyword in call.keywords}
    for name, value in given.items():
        if name not in known:
            message = f'unknown option "{name}"' + (f"; use {', '.join(known)}" if known else "")
            raise _error_at(value, message)
    return given


def _keeps_errors(given: dict[str, ast.expr]) -> bool:
    if "errors" not in given:
        return False
    value = _read_value(given["errors"])
    if value not in _KEEPS_ERRORS:
        raise _error_at(given["errors"], 'errors is "stop" or "keep"')
    return _KEEPS_ERRORS[value]


def _read_pipeline(call: ast.Call) -> Node:
    _read_options(call)
    return Pipeline(steps=_read_arguments(call.args))


def _read_parallel(call: ast.Call) -> Node:
    given = _read_options(call, "errors")
    return Parallel(branches=_read_arguments(call.args), keep=_keeps_errors(given))


def _read_arguments(expressions: Sequence[ast.expr]) -> tuple[Node, ...]:
    """Return nodes given as separate arguments, or as one list."""
    if len(expressions) == 1 and isinstance(expressions[0], ast.List | ast.Tuple):
        return _read_nodes(expressions[0].elts)
    return _read_nodes(expressions)


def _read_funnel(call: ast.Call) -> Node:
    given = _read_options(call, "final", "errors")
    branches = list(call.args)
    if (final := given.get("final")) is None:
        if len(branches) < 2:
            raise _error_at(call, "a funnel needs `final`: funnel([a.x, b.y], c.z)")
        final = branches.pop()
    return Funnel(
        branches=_read_arguments(branches), final=_read_node(final), keep=_keeps_errors(given)
    )


def _read_segment(call: ast.Call) -> Node:
    given = _read_options(call, "size", "errors")
    values = list(call.args)
    if "size" in given:
        values.append(given["size"])
    size = _read_value(values[1]) if len(values) == 2 else None
    if type(size) is not int or size < 1:
        raise _error_at(call, "a segment takes a step and the size of a chunk: segment(a.x, 100)")
    return Segment(step=_read_node(values[0]), size=size, keep=_keeps_errors(given))


_PATTERNS: dict[str, Callable[[ast.Call], Node]] = {
    "pipeline": _read_pipeline,
    "parallel": _read_parallel,
    "funnel": _read_funnel,
    "chord": _read_funnel,
    "segment": _read_segment,
}


def write(node: Node) -> str:
    """Return the expression of a tree.

    >>> write(read("a.x|[b.y,segment(c.z,3,errors='keep')]"))
    'a.x | [b.y, segment(c.z, 3, errors="keep")]'
    """
    if isinstance(node, Step):
        return _written_step(node)
    if isinstance(node, Pipeline):
        return _written_pipeline(node)
    assert isinstance(node, Parallel | Funnel | Segment), "only compositions have other nodes"
    keep = ', errors="keep"' if node.keep else ""
    if isinstance(node, Segment):
        return f"segment({write(node.step)}, {node.size}{keep})"
    branches = f"[{', '.join(map(write, node.branches))}]"
    if isinstance(node, Funnel):
        return f"funnel({branches}, {write(node.final)}{keep})"
    return f"parallel({branches}{keep})" if keep else branches


def _written_pipeline(node: Pipeline) -> str:
    operands = [*map(_written_operand, node.steps)]
    if len(operands) < 2:
        only_step = "".join(operands)
        if only_step.startswith("["):  # a list alone would be read as the list of steps
            only_step = f"[{only_step}]"
        return f"pipeline({only_step})"
    first = node.steps[0]
    if isinstance(first, Pipeline) and len(first.steps) > 1:
        # Python reads `(a | b) | c` as `a | b | c`.
        operands[0] = f"pipeline({', '.join(map(_written_operand, first.steps))})"
    return " | ".join(operands)


def _written_operand(node: Node) -> str:
    """Return a step of a pipeline; in parentheses if it is a pipeline of several steps."""
    text = write(node)
    return f"({text})" if isinstance(node, Pipeline) and len(node.steps) > 1 else text


def _written_step(step: Step) -> str:
    name = step.socket if _is_plain(step.socket) else json.dumps(step.socket)
    positional = json.loads(step.args or "[]", parse_float=read_number)
    named = json.loads(step.named or "{}", parse_float=read_number)
    arguments = [_json_literal(value) for value in positional]
    arguments += [f"{key}={_json_literal(value)}" for key, value in named.items()]
    return f"{name}({', '.join(arguments)})" if arguments else name


def _is_plain(name: str) -> bool:
    """Return whether the address of a socket is valid in Python."""
    return all(part.isidentifier() and not iskeyword(part) for part in name.split("."))


def _json_literal(value: object) -> str:
    return exact_json(value, " ")
