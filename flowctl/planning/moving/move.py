"""One move: executors start on the target, and those on the source end when the new ones are ready.

In between, the processor has a surplus. Only the leader knows why, so if it dies, the next one
removes the surplus as after any scale-in.

A processor that runs one call at a time must not run two during a move. Its new deployment is a
standby, which is paused until the old one has ended.
"""

from collections.abc import Iterator, Set

from msgspec import Struct

from flowctl.base.text.formatting import duration
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import Create, PlacementStep, Resize, Resume, Retire
from flowctl.model.networks.flow import Processor
from flowctl.model.states import DeploymentStatus, Desired, WorkerStatus
from flowctl.planning.desired_concurrency import is_serial, target_concurrency
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.placement import Key, step_fields, unused_names

START_LIMIT = 900.0
"""Seconds in which the new executors must be ready, including the build of their environment."""

Goal = tuple[str, int, int, Desired, str]
"""ID, version, concurrency, requested status and rollout of a processor."""


class Move(Struct, frozen=True, kw_only=True):
    """Concurrency of a processor on its way to another agent."""

    source: Deployment
    """As it was when the move began."""
    concurrency: int
    arrival: Create | Resize
    """The step that begins the move."""
    goal: Goal
    began: float

    @property
    def key(self) -> Key:
        """The key of the processor."""
        return owner_of(self.source)


def goal_of(processor: Processor) -> Goal:
    """Return what must stay the same for a move of a processor to continue."""
    desired = target_concurrency(processor)
    return processor.id, processor.version, desired, processor.requested_status, processor.rollout


def begin(layout: Layout, source: Deployment, agent: str, executors: int, now: float) -> Move:
    """Return the move of so many executors to an agent, and take their room there."""
    processor = layout.processor(source)
    concurrency = leaving_concurrency(layout, source, executors)
    layout.capacity.take(processor.spec, {agent: executors})
    return Move(
        source=source,
        concurrency=concurrency,
        arrival=arrival(layout, processor, agent, concurrency),
        goal=goal_of(processor),
        began=now,
    )


def leaving_concurrency(layout: Layout, source: Deployment, executors: int) -> int:
    """Return the concurrency that a deployment loses with so many executors."""
    staying = layout.executors(source) - executors
    return source.concurrency - staying * layout.processor(source).spec.calls_per_executor


def arrival(layout: Layout, processor: Processor, agent: str, concurrency: int) -> Create | Resize:
    """Return the step that adds concurrency of a processor on an agent."""
    for present in layout.active[processor.network, processor.name]:
        if present.agent == agent and not present.pinned:
            return Resize(**step_fields(present), concurrency=present.concurrency + concurrency)
    return Create(
        network=processor.network,
        processor=processor.name,
        agent=agent,
        deployment=next(unused_names(processor, layout.names)),
        concurrency=concurrency,
        is_standby=is_serial(processor.spec),
    )


def find_target(layout: Layout, move: Move) -> Deployment | None:
    """Return the deployment that receives the executors.

    Return None if the move is over, or if something else has changed it.
    """
    processor = layout.processors.get(move.key)
    if processor is None or goal_of(processor) != move.goal:
        return None
    source = layout.find(move.key, move.source.name)
    if source is None or source.pinned or source.concurrency != move.source.concurrency:
        return None
    target = layout.find(move.key, move.arrival.deployment)
    if target is None or target.pinned or target.concurrency != move.arrival.concurrency:
        return None
    return target


def can_finish(layout: Layout, move: Move, target: Deployment) -> bool:
    """Return whether the old executors are not needed any more."""
    is_broken = move.source.status is DeploymentStatus.ERROR
    return layout.is_ready(target) or (is_broken and not layout.ready_executors(move.source))


def why_failed(layout: Layout, move: Move, target: Deployment, now: float) -> str:
    """Return why the new executors will not become ready; empty while they may."""
    worker = layout.worker(target)
    if target.status is DeploymentStatus.ERROR:
        reason = target.reason
    elif worker and worker.status is WorkerStatus.UNREACHABLE:
        reason = worker.reason
    elif layout.agents[target.agent].resources.is_memory_exceeded:
        reason = "its executors use more memory than it offers"
    elif now - move.began >= START_LIMIT:
        reason = f"not ready after {duration(START_LIMIT)}"
    else:
        return ""
    return f"cannot start on {target.agent}: {reason}".partition("\n")[0]


def reduce(deployment: Deployment, concurrency: int) -> PlacementStep:
    """Return the step that takes concurrency from a deployment, after its running calls."""
    if left := deployment.concurrency - concurrency:
        return Resize(**step_fields(deployment), concurrency=left)
    return Retire(**step_fields(deployment))


def resume_standbys(layout: Layout, changing: Set[Key]) -> Iterator[Resume]:
    """Yield the steps for standbys whose predecessor has ended.

    Those of the processors in `changing` are left out.
    """
    for deployments in layout.on_agent.values():
        for deployment in deployments:
            if deployment.requested_status is not Desired.PAUSED:
                continue
            key = owner_of(deployment)
            processor = layout.processor(deployment)
            must_wait = key in changing or (key in layout.ending and is_serial(processor.spec))
            if processor.requested_status is Desired.RUNNING and not must_wait:
                yield Resume(**step_fields(deployment))
