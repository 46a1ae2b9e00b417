"""The desired concurrency of a processor, and the agents it may run on."""

from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.flow import Processor, ProcessorSpec
from flowctl.model.networks.limits import Scale
from flowctl.model.states import HALTED


def target_concurrency(processor: Processor) -> int:
    """Return the desired concurrency of a processor; 0 if it is disabled, stopped or removed."""
    if not processor.spec.enabled or processor.requested_status in HALTED:
        return 0
    return clamp_concurrency(processor.spec.concurrency, processor.spec.scale)


def is_serial(spec: ProcessorSpec) -> bool:
    """Return whether a processor never runs more than one call at a time."""
    return (spec.scale.max if spec.scale else spec.concurrency) == 1


def clamp_concurrency(concurrency: int, scale: Scale | None) -> int:
    """Return `concurrency` within the bounds of autoscaling, if there are any."""
    if scale is None:
        return max(0, concurrency)
    return max(scale.min, min(concurrency, scale.max))


def ready_concurrency(executors: int, spec: ProcessorSpec, deployed: int) -> int:
    """Return how many calls the ready executors of a deployment can run.

    `deployed` is the concurrency of the deployment.
    """
    if spec.calls_per_executor == 1:
        return executors
    return min(deployed, executors * spec.calls_per_executor)


def is_eligible(agent: Agent, spec: ProcessorSpec) -> bool:
    """Return whether the host, labels and container in `spec` allow this agent."""
    if spec.container.image and not agent.resources.container_engine:
        return False
    return is_selected(agent, spec)


def is_selected(agent: Agent, spec: ProcessorSpec) -> bool:
    """Return whether an agent has the name and the labels that `spec` requires."""
    if spec.host and spec.host != agent.name:
        return False
    return all(agent.labels.get(key) == value for key, value in spec.labels.items())
