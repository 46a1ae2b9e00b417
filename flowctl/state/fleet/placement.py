"""Validates the planner's steps against the present state, in one transaction.

The planner used a snapshot that may be outdated. Here the revision counter is locked, so the free
slots, memory and GPUs are exact and no agent is overcommitted, however many planners there are.
Rows are read and written in bulk: ten thousand steps take about a second.

A step creates, resizes, resumes or retires a deployment. A retired deployment is to be removed, and
keeps its slots until its agent has ended it; on a dead agent they are free at once. A standby is
created paused, and resumed when its predecessor has ended. `sharing` is the `calls_per_executor` of
processors.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from flowctl.base.text.formatting import plural, size
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.cluster.placement import Create, PlacementStep, Resize, Resume
from flowctl.model.networks.reservations import NOTHING, Reservation, executors_for
from flowctl.model.states import ALIVE, AgentStatus, DeploymentStatus, Desired
from flowctl.planning.amounts import Amounts
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import (
    exactly,
    identity,
    insert_many,
    load,
    select,
    update,
    write_events,
    write_stamp,
)
from flowctl.state.db.tables import AgentRow, DeploymentRow, ProcessorRow
from flowctl.state.networks.removal import retire

Key = tuple[str, str]
"""Network and name."""


class Allocation(NamedTuple):
    """What a deployment uses of its agent."""

    agent: str
    concurrency: int
    needs: Reservation
    calls_per_executor: int
    is_retired: bool = False

    @property
    def slots(self) -> int:
        """The number of its executors."""
        return executors_for(self.concurrency, self.calls_per_executor)


class Placement:
    """Validates steps and collects their changes, without reading or writing."""

    def __init__(
        self,
        agents: Mapping[str, Agent],
        allocations: Mapping[Key, Allocation],
        processors: Mapping[Key, Desired],
        needs: Mapping[Key, Reservation],
        sharing: Mapping[Key, int],
    ) -> None:
        self._agents = agents
        self._allocations = dict(allocations)
        self._processors = processors
        self._needs = needs
        self._sharing = sharing

        self._left: dict[str, Amounts] = defaultdict(Amounts)
        self._left |= {name: Amounts.from_agent(agent) for name, agent in agents.items()}
        for allocation in allocations.values():
            self._left[allocation.agent].take(allocation.needs, allocation.slots)

        self.created: dict[Key, tuple[Create, Desired]] = {}
        self.resized: dict[Key, int] = {}
        self.resumed: list[Key] = []
        self.retired: list[Key] = []
        self.events: list[tuple[PlacementStep, str, str]] = []
        """Events in order: the step, the action and a note."""

    def take(self, step: PlacementStep) -> str:
        """Apply a step, or return why it is invalid."""
        key = step.network, step.deployment
        if isinstance(step, Create):
            return self._create(key, step)
        present = self._allocations.get(key)
        if present is None or present.is_retired:
            return "the deployment is gone"
        if isinstance(step, Resize):
            return self._resize(key, step, present)
        if isinstance(step, Resume):
            return self._resume(key, step)
        self._retire(key, step, present)
        return ""

    def _create(self, key: Key, step: Create) -> str:
        desired = self._processors.get((step.network, step.processor))
        if desired is None:
            return "the processor is gone"
        if key in self._allocations:
            return "the name is taken"

        processor = step.network, step.processor
        needs = self._needs.get(processor, NOTHING)
        allocation = Allocation(
            step.agent, step.concurrency, needs, self._sharing.get(processor, 1)
        )
        if refusal := self._check_capacity(step.agent, allocation.slots, needs):
            return refusal

        is_paused = step.is_standby and desired is Desired.RUNNING
        self.created[key] = step, Desired.PAUSED if is_paused else desired
        self._allocations[key] = allocation
        self._left[step.agent].take(needs, allocation.slots)
        self.events.append((step, "created", f"on {step.agent}, concurrency {step.concurrency}"))
        return ""

    def _resize(self, key: Key, step: Resize, present: Allocation) -> str:
        resized = present._replace(concurrency=step.concurrency)
        growth = resized.slots - present.slots
        if step.concurrency < 1:
            return "a deployment needs at least one slot"
        if growth > 0 and (refusal := self._check_capacity(present.agent, growth, present.needs)):
            return refusal
        self.resized[key] = step.concurrency
        self._allocations[key] = resized
        self._left[present.agent].take(present.needs, growth)
        self.events.append(
            (step, "resized", f"concurrency {present.concurrency} -> {step.concurrency}")
        )
        return ""

    def _resume(self, key: Key, step: Resume) -> str:
        if self._processors.get((step.network, step.processor)) is not Desired.RUNNING:
            return "the processor is not to run"
        self.resumed.append(key)
        self.events.append((step, "resumed", f"on {step.agent}"))
        return ""

    def _retire(self, key: Key, step: PlacementStep, present: Allocation) -> None:
        agent = self._agents.get(present.agent)
        if agent is None or agent.status not in ALIVE:
            self._left[present.agent].take(present.needs, -present.slots)
        self.retired.append(key)
        self._allocations[key] = present._replace(is_retired=True)
        self.events.append((step, "retired", f"from {present.agent}"))

    def _check_capacity(self, name: str, slots: int, needs: Reservation) -> str:
        """Return why an agent has no room for so many executors, or an empty text."""
        agent = self._agents.get(name)
        if agent is None:
            return "the agent is gone"
        if agent.status is not AgentStatus.RUNNING:
            return f"the agent is {agent.status}"
        if agent.requested_status is not Desired.RUNNING:
            return f"the agent is asked to be {agent.requested_status}"
        return _lack(self._left[name], slots, needs)


def _lack(left: Amounts, slots: int, needs: Reservation) -> str:
    """Return what is missing for so many executors, or an empty text."""
    if not 1 <= slots <= left.slots:
        return f"{plural(slots, 'slot')} requested, {max(0, left.slots)} free"
    memory = slots * needs.memory
    gpus = slots * needs.gpu
    if memory > max(0, left.memory):
        return f"{size(memory)} requested, {size(max(0, left.memory))} free"
    if gpus > max(0, left.gpus):
        return f"{plural(gpus, 'GPU')} requested, {max(0, left.gpus)} free"
    return ""


def place(database: Database, steps: Sequence[PlacementStep]) -> list[tuple[PlacementStep, str]]:
    """Execute the steps that are still valid and return the others with the reasons."""
    placement = _read(database, steps)
    answers = [(step, placement.take(step)) for step in steps]
    _write(database, placement)
    return [(step, reason) for step, reason in answers if reason]


def _read(database: Database, steps: Sequence[PlacementStep]) -> Placement:
    """Read the agents of the steps with their deployments, and the named objects."""
    agents: dict[str, Agent] = {}
    deployments: list[Deployment] = []
    for names in chunks(sorted({step.agent for step in steps})):
        near = load(database, Agent, AgentRow, AgentRow.name.in_(names))
        agents |= {agent.name: agent for agent in near}
        deployments += load(database, Deployment, DeploymentRow, DeploymentRow.agent.in_(names))

    for network, names in _by_network((step.network, step.deployment) for step in steps):
        named = [DeploymentRow.network == network, DeploymentRow.name.in_(names)]
        deployments += load(database, Deployment, DeploymentRow, *named)

    needs = reservations(database)
    sharing = calls_per_executor(database)
    allocations = {
        (deployment.network, deployment.name): Allocation(
            deployment.agent,
            deployment.concurrency,
            needs.get((deployment.network, deployment.processor), NOTHING),
            sharing.get((deployment.network, deployment.processor), 1),
            deployment.requested_status is Desired.REMOVED,
        )
        for deployment in deployments
    }

    fields = (ProcessorRow.network, ProcessorRow.name, ProcessorRow.requested_status)
    rows = select(database, fields, ProcessorRow.requested_status != Desired.REMOVED)
    processors = {(network, name): desired for network, name, desired in rows}
    return Placement(agents, allocations, processors, needs, sharing)


def reservations(database: Database) -> dict[Key, Reservation]:
    """Return what processors reserve, also removed ones whose deployments are still ending."""
    fields = (ProcessorRow.network, ProcessorRow.name, ProcessorRow.spec)
    # Most processors reserve nothing, and decoding ten thousand specs takes long.
    rows = select(database, fields, ProcessorRow.spec.cast("TEXT").contains('"resources":{"'))
    return {(network, name): spec.resources for network, name, spec in rows}


def calls_per_executor(database: Database) -> dict[Key, int]:
    """Return the `calls_per_executor` of the processors where it is not 1, also of removed ones."""
    fields = (ProcessorRow.network, ProcessorRow.name, ProcessorRow.spec)
    text = ProcessorRow.spec.cast("TEXT")
    is_set = text.contains('"calls_per_executor":') & ~text.contains('"calls_per_executor":1,')
    rows = select(database, fields, is_set)
    return {(network, name): spec.calls_per_executor for network, name, spec in rows}


def _write(database: Database, placement: Placement) -> None:
    """Write the changes: new deployments first, as they may have been resized or retired since."""
    rows = [_row(database, step, desired) for step, desired in placement.created.values()]
    insert_many(database, DeploymentRow, rows)

    sizes: dict[int, list[Key]] = defaultdict(list)
    for key, concurrency in placement.resized.items():
        sizes[concurrency].append(key)
    for concurrency, keys in sizes.items():
        for network, names in _by_network(keys):
            where = [*exactly(DeploymentRow, network=network), DeploymentRow.name.in_(names)]
            update(database, DeploymentRow, where, concurrency=concurrency, **write_stamp(database))

    for network, names in _by_network(placement.resumed):
        where = [*exactly(DeploymentRow, network=network), DeploymentRow.name.in_(names)]
        values = {"requested_status": Desired.RUNNING, **write_stamp(database)}
        update(database, DeploymentRow, where, **values)
    for network, names in _by_network(placement.retired):
        retire(database, *exactly(DeploymentRow, network=network), DeploymentRow.name.in_(names))

    now = database.clock.now()
    events = [
        Event(
            id=0,
            at=now,
            kind="deployment",
            object=step.deployment,
            action=action,
            note=note,
            network=step.network,
        )
        for step, action, note in placement.events
    ]
    write_events(database, events)


def _row(database: Database, step: Create, desired: Desired) -> dict[str, Any]:
    return identity(database) | {
        "network": step.network,
        "name": step.deployment,
        "processor": step.processor,
        "agent": step.agent,
        "concurrency": step.concurrency,
        "requested_status": desired,
        "status": DeploymentStatus.PENDING,
        "reason": "",
        "pinned": False,
    }


def _by_network(keys: Iterable[Key]) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield names by network, in chunks that fit into one statement."""
    groups: dict[str, list[str]] = defaultdict(list)
    for network, name in keys:
        groups[network].append(name)
    for network, names in groups.items():
        for chunk in chunks(names):
            yield network, chunk
