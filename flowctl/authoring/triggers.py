"""Recognises the plugs of an `App` that carry no value, and only start their target."""

from collections.abc import Mapping
from typing import Any

from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.app import Task


def plug_keys(source: object, target: object, keys: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keys of a plug, with `none_as_default` if None cannot be meant as a value."""
    is_plain = keys.get("on", "result") == "result" and not keys.keys() & {"argument", "gather"}
    if is_plain and _has_no_result(source) and _needs_default(target):
        return {"none_as_default": True, **keys}
    return dict(keys)


def _has_no_result(task: object) -> bool:
    if not isinstance(task, Task):
        return False
    return task.signature.result.name == "None" and not task.signature.is_generator


def _needs_default(task: object) -> bool:
    """Return whether a task runs without arguments, but not with None as its first argument."""
    if not (isinstance(task, Task) and task.signature.parameters):
        return False

    try:
        task.signature.load({})
    except Mismatch:
        return False

    try:
        task.signature.converters[task.signature.parameters[0].name].load(None)
    except Mismatch:
        return True
    return False
