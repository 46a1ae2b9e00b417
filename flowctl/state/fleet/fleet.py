"""Hosts, agents, deployments and workers."""

from collections import defaultdict
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from msgspec import Struct
from peewee import SQL

from flowctl.base.text.formatting import plural
from flowctl.errors import Refused
from flowctl.model.cluster.fleet import Agent, Deployment, Node, Worker
from flowctl.model.cluster.placement import Assignment, Fleet, FleetDigest, PlacementStep
from flowctl.model.cluster.reports import AgentBeat, WorkerBeat
from flowctl.model.networks.flow import AgentSpec, Processor, SocketSpec
from flowctl.model.networks.reservations import Reservation
from flowctl.model.states import (
    ALIVE,
    HALTED,
    AgentStatus,
    DeploymentStatus,
    Desired,
)
from flowctl.state.calls.call_owners import release_ended
from flowctl.state.calls.worker_reports import forget_reports
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import (
    Database,
    Repository,
    reading,
    snapshot,
    telemetry_writing,
    writing,
)
from flowctl.state.db.environments import Environments
from flowctl.state.db.rows import (
    bump_revision,
    cached_sql,
    check_term,
    delete,
    exactly,
    find,
    identity,
    insert,
    load,
    lock_desired_state,
    record,
    record_status,
    select,
    server_time,
    status_events,
    update,
    within,
    write_events,
)
from flowctl.state.db.tables import (
    AgentRow,
    AgentSpecRow,
    CounterRow,
    DeploymentRow,
    NetworkRow,
    NodeRow,
    ProcessorRow,
    SocketRow,
    WorkerRow,
    columns,
)
from flowctl.state.db.traffic_tables import LeaseRow
from flowctl.state.fleet.assignments import assignments
from flowctl.state.fleet.digest import read_digest
from flowctl.state.fleet.placement import calls_per_executor, place, reservations
from flowctl.state.fleet.worker_beats import write_beats
from flowctl.state.networks.flow_queries import OwnSocket, with_sockets
from flowctl.state.networks.removal import remove_if_idle
from flowctl.state.networks.socket_pauses import IS_PAUSED
lazy from flowctl.state.db import old_processes
lazy from flowctl.state.networks import agent_requests


class KnownRows[S: Struct]:
    """The values of all rows of a table; an unchanged row gives the same object. Thread-safe."""

    def __init__(
        self, struct: type[S], table: Any, *order: Any, derived: Sequence[Any] = ()
    ) -> None:
        self._struct = struct
        self._table = table
        self._order = order
        stored = tuple(name for name in struct.__struct_fields__ if name in table._meta.fields)  # noqa: SLF001
        self._fields: Sequence[Any] = [*columns(table, stored), *derived]
        self._names = tuple(field.name for field in self._fields)
        self._known: dict[tuple[Any, ...], S] = {}

    def read(self, database: Database) -> list[S]:
        """Return all rows, in the present unit of work."""
        kind = ("all", self._table, *self._names)
        statement = cached_sql(database, kind, self._order, self._query)
        rows = database.execute(*statement).fetchall()
        known = self._known
        values = [known.get(row) or self._convert(row) for row in rows]
        self._known = dict(zip(rows, values, strict=True))
        return values

    def _query(self) -> Any:
        return self._table.select(*self._fields).order_by(*self._order)

    def _convert(self, row: tuple[Any, ...]) -> S:
        cells = zip(self._names, self._fields, row, strict=True)
        return self._struct(**{name: field.python_value(cell) for name, field, cell in cells})


class _OwnedSocket(Struct, frozen=True):
    network: str
    processor: str
    spec: SocketSpec
    paused: bool


class KnownProcessors:
    """All processors with their sockets, as `KnownRows`."""

    def __init__(self) -> None:
        self._bare = KnownRows(Processor, ProcessorRow, ProcessorRow.network, ProcessorRow.name)
        self._sockets = KnownRows(_OwnedSocket, SocketRow, SocketRow.name, derived=[IS_PAUSED])
        self._last: tuple[list[Processor], list[_OwnedSocket], tuple[Processor, ...]] = [], [], ()

    def read(self, database: Database) -> tuple[Processor, ...]:
        """Return all processors, in the present unit of work."""
        bare = self._bare.read(database)
        sockets = self._sockets.read(database)
        last = self._last
        if (bare, sockets) == last[:2]:
            return last[2]
        by_processor: dict[tuple[str, str], list[OwnSocket]] = defaultdict(list)
        for socket in sockets:
            by_processor[socket.network, socket.processor].append((socket.spec, socket.paused))
        whole = tuple(with_sockets(row, by_processor[row.network, row.name]) for row in bare)
        self._last = bare, sockets, whole
        return whole


_BEATS = 15.0
"""Seconds in which a running agent sends a heartbeat."""


class Fleets(Repository):
    """Hosts, agents, deployments and workers."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self._processors = KnownProcessors()
        self._deployments = KnownRows(
            Deployment, DeploymentRow, DeploymentRow.network, DeploymentRow.name
        )
        self._workers = KnownRows(Worker, WorkerRow, WorkerRow.name)

    @telemetry_writing
    def beat(self, beat: AgentBeat) -> Agent:
        """Record the heartbeat of an agent; create agent and node if missing."""
        known = load(self.database, Agent, AgentRow, AgentRow.name == beat.name)
        specs = self._declared_specs(beat.name)
        self._beat_node(beat)

        values = {
            "slots": _offered_slots(beat.slots, specs),
            "labels": _labels(beat.labels, specs),
            "resources": beat.resources,
            "heartbeat_at": self.database.moment(),
            "sentence": beat.sentence,
            "port": beat.port,
            "pid": beat.pid,
            "version": beat.version,
            "status": agent_requests.status_to_store(beat.status),
        }

        if known:
            update(self.database, AgentRow, [AgentRow.name == beat.name], **values)
        else:
            self._register(beat, values, enabled=all(spec.enabled for spec in specs))

        agent = load(self.database, Agent, AgentRow, AgentRow.name == beat.name)[0]
        record_status(self.database, "agent", known, agent.status)
        return agent

    @reading
    def running_daemons(self) -> list[str]:
        """Return the agents and schedulers that have used this database within some seconds."""
        now = server_time(self.database)
        leader = select(
            self.database, [LeaseRow.holder], LeaseRow.name == "leader", LeaseRow.expires_at > now
        )
        beating = [
            AgentRow.heartbeat_at > now - timedelta(seconds=_BEATS),
            AgentRow.status.in_(sorted(ALIVE)),
        ]
        agents = select(self.database, [AgentRow.name], *beating, order=[AgentRow.name])
        return [
            *(f"scheduler {name}" for (name,) in leader),
            *(f"agent {name}" for (name,) in agents),
        ]

    @reading
    def refuse_older_daemons(self, feature: str) -> None:
        """Refuse a feature that the daemons and workers of the previous release would mishandle.

        The roles `caller` and `metrics` may not read the records of daemons.

        Raises:
            Refused: a daemon or worker runs that is older than this program.
        """
        old_processes.refuse_older(self.database, feature)

    @reading
    def agents(self) -> list[Agent]:
        """Return all agents."""
        return load(self.database, Agent, AgentRow)

    @reading
    def agent(self, name: str) -> Agent:
        """Return one agent.

        Raises:
            NotFound: there is none of that name.
        """
        return find(self.database, Agent, AgentRow, "agent", name)

    @reading
    def nodes(self) -> list[Node]:
        """Return all nodes."""
        return load(self.database, Node, NodeRow)

    @writing
    def request_agent(self, name: str, desired: Desired, *, move: bool = False) -> Agent:
        """Write the requested status of an agent, and whether its work is to move.

        Raises:
            NotFound: there is none of that name.
        """
        lock_desired_state(self.database)
        present = self.agent(name)
        if present.requested_status is desired and present.moves_work == move:
            return present
        record(self.database, "agent", name, "requested", f"{desired}, move" if move else desired)
        agent_requests.request(self.database, name, desired, move=move)
        bump_revision(self.database)
        return self.agent(name)

    @writing
    def mark_agents(self, names: Sequence[str], status: AgentStatus, *, term: int | None) -> None:
        """Write the status of agents as seen by the leader; deployments of lost agents are lost.

        This may concern a thousand agents at once while the lease is locked, so it uses few
        statements.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        for chunk in chunks(names):
            agents = load(self.database, Agent, AgentRow, AgentRow.name.in_(chunk))
            others = [agent for agent in agents if agent.status is not status]
            marked = [other.name for other in others]
            update(self.database, AgentRow, [AgentRow.name.in_(marked)], status=status)
            record_status(self.database, "agent", others, status)
            if status is AgentStatus.LOST:
                self._lose(marked)

    @writing
    def remove_agent(self, name: str) -> None:
        """Delete an agent, its node, its deployments and their workers.

        Raises:
            NotFound: there is none of that name.
            Refused: it is alive and would return with its next heartbeat.
        """
        lock_desired_state(self.database)
        if self.agent(name).status in ALIVE:
            raise Refused(f'agent "{name}" is alive', remedy="stop it first")
        delete(self.database, DeploymentRow, DeploymentRow.agent == name)
        delete(self.database, NodeRow, NodeRow.name == f"{name}.node")
        bump_revision(self.database)
        record(self.database, "agent", name, "removed")

    @reading
    def deployments(
        self, network: str = "", processor: str = "", agent: str = ""
    ) -> list[Deployment]:
        """Return deployments."""
        where = within(DeploymentRow, network=network, processor=processor, agent=agent)
        order = (DeploymentRow.network, DeploymentRow.name)
        return load(self.database, Deployment, DeploymentRow, *where, order=order)

    @reading
    def deployment(self, name: str, network: str = "") -> Deployment:
        """Return one deployment.

        Raises:
            NotFound: there is none of that name.
            InvalidInput: several networks have one.
        """
        return find(self.database, Deployment, DeploymentRow, "deployment", name, network)

    @snapshot
    def unplaced_processors(self, ids: Sequence[str]) -> set[str]:
        """Return those of these IDs whose processors exist, and are to run on no host."""
        identifying = [ProcessorRow.id, ProcessorRow.network, ProcessorRow.name]
        placing = [DeploymentRow.network, DeploymentRow.processor, DeploymentRow.requested_status]
        unplaced: set[str] = set()
        for chunk in chunks(ids):
            rows = select(self.database, identifying, ProcessorRow.id.in_(chunk))
            is_named = DeploymentRow.processor.in_([name for _, _, name in rows])
            deployments = select(self.database, placing, is_named) if rows else []

            placed = {
                (network, name) for network, name, state in deployments if state not in HALTED
            }
            unplaced |= {id_ for id_, network, name in rows if (network, name) not in placed}
        return unplaced

    @reading
    def workers(self, network: str = "", processor: str = "", agent: str = "") -> list[Worker]:
        """Return workers."""
        where = within(WorkerRow, network=network, processor=processor, agent=agent)
        if not where:
            return self._workers.read(self.database)
        return load(self.database, Worker, WorkerRow, *where)

    @snapshot
    def assignments(self, agent: str) -> list[Assignment]:
        """Return the assignments of a host."""
        return assignments(self.database, self.deployments(agent=agent))

    @snapshot
    def assignments_of(
        self, deployments: Sequence[Deployment], *, with_leftovers: bool = True
    ) -> list[Assignment]:
        """Return the assignments of these deployments, which need not be stored."""
        return assignments(self.database, deployments, with_leftovers=with_leftovers)

    @snapshot
    def assignment(self, deployment_name: str, network: str) -> Assignment | None:
        """Return the assignment of one deployment; None if it was deleted."""
        where = within(DeploymentRow, network=network, name=deployment_name)
        deployments = load(self.database, Deployment, DeploymentRow, *where)
        return next(iter(assignments(self.database, deployments)), None)

    @snapshot
    def any_assignment(self) -> Assignment | None:
        """Return the assignment of some deployment, by the statements of `assignment`."""
        rows = select(self.database, [DeploymentRow.name, DeploymentRow.network], limit=1)
        return self.assignment(*rows[0]) if rows else None

    @writing
    def report(
        self,
        deployment_name: str,
        network: str,
        status: DeploymentStatus,
        reason: str = "",
        failed_version: int = -1,
    ) -> None:
        """Write the observed status of a deployment; a deleted deployment is ignored."""
        where = exactly(DeploymentRow, network=network, name=deployment_name)
        for old in load(self.database, Deployment, DeploymentRow, *where):
            if (old.status, old.reason, old.failed_version) == (status, reason, failed_version):
                continue
            update(
                self.database,
                DeploymentRow,
                where,
                status=status,
                reason=reason,
                failed_version=failed_version,
            )
            record_status(self.database, "deployment", [old], status, reason)

    @writing
    def finish(self, deployment_name: str, network: str) -> bool:
        """Delete a deployment that is to be removed and has no process left."""
        lock_desired_state(self.database)
        where = exactly(DeploymentRow, network=network, name=deployment_name)
        where.append(DeploymentRow.requested_status == Desired.REMOVED)
        deployments = load(self.database, Deployment, DeploymentRow, *where)
        for deployment in deployments:
            delete(self.database, DeploymentRow, *where)
            record(
                self.database, "deployment", deployment_name, "removed", deployment.agent, network
            )
            remove_if_idle(self.database, network, deployment.processor)
            bump_revision(self.database)
        return bool(deployments)

    def beat_worker(self, beat: WorkerBeat) -> None:
        """Record the heartbeat of a worker; one without a deployment is ignored."""
        self.beat_workers([beat])

    @telemetry_writing
    def beat_workers(self, beats: Sequence[WorkerBeat]) -> None:
        """Record the heartbeats of different workers together."""
        for chunk in chunks(beats):
            write_beats(self.database, chunk)

    @writing
    def kill_worker(self, name: str) -> Worker:
        """Request that the process of a worker is killed, and return the worker.

        Raises:
            NotFound: there is no such worker.
            Refused: it has no process now.
        """
        lock_desired_state(self.database)
        worker = find(self.database, Worker, WorkerRow, "worker", name)
        if not worker.pid:
            raise Refused(f"worker {name} has no process now", remedy="its agent starts one")
        update(self.database, WorkerRow, [WorkerRow.name == name], doomed=worker.pid)
        bump_revision(self.database)
        record(self.database, "worker", name, "requested", "kill", worker.network)
        return worker

    @telemetry_writing
    def forget_worker(self, name: str) -> None:
        """Delete the record of a worker that has ended."""
        forget_reports(self.database, name)  # its record may have been deleted with its network
        release_ended(self.database, name)
        delete(self.database, WorkerRow, WorkerRow.name == name)

    @reading
    def digest(self) -> tuple[tuple[Agent, ...], FleetDigest]:
        """Return the agents, and a value that shows whether a snapshot has changed."""
        agents = tuple(self.agents())
        return agents, read_digest(self.database, agents)

    @snapshot
    def with_digest(self) -> tuple[Fleet, FleetDigest]:
        """Return a snapshot and its digest."""
        fleet = self.snapshot()
        return fleet, read_digest(self.database, fleet.agents)

    @snapshot
    def snapshot(self) -> Fleet:
        """Return a consistent snapshot of the fleet with its desired state."""
        revision = select(self.database, [CounterRow.value], CounterRow.name == "revision")
        strategies = dict(select(self.database, [NetworkRow.name, NetworkRow.strategy]))
        return Fleet(
            revision=revision[0][0],
            processors=self._processors.read(self.database),
            agents=tuple(self.agents()),
            deployments=tuple(self._deployments.read(self.database)),
            workers=tuple(self.workers()),
            strategies=strategies,
            copies=Environments(self.database).copies_among(strategies),
        )

    @reading
    def reservations(self) -> dict[tuple[str, str], Reservation]:
        """Return what processors reserve, by network and name, for those that reserve anything."""
        return reservations(self.database)

    @reading
    def calls_per_executor(self) -> dict[tuple[str, str], int]:
        """Return the `calls_per_executor` of processors, by network and name, where it is not 1."""
        return calls_per_executor(self.database)

    @writing
    def place(
        self, steps: Sequence[PlacementStep], *, term: int | None
    ) -> list[tuple[PlacementStep, str]]:
        """Execute the steps that are still valid and return the others with the reasons.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        lock_desired_state(self.database)
        rejected = place(self.database, steps)
        if len(rejected) < len(steps):
            bump_revision(self.database)
        return rejected

    def _declared_specs(self, agent: str) -> list[AgentSpec]:
        specs = select(self.database, [AgentSpecRow.spec], AgentSpecRow.name == agent)
        return [spec for (spec,) in specs]

    def _beat_node(self, beat: AgentBeat) -> None:
        name = f"{beat.name}.node"
        values = {
            "hostname": beat.hostname,
            "boot_id": beat.boot_id,
            "resources": beat.resources,
        }
        if not update(self.database, NodeRow, [NodeRow.name == name], **values):
            insert(self.database, NodeRow, [identity(self.database) | values | {"name": name}])

    def _register(self, beat: AgentBeat, values: dict[str, Any], *, enabled: bool) -> None:
        requested = Desired.RUNNING if enabled else Desired.PAUSED
        named = {
            "name": beat.name,
            "node": f"{beat.name}.node",
            "requested_status": requested,
            "status": agent_requests.status_after(beat.status, Desired.RUNNING, requested),
        }
        insert(self.database, AgentRow, [identity(self.database) | values | named])
        record(self.database, "agent", beat.name, "registered", plural(beat.slots, "slot"))

    def _lose(self, agents: Sequence[str]) -> None:
        """Mark the deployments of these agents as lost."""
        there = DeploymentRow.agent.in_(list(agents))
        lost = DeploymentStatus.LOST
        events = []
        for old in load(self.database, Deployment, DeploymentRow, there):
            why = f"agent {old.agent} is lost"
            events += status_events(self.database, "deployment", [old], lost, why)
        reason = SQL("'agent ' || agent || ' is lost'")
        update(self.database, DeploymentRow, [there], status=lost, reason=reason)
        write_events(self.database, events)


def _offered_slots(slots: int, specs: Sequence[AgentSpec]) -> int:
    return min([slots, *(spec.slots for spec in specs if spec.slots)])


def _labels(labels: dict[str, str], specs: Sequence[AgentSpec]) -> dict[str, str]:
    merged = dict(labels)
    for spec in specs:
        merged |= spec.labels
    return merged
