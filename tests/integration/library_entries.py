"""The code of the entries that come with flowctl, to call it without an executor."""

import uuid
from types import SimpleNamespace
from typing import Any

from flowctl.services.editing import library


def load(name: str, version: int = 0) -> dict[str, Any]:
    """Return the functions of an entry, by default of its newest version."""
    entry = next(e for e in library.builtin() if e.name == name and version in (0, e.version))
    module: dict[str, Any] = {}
    exec(compile(entry.recipe.processors[0].source.code, name, "exec", dont_inherit=True), module)
    return module


def new_context() -> SimpleNamespace:
    """Return the parameter `context` of a new call."""
    return SimpleNamespace(call_id=uuid.uuid4().hex)
