"""The reference of the Python interface, from the signatures and docstrings of the public names."""

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import flowctl
from flowctl.portable.tasks.approvals import Approval
from flowctl.portable.tasks.compositions import Chain
from flowctl.portable.tasks.events import Event
from flowctl.portable.tasks.run_summaries import Parts
from flowctl.portable.tasks.schedules import Schedules, UnsavedSchedule

SECTIONS = {
    "Tasks": ("App", "Task", "Context", "Retry", "Fail", "Route", "FileCopy"),
    "Approvals": ("Approval", "PendingApproval", "Approved"),
    "Events": ("Event",),
    "Run-time schedules": ("UnsavedSchedule", "Schedules", "ScheduleSummary"),
    "Compositions": ("Composition", "Chain", "Failure", "parallel", "pipeline"),
    "Runs": ("Run", "DeletedCalls"),
    "Results and errors": ("Handle", "RunSummary", "Parts", "FlowError", "CallFailed", "TimedOut"),
    "Networks": ("Flow", "LocalFlow", "funnel", "segment"),
}
_RETURNED = {
    "Approval": Approval,
    "Chain": Chain,
    "Event": Event,
    "Parts": Parts,
    "Schedules": Schedules,
    "UnsavedSchedule": UnsavedSchedule,
}
"""Classes that programs receive, but do not import."""
_CONSTRUCTED = ("App", "Retry", "Failure", "Route", "Flow", "LocalFlow")
_INTERNAL = ("after_result", "as_handler", "as_part", "handled_by", "outline", "converter", "keep")
"""Methods that only other parts of flowctl call."""
_WIDTH = 100
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def paragraphs() -> Iterator[str]:
    """Yield a section for each subject, with each of its classes and functions."""
    for title, names in SECTIONS.items():
        yield f"## {title}"
        for name in names:
            found = _RETURNED.get(name) or getattr(flowctl, name)
            yield f"### {name}"
            yield from _class(found) if inspect.isclass(found) else _function(name, _node(found))


def _node(found: Any) -> Any:
    return ast.parse(textwrap.dedent(inspect.getsource(found))).body[0]


def _class(kind: type) -> Iterator[str]:
    own = _node(kind)
    members = _members(kind)
    start = members.get("__init__") if kind.__name__ in _CONSTRUCTED else None
    if start:
        yield _signature(kind.__name__, start, has_result=False)
    yield from _docstring(ast.get_docstring(own))
    if start and start.lineno in {node.lineno for node in own.body}:
        yield from _docstring(ast.get_docstring(start))
    if fields := list(_fields(own)):
        yield "\n".join(fields)
    for name, node in members.items():
        if not name.startswith("_") and name not in _INTERNAL:
            yield f"#### {kind.__name__}.{name}"
            yield from _function(name, node)


def _members(kind: type) -> dict[str, _Function]:
    """Return the methods and properties of a class and of its bases in flowctl; of overloads, the last."""
    members: dict[str, _Function] = {}
    for base in reversed(kind.__mro__):
        if not base.__module__.startswith("flowctl."):
            continue
        for node in _node(base).body:
            if not isinstance(node, _Function):
                continue
            if ast.get_docstring(node) or node.name == "__init__":
                members[node.name] = node
    return members


def _fields(kind: ast.ClassDef) -> Iterator[str]:
    for node, following in pairwise([*kind.body, None]):
        if isinstance(node, ast.AnnAssign) and not ast.unparse(node.target).startswith("_"):
            field = f"- `{ast.unparse(node.target)}: {ast.unparse(node.annotation)}`"
            is_described = isinstance(following, ast.Expr)
            yield f"{field}: {' '.join(following.value.value.split())}" if is_described else field


def _function(name: str, node: _Function) -> Iterator[str]:
    if any(ast.unparse(decorator).endswith("property") for decorator in node.decorator_list):
        yield f"```\n{name}: {ast.unparse(node.returns)}\n```"
    else:
        yield _signature(f"await {name}" if isinstance(node, ast.AsyncFunctionDef) else name, node)
    yield from _docstring(ast.get_docstring(node))


def _signature(name: str, node: _Function, *, has_result: bool = True) -> str:
    written = re.sub(r"^self(: [^\]]*\])?(, )?(/(, )?)?", "", ast.unparse(node.args))
    result = f" -> {ast.unparse(node.returns)}" if has_result else ""
    if len(line := f"{name}({written}){result}") > _WIDTH:
        parameters = re.split(r", (?![^\[\]]*\])(?=[*/]|\w+:)", written)
        line = "\n".join([f"{name}(", *(f"    {one}," for one in parameters), f"){result}"])
    return f"```\n{line}\n```"


def _docstring(text: str | None) -> Iterator[str]:
    """Yield the paragraphs of a docstring as Markdown."""
    for paragraph in filter(None, (text or "").split("\n\n")):
        title, _, rest = paragraph.partition("\n")
        if title in ("Raises:", "Args:"):
            entries = re.findall(r"^    (\S+): (.*(?:\n {5,}.*)*)", rest, re.MULTILINE)
            yield "Raises:" if title == "Raises:" else "Arguments:"
            yield "\n".join(f"- `{name}`: {' '.join(words.split())}" for name, words in entries)
        elif paragraph.startswith((" ", ">>>")):
            yield f"```text\n{textwrap.dedent(paragraph)}\n```"
        else:
            yield paragraph
