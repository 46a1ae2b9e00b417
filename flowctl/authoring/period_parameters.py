"""Checks that a task with `period` can be called with its period."""

from inspect import Parameter
from typing import Any

from flowctl.errors import InvalidInput
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.app import Task

_BY_NAME = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


def check_period_parameter(task: Task[..., Any]) -> None:
    """Raise `InvalidInput` unless its first parameter takes the period, and no other is needed."""
    size = task.recipe_keys["period"]
    if size not in ("hour", "day", "week", "month"):
        return  # the recipe reports it

    kind, example = (
        ("datetime", "2026-12-01T14:00:00Z") if size == "hour" else ("date", "2026-12-01")
    )
    remedy = f"write def {task.__name__}({'context, ' if task.takes_context else ''}{size}: {kind})"
    parameters = task.signature.parameters
    if not parameters or parameters[0].kind in _BY_NAME:
        raise InvalidInput(f"{task.name}() has no parameter for its period", remedy=remedy)

    first, *others = parameters
    converter = task.signature.converters[first.name]
    try:
        converter.load(example)
    except Mismatch:
        raise InvalidInput(
            f"{task.name}(): the first parameter receives the period as a {kind}, "
            f"but it is `{first.name}: {converter.name}`",
            remedy=remedy,
        ) from None

    needed = [one.name for one in others if one.default is one.empty and one.kind not in _BY_NAME]
    after = task.recipe_keys.get("after", ())
    results = len(after) if isinstance(after, list | tuple) else 1
    needed = [name for name in needed if name not in [one.name for one in others[:results]]]
    if needed:
        passed = "the period and one argument for each task in after" if results else "the period"
        raise InvalidInput(
            f'{task.name}(): its schedule passes only {passed}, and no "{needed[0]}"',
            remedy="give that parameter a default",
        )
