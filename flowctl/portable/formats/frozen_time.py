"""The real classes `datetime` and `date`, also while freezegun has replaced them.

A module may be imported, and an annotation evaluated, while the time is frozen. What is derived
from a class of freezegun then stays for the life of the process.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any


def real_class(cls: Any) -> Any:
    """Return the class that a class of freezegun replaces; any other class as it is."""
    return cls.__bases__[0] if getattr(cls, "__module__", "") == "freezegun.api" else cls


def read_frozen_time(cls: type, value: Any) -> Any:
    """Read a field that is annotated with a class of freezegun, as the `dec_hook` of msgspec."""
    real = real_class(cls)
    return value if real is cls else import_module("msgspec").convert(value, real)
