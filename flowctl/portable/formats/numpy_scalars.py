"""Recognizes the scalars of numpy without importing it."""

from __future__ import annotations

import sys
from typing import Any

_LARGEST_NUMBER = 8
"""Bytes of a `float`."""


def is_numpy(value: object) -> bool:
    """Return whether a value is a scalar of numpy, without importing it."""
    return isinstance(value, getattr(sys.modules.get("numpy"), "generic", ()))


def is_numpy_number(value: Any) -> bool:
    """Return whether a value is a scalar of numpy that equals a `bool`, `int` or `float`."""
    return is_numpy(value) and value.dtype.kind in "biuf" and value.itemsize <= _LARGEST_NUMBER
