"""The files and lines at which the parts of an `App` are declared."""

import inspect
import re
from dataclasses import replace
from pathlib import PurePath
from typing import Any

from flowctl.errors import Problem
from flowctl.portable.tasks.app import App, Task


def of_task(task: Task[..., Any]) -> str:
    """Return `file:line` of a task."""
    code = getattr(inspect.unwrap(task.function), "__code__", None)
    return _position(code.co_filename, code.co_firstlineno, task.__module__) if code else task.name


def of_plug(app: App, number: int) -> str:
    """Return `file:line` of a call of `app.plug`."""
    return _position(*app.plug_positions[number])


def with_position(app: App, problem: Problem, plugs: int) -> Problem:
    """Return a problem in the recipe of an app with the position of its task or plug.

    `plugs` is the number of plugs in the recipe.
    """
    position = ""
    if match := re.match(r"processors\.([^.]+)\.sockets\.([^.\[]+)", problem.path):
        task = app.tasks.get(f"{match[1]}.{match[2]}")
        position = of_task(task) if task else ""
    elif match := re.match(r"plugs\[(\d+)\]", problem.path):
        number = int(match[1]) - (plugs - len(app.plugs))  # those of decorators come first
        position = of_plug(app, number) if number >= 0 else ""
    return replace(problem, message=f"{problem.message}, at {position}") if position else problem


def _position(file: str, line: int, module: str) -> str:
    """Return a position such as `shop/tasks.py:12`, for the module `shop.tasks`."""
    path = PurePath(file)
    depth = module.count(".") + (2 if path.stem == "__init__" else 1)
    return f"{PurePath(*path.parts[-depth:])}:{line}"
