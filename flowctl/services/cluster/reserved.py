"""What agents have left of the slots, memory and GPUs that they offer."""

from collections import Counter
from collections.abc import Iterable

from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.reservations import Offer, executors_for
from flowctl.model.states import DeploymentStatus
from flowctl.planning.free_capacity import FreeCapacity
from flowctl.services.control import Control


def used_slots(control: Control) -> Counter[str]:
    """Return the slots that deployments use, by agent."""
    used: Counter[str] = Counter()
    sharing = control.store.fleet.calls_per_executor()
    for deployment in control.store.fleet.deployments():
        if deployment.status not in (DeploymentStatus.STOPPED, DeploymentStatus.LOST):
            calls = sharing.get((deployment.network, deployment.processor), 1)
            used[deployment.agent] += executors_for(deployment.concurrency, calls)
    return used


def unreserved_offers(control: Control, agents: Iterable[Agent]) -> dict[str, Offer]:
    """Return the memory and GPUs of these agents that no deployment has reserved."""
    fleet = control.store.fleet
    needs = fleet.reservations()
    sharing = fleet.calls_per_executor() if needs else {}
    capacity = FreeCapacity(agents, fleet.deployments() if needs else (), needs, sharing)
    return {
        name: Offer(memory=max(0, left.memory), gpus=max(0, left.gpus))
        for name, left in capacity.left.items()
    }
