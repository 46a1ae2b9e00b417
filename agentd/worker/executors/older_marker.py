"""Tells the executors of this worker whether workers of 0.5.0 run; see `flowctl.portable.older_readers`."""

from __future__ import annotations

from contextlib import suppress

from agentd.execution.identity import Identity
from agentd.worker.executors.executor_setup import value_folder
from flowctl.errors import Denied
from flowctl.model.cluster.placement import Assignment
from flowctl.services.control import Control

_IN_UPGRADE, _OTHERWISE = 2.0, 15.0
"""Seconds between two queries."""


class OlderMarker:
    """Keeps the marker in the folder of values up to date."""

    def __init__(self, control: Control, identity: Identity) -> None:
        self._control = control
        self._identity = identity
        self._is_set = False
        self._due = 0.0

    def follow(self, assignment: Assignment | None) -> None:
        """Set or remove the marker, if a query is due; call it before the first call runs."""
        now = self._control.clock.monotonic()
        if assignment is None or now < self._due:
            return
        exist = self._control.store.upgrades.has_older_processes()
        if exist or self._is_set:
            with suppress(Denied):  # then no executor starts
                folder = value_folder(self._control, assignment, self._identity)
                folder.mark_older_readers(exist=exist)
        self._is_set = exist
        self._due = now + (_IN_UPGRADE if exist else _OTHERWISE)
