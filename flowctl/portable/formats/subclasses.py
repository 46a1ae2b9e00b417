"""Instances of subclasses of built-in types, such as a `StrEnum` or a `SafeString` of Django.

A sender names the class, so a receiver is careful: it imports no module for that name but numpy,
and takes only a subclass of the type that it expects.
"""

from __future__ import annotations

import enum
import sys
from contextlib import suppress
from importlib import import_module
from typing import Any


def name_of(cls: type) -> str:
    """Return the name by which `find` finds a class; empty for a class inside a function."""
    name = f"{cls.__module__}:{cls.__qualname__}"
    return name if find(name) is cls else ""


def find(name: str) -> Any:
    """Return the class with a name of `name_of`; None if this process has not imported it."""
    module, _, path = name.partition(":")
    if module == "numpy":
        with suppress(ImportError):
            import_module("numpy")

    found: Any = sys.modules.get(module)
    for step in path.split("."):
        found = getattr(found, "__dict__", {}).get(step)  # `getattr` could import a module
    return found if isinstance(found, type) else None


def name_for(value: Any) -> str:
    """Return the name of a value's class; empty unless `instance` can make the value again."""
    has_attributes = not isinstance(value, enum.Enum) and object.__getstate__(value)
    return "" if has_attributes else name_of(type(value))


def instance(cls: Any, base: Any, content: Any) -> Any:
    """Return an instance of a subclass with the content of a built-in type.

    The constructor of the subclass is not called: it may take other arguments.
    """
    is_native = cls.__module__ == "numpy" or hasattr(cls, "n_sequence_fields")
    if is_native or issubclass(cls, enum.Enum):
        return cls(content)
    if base.__hash__:  # it is immutable
        return base.__new__(cls, content)

    value = base.__new__(cls)
    base.__init__(value, content)
    return value
