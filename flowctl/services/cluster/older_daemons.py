"""Refuses features that the daemons of an earlier release would not handle."""

from __future__ import annotations

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.cluster.releases import is_older
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control


def require_release(control: Control, release: str, features: str) -> None:
    """Raise `Refused` while an older agent or scheduler runs; `features` is a plural noun."""
    old = [
        agent.name
        for agent in control.store.fleet.agents()
        if agent.status is not AgentStatus.STOPPED and is_older(agent.version, release)
    ]
    old += [
        f"scheduler {scheduler.name}"
        for scheduler in control.store.schedulers.schedulers()
        if scheduler.is_running and is_older(scheduler.release, release)
    ]
    if old:
        raise Refused(
            f"{features} need flowctl {release} on all hosts; older: {first_of(old)}",
            remedy="upgrade them: flowctl host upgrade",
        )
