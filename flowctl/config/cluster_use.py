"""Lets the pytest plugin see which cluster a `Flow` uses, without importing the client."""

from __future__ import annotations

from collections.abc import Callable

observers: list[Callable[[bool], None]] = []
"""Called by `note_use`; one that raises prevents the use."""


def note_use(*, is_configured: bool) -> None:
    """Report that a `Flow` is about to use a cluster: that of the settings, or one whose URL it was given."""
    for observer in observers:
        observer(is_configured)
