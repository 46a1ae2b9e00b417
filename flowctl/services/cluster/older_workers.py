"""Refuses the changes that processes of the previous release would misread, for as long as one runs."""

from __future__ import annotations

from flowctl.errors import Refused
from flowctl.model.cluster.releases import PREVIOUS
from flowctl.services.control import Control


def refuse(control: Control, reason: str) -> None:
    """Raise `Refused` while such a process runs or can start; `reason` says what it would do."""
    if control.store.upgrades.has_older_processes():
        raise Refused(
            f"nothing was changed, because daemons or workers of {PREVIOUS} remain,"
            f" which would {reason}",
            remedy="complete the upgrade of the daemons that `flowctl doctor` names;"
            " remove agents that are gone with `flowctl agent rm`",
        )
