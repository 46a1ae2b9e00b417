"""A returned composition in the form in which `flowctl plan --against` compares it.

One line has the tasks and their order. The arguments and times of the steps are separate fields, so
that a value which varies between two runs hides no other change.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from itertools import groupby
from typing import Any

from flowctl.base.text.formatting import duration
from flowctl.model.calls.canvas import (
    Deadline,
    Guard,
    Node,
    Parallel,
    Pipeline,
    Step,
    Time,
    children,
    name_of,
    nodes,
)

OUTLINE = "(composition)"
STEPS = "(steps)"
DEADLINES = "(deadlines)"
"""The names of the outputs of a call that describe its composition."""

ReadArguments = Callable[[str], Any]
"""Returns the value of a JSON text, with the content of the large values in it."""


def outputs_of(
    program: Node | None, read: ReadArguments, moved: Mapping[str, str]
) -> dict[str, Any]:
    """Return the outputs that describe a composition; None stands for any other result.

    `moved` has the names to show for sockets, by their names in the composition.
    """
    if program is None:
        return {OUTLINE: None, STEPS: {}, DEADLINES: []}
    steps = defaultdict[str, list[dict[str, Any]]](list)
    deadlines = []
    for _, node in nodes(program):
        if isinstance(node, Step):
            steps[_task(node, moved)].append(_fields(node, read))
        elif isinstance(node, Deadline):
            deadlines.append(_time(node.at))
    return {OUTLINE: outline(program, moved), STEPS: dict(steps), DEADLINES: deadlines}


def _fields(step: Step, read: ReadArguments) -> dict[str, Any]:
    return {
        "arguments": read(step.args or step.named or "{}"),
        "delay": _time(step.delay) if step.delay else None,
        "priority": step.priority or None,
    }


def _time(time: Time) -> str:
    """Return a time as users write it, unless that would round it."""
    if isinstance(time, datetime):
        return time.isoformat()
    is_round = time < 3600 and time % 60 == 0
    return duration(time) if is_round else f"{time:.15g}s"


def outline(node: Node, moved: Mapping[str, str]) -> str:
    """Return the tasks of a composition, and how they are combined.

    >>> parse = Parallel(branches=(Step(socket="parse"),) * 10_000, keep=True, catch=True)
    >>> body = Pipeline(steps=(parse, Step(socket="merge")))
    >>> outline(Guard(body=body, handler=Step(socket="undo")), {})
    '([10,000 x parse].keep | merge).catch(undo)'
    """
    if isinstance(node, Step):
        return _task(node, moved)
    if isinstance(node, Pipeline):
        return " | ".join(_counted(node.steps, moved))
    if isinstance(node, Guard):
        return f"{_operand(node.body, moved)}.{name_of(node)}({outline(node.handler, moved)})"
    if isinstance(node, Deadline):
        return f"{_operand(node.body, moved)}.deadline"
    branches = f"[{', '.join(_counted(children(node), moved))}]"
    if isinstance(node, Parallel) and node.keep:
        return f"{branches}.{'omit' if node.omit else 'keep'}"
    return branches


def _counted(parts: Sequence[Node], moved: Mapping[str, str]) -> list[str]:
    """Return the outlines of parts; equal ones that follow each other get a number."""
    texts = []
    for text, equal in groupby(_operand(part, moved) for part in parts):
        count = sum(1 for _ in equal)
        texts.append(text if count == 1 else f"{count:,} x {text}")
    return texts


def _operand(node: Node, moved: Mapping[str, str]) -> str:
    is_chain = isinstance(node, Pipeline) and len(node.steps) > 1
    return f"({outline(node, moved)})" if is_chain else outline(node, moved)


def _task(step: Step, moved: Mapping[str, str]) -> str:
    """Return the name of a step; most tasks are in the processor `tasks`."""
    return moved.get(step.socket, step.socket).removeprefix("tasks.")
