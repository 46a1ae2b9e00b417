"""Keeps tests and programs from the wrong cluster or network.

The pytest plugin reads this without importing the client.
"""

from collections.abc import Callable

PARENT_NETWORK = "FLOWCTL_PARENT_NETWORK"
"""In a task and the programs that it starts: its network, for an application that runs in several.
"""
PARENT_IN_PRODUCTION = "FLOWCTL_PARENT_IN_PRODUCTION"
"""Repeats `PARENT_NETWORK` if that network is in production, although it is named like a copy."""

OLD_SENDER_GUARD = ("FLOWCTL_PRODUCTION", "(a sender in an environment needs flowctl 0.8.0)")
"""Workers of 0.9.0 set this variable in the tasks of copies; it must not make them production."""
observers: list[Callable[[bool], None]] = []
"""Called by `note_use`; one that raises prevents the use."""
local_flows: list[object] = []
"""Each `LocalFlow` that is open."""


def note_use(*, is_configured: bool) -> None:
    """Report that a `Flow` is about to use a cluster, from the settings or from a given URL."""
    for observer in observers:
        observer(is_configured)
