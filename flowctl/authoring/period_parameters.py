"""Checks that a task with `period` can be called with its period."""

import json
from inspect import Parameter
from typing import Any

from flowctl.errors import InvalidInput
from flowctl.model.networks.schedule import PeriodSize
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.app import Task
from flowctl.portable.tasks.signatures import schema_text
lazy from flowctl.model.networks.period_needs import needs_several

_SIZES = tuple(PeriodSize)
_BY_NAME = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


def check_period_parameter(task: Task[..., Any]) -> None:
    """Raise `InvalidInput` unless its first parameter takes the period, and no other is needed."""
    size = task.recipe_keys["period"]
    if size not in _SIZES:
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
    upstream = after if isinstance(after, list | tuple) else [after]
    for parameter, other in zip(others, upstream, strict=False):
        if parameter.kind not in _BY_NAME and isinstance(other, Task):
            _check_list(task, parameter.name, other)

    results = len(upstream)
    needed = [name for name in needed if name not in [one.name for one in others[:results]]]
    if needed:
        passed = "the period and one argument for each task in after" if results else "the period"
        raise InvalidInput(
            f'{task.name}(): its schedule passes only {passed}, and no "{needed[0]}"',
            remedy="give that parameter a default",
        )


def _check_list(task: Task[..., Any], parameter: str, other: Task[..., Any]) -> None:
    """Refuse a parameter that gets the results of several periods, but takes no list."""
    size, other_size = task.recipe_keys["period"], other.recipe_keys.get("period")
    if other_size not in _SIZES or not needs_several(PeriodSize(size), PeriodSize(other_size)):
        return

    converter = task.signature.converters[parameter]
    try:
        converter.load([])
    except Mismatch:
        # A tuple of seven refuses the empty list, too.
        if json.loads(schema_text(converter)).get("type", "array") != "array":
            raise InvalidInput(
                f"{task.name}(): `{parameter}: {converter.name}` receives a list, with a result "
                f"of {other.name} for each {other_size}",
                remedy=f"write `{parameter}: list[{converter.name}]`",
            ) from None
