"""Finds the queues that a project names only where it sends: `apply_async(queue="urgent")`."""

from __future__ import annotations

import ast
import os
import re
import sys
from contextlib import suppress
from typing import Any, Iterator

from flowctl.portable.applications.settings import django_settings

_SENDING = re.compile(r"apply_async\w*|send_task|signature|subtask|set|retry")
_MAY_SEND = re.compile(rb"\bqueue\s*=")
_NOT_CODE = re.compile(r"\..*|tests?|test_.*|conftest\.py|node_modules|site-packages|__pycache__")
_QUEUE_SETTING = re.compile(r".*CELERY.*_QUEUE(?:_NAME)?")


def named_queues() -> Iterator[str]:
    """Yield the names in the code below the working directory, and in Django's settings."""
    settings = django_settings()
    candidates = [
        getattr(settings, name) for name in dir(settings) if _QUEUE_SETTING.fullmatch(name)
    ]
    loaded = {
        names.get("__file__"): names
        for names in (getattr(module, "__dict__", {}) for module in [*sys.modules.values()])
    }
    for file in python_files():
        with suppress(OSError, SyntaxError, ValueError, RecursionError), open(file, "rb") as stream:
            if _MAY_SEND.search(code := stream.read()):
                candidates += _queues_in(
                    ast.parse(code), {"settings": settings, **loaded.get(file, {})}
                )
    return (queue for queue in candidates if queue and isinstance(queue, str))


def python_files() -> Iterator[str]:
    """Yield the code below the working directory, without tests and environments."""
    for folder, inner, files in os.walk(os.getcwd()):
        is_environment = "pyvenv.cfg" in files or "conda-meta" in inner
        inner[:] = sorted(n for n in inner if not (is_environment or _NOT_CODE.fullmatch(n)))
        for name in sorted(files):
            if name.endswith(".py") and not _NOT_CODE.fullmatch(name):
                yield os.path.join(folder, name)


def _queues_in(module: ast.Module, names: dict[str, Any]) -> Iterator[object]:
    for statement in module.body:  # constants of a module that workers do not import
        if isinstance(statement, ast.Assign) and isinstance(statement.targets[0], ast.Name):
            names.setdefault(statement.targets[0].id, _value(statement.value, names))
    for call in ast.walk(module):
        if not isinstance(call, ast.Call):
            continue
        function = getattr(call.func, "attr", None) or getattr(call.func, "id", "")
        if not _SENDING.fullmatch(str(function)):
            continue
        for keyword in call.keywords:
            if keyword.arg == "queue":
                choices = keyword.value
                both = [choices.body, choices.orelse] if isinstance(choices, ast.IfExp) else []
                yield from (_value(node, names) for node in both or [choices])


def _value(node: ast.expr, names: dict[str, Any]) -> object:
    """Return the value of a literal or of a dotted name; None for anything else."""
    if isinstance(node, ast.Attribute):
        with suppress(Exception):  # a property or proxy of the application
            return getattr(_value(node.value, names), node.attr)
    if isinstance(node, ast.Name):
        return names.get(node.id)
    return node.value if isinstance(node, ast.Constant) else None
