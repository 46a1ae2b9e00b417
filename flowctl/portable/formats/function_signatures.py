"""Reads the signature of a user's function, also if its annotations cannot be evaluated."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any

_OPTIONS: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    # Annotations may name types that are imported only under TYPE_CHECKING.
    _OPTIONS["annotation_format"] = Format.FORWARDREF


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return what `inspect.signature` does."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, **_OPTIONS)
