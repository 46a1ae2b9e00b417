"""A snapshot of the fleet, indexed by processor."""

from collections import defaultdict
from functools import cached_property

from flowctl.model.cluster.fleet import Deployment, Worker
from flowctl.model.cluster.placement import Fleet, PlacementStep
from flowctl.model.networks.flow import Processor
from flowctl.model.states import STARTED, Desired, WorkerStatus
from flowctl.planning.free_capacity import FreeCapacity, is_gone
from flowctl.planning.placement import Key

_WORKING = frozenset({WorkerStatus.RUNNING, WorkerStatus.PAUSED})


def owner_of(item: Deployment | PlacementStep) -> Key:
    """Return the key of the processor of a deployment or step."""
    return item.network, item.processor


class Layout:
    """Where the executors of each processor are."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.processors = {
            (processor.network, processor.name): processor for processor in fleet.processors
        }
        self.agents = {agent.name: agent for agent in fleet.agents}
        self.strategies = {network: name.lower() for network, name in fleet.strategies.items()}

        self.active: dict[Key, list[Deployment]] = defaultdict(list)
        """The deployments of each processor that are not retired."""
        self.on_agent: dict[str, list[Deployment]] = defaultdict(list)
        """The same by agent."""
        self.ending: set[Key] = set()
        """The processors with a retired deployment that may still run calls."""

        for deployment in fleet.deployments:
            key = owner_of(deployment)
            if deployment.requested_status is Desired.REMOVED:
                if not is_gone(self.agents.get(deployment.agent)):
                    self.ending.add(key)
            elif key in self.processors:
                self.active[key].append(deployment)
                self.on_agent[deployment.agent].append(deployment)

    @cached_property
    def capacity(self) -> FreeCapacity:
        """What the agents have free; moves that are planned take from it."""
        needs = {key: processor.spec.resources for key, processor in self.processors.items()}
        sharing = {
            key: processor.spec.calls_per_executor for key, processor in self.processors.items()
        }
        return FreeCapacity(self.fleet.agents, self.fleet.deployments, needs, sharing)

    @cached_property
    def names(self) -> set[Key]:
        """Network and name of all deployments, also retired ones; a new one needs another name."""
        return {(deployment.network, deployment.name) for deployment in self.fleet.deployments}

    @cached_property
    def _workers(self) -> dict[tuple[str, str, str], Worker]:
        return {
            (worker.agent, worker.network, worker.deployment): worker
            for worker in self.fleet.workers
        }

    def processor(self, deployment: Deployment) -> Processor:
        """Return the processor of an active deployment."""
        return self.processors[owner_of(deployment)]

    def worker(self, deployment: Deployment) -> Worker | None:
        """Return the worker of a deployment, if its agent has reported one."""
        return self._workers.get((deployment.agent, deployment.network, deployment.name))

    def find(self, key: Key, name: str) -> Deployment | None:
        """Return the active deployment of a processor with this name."""
        return next(
            (deployment for deployment in self.active[key] if deployment.name == name), None
        )

    def executors(self, deployment: Deployment) -> int:
        """Return the desired number of executors of a deployment."""
        return self.processor(deployment).spec.executors_for(deployment.concurrency)

    def executors_on(self, key: Key, agent: str) -> int:
        """Return the desired number of executors of a processor on an agent."""
        return sum(
            self.executors(deployment)
            for deployment in self.active[key]
            if deployment.agent == agent
        )

    def ready_executors(self, deployment: Deployment) -> int:
        """Return how many executors of a deployment have loaded the code and reach the servers."""
        worker = self.worker(deployment)
        return worker.executors if worker and worker.status in _WORKING else 0

    def is_ready(self, deployment: Deployment) -> bool:
        """Return whether a deployment has started, with exactly its executors."""
        is_complete = self.ready_executors(deployment) == self.executors(deployment)
        return is_complete and deployment.status in STARTED
