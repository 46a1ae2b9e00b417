"""What agents have left of the memory and the GPUs that they offer."""

from __future__ import annotations

from collections.abc import Iterable

from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.reservations import Offer
from flowctl.planning.free_capacity import FreeCapacity
from flowctl.services.control import Control


def unreserved_offers(control: Control, agents: Iterable[Agent]) -> dict[str, Offer]:
    """Return the memory and GPUs of these agents that no deployment has reserved."""
    fleet = control.store.fleet
    needs = fleet.reservations()
    capacity = FreeCapacity(agents, fleet.deployments() if needs else (), needs)
    return {
        name: Offer(memory=max(0, left.memory), gpus=max(0, left.gpus))
        for name, left in capacity.left.items()
    }
