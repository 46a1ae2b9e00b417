"""Runs the planner to its end on a fleet whose executors start and end at once, for `plan`."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.cluster.placement import Create, Fleet, PlacementStep, Resize, Retire
from flowctl.model.networks.flow import AgentSpec, NetworkSpec, Processor, ProcessorSpec
from flowctl.model.states import DeploymentStatus, Desired, ProcessorStatus
from flowctl.planning.moving import move
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.room import Room
from flowctl.planning.moving.targets import can_receive
from flowctl.planning.placement import Unplaced, plan

_MOST_ROUNDS = 100


class Forecast(NamedTuple):
    """A fleet that the scheduler has nothing more to do for."""

    fleet: Fleet
    unplaced: tuple[Unplaced, ...]
    moved: int
    """The executors that have moved to make room."""


def forecast(fleet: Fleet, now: datetime) -> Forecast:
    """Return where the executors will be. The strategy of an extension counts as `balanced`."""
    fleet = _after(replace(fleet, workers=()), (), now)
    open_agents = {agent.name for agent in fleet.agents if can_receive(agent)}
    held = frozenset[str]()
    unplaced: tuple[Unplaced, ...] = ()
    moved = 0

    for _ in range(_MOST_ROUNDS):
        placement = plan(replace(fleet, closed_to_copies=held))
        unplaced = placement.unplaced
        if placement.steps:
            fleet = _after(fleet, placement.steps, now)
            continue

        layout = Layout(fleet)
        room = Room(layout, open_agents).plan(unplaced)
        if not (room.departures or held):
            break

        held = frozenset(room.for_production if room.departures else ())
        for source, target in room.departures:
            fleet = _after(fleet, _departure(Layout(fleet), source, target), now)
            moved += bool(target)

    return Forecast(fleet, unplaced, moved)


def with_network(fleet: Fleet, spec: NetworkSpec, now: datetime, *, is_copy: bool) -> Fleet:
    """Return a fleet in which a network is applied."""
    present = {one.name: one for one in fleet.processors if one.network == spec.name}
    processors = [_processor(spec.name, one, present.get(one.name), now) for one in spec.processors]

    names = {processor.name for processor in processors}
    kept = [
        deployment
        for deployment in fleet.deployments
        if deployment.network != spec.name
        or (deployment.processor in names and not deployment.pinned)
    ]
    pins = [
        Create(
            network=spec.name,
            processor=pin.processor,
            agent=pin.agent,
            deployment=pin.name,
            concurrency=pin.concurrency,
        )
        for pin in spec.deployments
    ]

    return replace(
        fleet,
        processors=(*(one for one in fleet.processors if one.network != spec.name), *processors),
        agents=tuple(_agents(fleet.agents, spec.agents)),
        deployments=(*kept, *(replace(_deployment(pin, now), pinned=True) for pin in pins)),
        strategies=fleet.strategies | {spec.name: spec.strategy},
        copies=fleet.copies | {spec.name} if is_copy else fleet.copies,
    )


def _processor(
    network: str, spec: ProcessorSpec, present: Processor | None, now: datetime
) -> Processor:
    if present and present.spec.enabled == spec.enabled:
        return replace(present, spec=spec)

    return Processor(
        id="",
        name=spec.name,
        receipt="",
        created_at=present.created_at if present else now,
        updated_at=now,
        network=network,
        spec=spec,
        generation=1,
        restarts=0,
        requested_status=Desired.RUNNING,
        status=ProcessorStatus.READY,
    )


def _agents(agents: Iterable[Agent], specs: Sequence[AgentSpec]) -> Iterator[Agent]:
    """Yield agents with the slots and labels that a recipe gives them."""
    declared = {spec.name: spec for spec in specs}
    for agent in agents:
        if spec := declared.get(agent.name):
            # The agent may offer fewer slots, but only the lower of both numbers is stored.
            yield replace(agent, slots=spec.slots or agent.slots, labels=agent.labels | spec.labels)
        else:
            yield agent


def _departure(layout: Layout, planned: Deployment, target: str) -> Iterator[PlacementStep]:
    """Yield the steps by which one executor of a deployment moves or ends."""
    source = layout.find(owner_of(planned), planned.name)
    assert source is not None

    concurrency = move.leaving_concurrency(layout, source, 1)
    if target:
        yield move.arrival(layout, layout.processor(source), target, concurrency)
    yield move.reduce(source, concurrency)


def _after(fleet: Fleet, steps: Iterable[PlacementStep], now: datetime) -> Fleet:
    """Return a fleet after some steps, when its retired deployments have ended."""
    deployments = {
        (deployment.network, deployment.name): deployment
        for deployment in fleet.deployments
        if deployment.requested_status is not Desired.REMOVED
    }

    for step in steps:
        key = step.network, step.deployment
        if isinstance(step, Create):
            deployments[key] = _deployment(step, now)
        elif isinstance(step, Resize):
            deployments[key] = replace(deployments[key], concurrency=step.concurrency)
        elif isinstance(step, Retire):
            del deployments[key]

    return replace(fleet, deployments=tuple(deployments.values()))


def _deployment(step: Create, now: datetime) -> Deployment:
    return Deployment(
        id="",
        name=step.deployment,
        receipt="",
        created_at=now,
        updated_at=now,
        network=step.network,
        processor=step.processor,
        agent=step.agent,
        concurrency=step.concurrency,
        requested_status=Desired.RUNNING,
        status=DeploymentStatus.RUNNING,
    )
