"""Trees of networks, hosts and single objects: their parts, or their upstream objects."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from flowctl.base.text.formatting import duration, with_article
from flowctl.errors import InvalidInput, NotFound
from flowctl.features.monitoring.rules.live import PlugLive
from flowctl.features.monitoring.services import flow_graphs
from flowctl.model.addresses import QueueName, address_of, processor_of
from flowctl.model.cluster.fleet import Agent, Worker
from flowctl.model.networks.flow import Plug, PlugKind, Processor, Socket, Topology, schedule_text
from flowctl.model.networks.naming import resolve_target
from flowctl.model.summaries import TreeItem
from flowctl.planning.desired_concurrency import ready_concurrency
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.services import queue_rates
lazy from flowctl.services import object_names
lazy from flowctl.services.cluster import fleet, processors
lazy from flowctl.services.networks import networks, plugs, sockets
lazy from flowctl.services.queues import queues

KINDS = ("network", "processor", "socket", "plug", "queue", "task", "worker", "agent", "node")
"""The kinds that have a tree."""


def network_tree(control: Control, network: str = "") -> list[TreeItem]:
    """Return a network as a tree, or all."""
    hosts = _hosts(control)
    return [
        _NetworkTree(*measured, hosts).whole() for measured in queue_rates.measure(control, network)
    ]


def of(control: Control, kind: str, address: str) -> list[TreeItem]:
    """Return the tree of the parts of an object.

    Raises:
        NotFound: there is no such object.
        InvalidInput: objects of this kind have no tree.
    """
    if kind == "network":
        networks.topology(control, address)
        return network_tree(control, address)
    if kind in ("agent", "node"):
        return _of_host(control, kind, address)
    place = _position_of(control, kind, address)
    tree = _network_tree(control, place.network)
    if kind == "worker":
        return [tree.worker(fleet.worker(control, address))]
    if place.socket:
        return [tree.socket(tree.sockets[place.socket])]
    return [tree.processor(tree.processors[place.processor])]


def upstream_tree(control: Control, kind: str, address: str) -> list[TreeItem]:
    """Return the upstream tree of a processor, socket or queue.

    Raises:
        NotFound: there is no such object.
        InvalidInput: objects of this kind have no upstream objects.
    """
    if kind in ("agent", "node"):
        return _of_host(control, kind, address)
    if kind == "network":
        noun = object_names.words(control, address).network
        remedy = f"flowctl tree {noun}/{address}"
        raise InvalidInput(f"nothing uses {with_article(noun)}", remedy=remedy)

    if kind == "plug":
        plug = plugs.find(control, address)
        tree = _network_tree(control, plug.network)
        return [tree.upstream_plug(tree.plugs[plug.name], set())]

    place = _position_of(control, kind, address)
    tree = _network_tree(control, place.network)
    if place.socket:
        return [tree.upstream(tree.sockets[place.socket], set())]
    return [tree.upstream_processor(tree.processors[place.processor])]


@dataclass(frozen=True)
class _TreePosition:
    """The position of an object in its network."""

    network: str
    processor: str
    socket: str = ""


def _position_of(control: Control, kind: str, address: str) -> _TreePosition:
    if kind == "processor":
        processor = processors.find(control, address)
        return _TreePosition(processor.network, processor.name)
    if kind == "worker":
        worker = fleet.worker(control, address)
        return _TreePosition(worker.network, worker.processor)
    if kind == "task":
        task, users = sockets.task(control, address)
        return _TreePosition(users[0].network, task.processor)
    if kind == "plug":
        plug = plugs.find(control, address)
        network, target = resolve_target(plug.network, plug.spec)
        return _TreePosition(network, processor_of(target), target)

    if kind == "queue":
        address = _owner(control, queues.find(control, address))
    elif kind != "socket":
        raise InvalidInput(f"there is no tree for a {kind}", remedy="one of " + ", ".join(KINDS))
    socket = sockets.find(control, address)
    return _TreePosition(socket.network, socket.processor, socket.name)


def _owner(control: Control, queue: QueueName) -> str:
    """Return the socket that a queue belongs to."""
    row = next(
        (queue_row for queue_row in queues.rows_of(control) if queue_row.name == queue), None
    )
    if row is None:
        raise NotFound("queue", queue, remedy="its task or connection was removed")
    plug = next((p for p in control.store.flows.plugs(row.network) if p.queue == queue), None)
    return address_of(row.network, plug.spec.target if plug else row.owner)


def _network_tree(control: Control, network: str) -> _NetworkTree:
    topology = networks.topology(control, network)
    return _NetworkTree(topology, flow_graphs.measure(control, topology), _hosts(control))


@dataclass(frozen=True)
class _FleetTree:
    """Agents and workers."""

    agents: Mapping[str, Agent]
    workers: Mapping[tuple[str, str], Sequence[Worker]]
    """By network and processor."""
    deployed: Mapping[tuple[str, str], int]
    """The concurrency of deployments, by network and name."""


def _hosts(control: Control) -> _FleetTree:
    return _FleetTree(
        {agent.name: agent for agent in fleet.observed_agents(control)},
        flow_graphs.group_by(
            control.store.fleet.workers(), lambda worker: (worker.network, worker.processor)
        ),
        {
            (deployment.network, deployment.name): deployment.concurrency
            for deployment in control.store.fleet.deployments()
        },
    )


def _of_host(control: Control, kind: str, name: str) -> list[TreeItem]:
    hosts = _hosts(control)
    named = [fleet.observed_agent(control, name)] if kind == "agent" else []
    if kind == "node":
        node = fleet.node(control, name)
        named = [agent for agent in hosts.agents.values() if agent.node == node.name]

    all_workers = [worker for workers in hosts.workers.values() for worker in workers]
    served = flow_graphs.group_by(all_workers, lambda worker: worker.agent)
    known = {worker.network for agent in named for worker in served.get(agent.name, ())}
    trees = {network: _network_tree(control, network) for network in known}

    return [
        _agent(
            agent,
            tuple(
                trees[worker.network].worker(worker, serving=True)
                for worker in served.get(agent.name, ())
            ),
        )
        for agent in named
    ]


def _agent(agent: Agent, below: tuple[TreeItem, ...] = ()) -> TreeItem:
    return TreeItem(
        kind="agent",
        name=agent.name,
        concurrency=str(agent.slots),
        note=agent.sentence,
        document={
            "status": str(agent.status),
            "desired": str(agent.requested_status),
            "concurrency": agent.slots,
            "busy": agent.resources.cpu_percent,
            "memory": agent.resources.memory_total - agent.resources.memory_available,
        },
        children=below,
    )


@dataclass(frozen=True)
class _NetworkTree:
    """One network with its numbers, which creates the items of its tree."""

    topology: Topology
    reading: flow_graphs.Reading
    hosts: _FleetTree

    @property
    def network(self) -> str:
        return self.topology.network.name

    @cached_property
    def processors(self) -> Mapping[str, Processor]:
        return {processor.name: processor for processor in self.topology.processors}

    @cached_property
    def sockets(self) -> Mapping[str, Socket]:
        return {socket.name: socket for socket in self.topology.sockets}

    @cached_property
    def plugs(self) -> Mapping[str, Plug]:
        return {plug.name: plug for plug in self.topology.plugs}

    @cached_property
    def _entries(self) -> Mapping[str, Sequence[Socket]]:
        return flow_graphs.group_by(self.topology.sockets, lambda socket: socket.processor)

    @cached_property
    def _leaving(self) -> Mapping[str, Sequence[Plug]]:
        return flow_graphs.group_by(self.topology.plugs, lambda plug: plug.spec.source)

    @cached_property
    def _arriving(self) -> Mapping[str, Sequence[Plug]]:
        return flow_graphs.group_by(self.topology.plugs, lambda plug: plug.spec.target)

    # Down: what is in it

    def whole(self) -> TreeItem:
        """Return the network."""
        below = tuple(self.processor(processor) for processor in self.topology.processors)
        desired, running = (
            sum(int(child.document[key]) for child in below)
            for key in ("concurrency", "running_concurrency")
        )

        held = [plug.depth for plug in self.reading.overlay.plugs.values()]
        held += [socket.depth for socket in self.reading.sockets.values()]
        depth = None if None in held else sum(number or 0 for number in held)

        lock = self.topology.network.lock
        return TreeItem(
            kind="network",
            name=self.network,
            concurrency=f"{running}/{desired}",
            note=lock.sentence if lock else "",
            document={
                "status": _worst_status([str(child.document["status"]) for child in below]),
                "concurrency": desired,
                "running_concurrency": running,
                "depth": depth,
            },
            children=below,
        )

    def processor(
        self, processor: Processor, below: tuple[TreeItem, ...] | None = None
    ) -> TreeItem:
        """Return a processor with its sockets and workers."""
        numbers = self.reading.overlay.processors[processor.name]
        document = {
            "status": str(processor.status),
            "desired": str(processor.requested_status),
            "concurrency": processor.spec.concurrency,
            "running_concurrency": processor.running_concurrency,
            "error": processor.error,
            "failures": numbers.failures,
            "limiting": numbers.limiting,
        }
        if processor.lock:
            document["lock"] = processor.lock
        if numbers.utilisation is not None:
            document["busy"] = 100 * numbers.utilisation

        limits = f"limits the flow: {numbers.limiting}" if numbers.limiting else ""
        failed = f"{numbers.failures} failed recently" if numbers.failures else ""
        note = processor.error or limits or failed or numbers.lock or processor.spec.description

        if below is None:
            served = self.hosts.workers.get((self.network, processor.name), ())
            below = (
                *(self.socket(socket) for socket in self._entries.get(processor.name, ())),
                *(self.worker(worker) for worker in served),
            )

        concurrency = f"{processor.running_concurrency}/{processor.spec.concurrency}"
        return TreeItem(
            "processor", processor.name, self.network, "", concurrency, note, document, below
        )

    def socket(self, socket: Socket, below: tuple[TreeItem, ...] | None = None) -> TreeItem:
        """Return a socket with the plugs that leave it; its depth is that of direct calls."""
        if below is None:
            below = tuple(self.plug(plug) for plug in self._leaving.get(socket.name, ()))
        live = self.reading.sockets[socket.name]
        status = "paused" if socket.paused else ""
        document = _traffic_document(live) | {"queue": socket.queue, "ready": live.depth}
        note = schedule_text(socket.spec.schedule) or _forecast(live)
        return TreeItem("socket", socket.name, self.network, status, "", note, document, below)

    def plug(self, plug: Plug) -> TreeItem:
        """Return a plug as it leaves its socket."""
        return self._plug(plug, f"→ {plug.spec.target}", ())

    def _plug(self, plug: Plug, label: str, below: tuple[TreeItem, ...]) -> TreeItem:
        live = self.reading.overlay.plugs[plug.name]
        notes = (
            "on error" if plug.spec.kind is PlugKind.ERROR else "",
            f"argument {plug.spec.argument}" if plug.spec.argument else "",
            _forecast(live),
        )

        return TreeItem(
            kind="plug",
            name=plug.name,
            network=self.network,
            label=label,
            note=", ".join(note for note in notes if note),
            document=_traffic_document(live) | {"queue": plug.queue, "ready": live.depth},
            children=below,
        )

    def worker(self, worker: Worker, *, serving: bool = False) -> TreeItem:
        """Return a worker with its agent; with `serving`, below its agent, with its processor."""
        agent = self.hosts.agents.get(worker.agent)
        serves = self.processors.get(worker.processor)
        below: tuple[TreeItem, ...] = ()
        if serving and serves is not None:
            below = (self.processor(serves, ()),)
        elif not serving and agent is not None:
            below = (_agent(agent),)

        ready = worker.executors
        if serves is not None:
            deployed = self.hosts.deployed.get((worker.network, worker.deployment), 0)
            ready = ready_concurrency(ready, serves.spec, deployed)
        share = 100 * worker.busy / ready if ready else 0.0

        return TreeItem(
            kind="worker",
            name=worker.name,
            network=self.network,
            label=f"worker.{worker.name.rpartition('.')[2]} on {worker.agent}",
            concurrency=str(ready),
            note=worker.reason,
            document={
                "status": str(worker.status),
                "concurrency": ready,
                "busy": share,
                "memory": worker.memory,
                "pid": worker.pid,
                "agent": worker.agent,
                "processor": worker.processor,
                "deployment": worker.deployment,
            },
            children=below,
        )

    # Up: what leads to it

    def upstream_processor(self, processor: Processor) -> TreeItem:
        """Return a processor with everything upstream of its sockets."""
        drawn: set[str] = set()
        entries = self._entries.get(processor.name, ())
        return self.processor(processor, tuple(self.upstream(entry, drawn) for entry in entries))

    def upstream(self, socket: Socket, drawn: set[str]) -> TreeItem:
        """Return a socket with its incoming plugs.

        A socket that is already in the tree appears only by its name.
        """
        if socket.name in drawn:
            return replace(self.socket(socket, ()), note="see above")
        drawn.add(socket.name)
        arriving = self._arriving.get(socket.name, ())
        return self.socket(socket, tuple(self.upstream_plug(plug, drawn) for plug in arriving))

    def upstream_plug(self, plug: Plug, drawn: set[str]) -> TreeItem:
        """Return a plug with the socket it comes from, unless that is in another network."""
        source = self.sockets.get(plug.spec.source)
        below = (self.upstream(source, drawn),) if source else ()
        return self._plug(plug, f"← {plug.spec.source}", below)


def _worst_status(statuses: Sequence[str]) -> str:
    """Return the status of a network: the worst status of its processors."""
    return next((status for status in _WORST_FIRST if status in statuses), "ready")


_WORST_FIRST = ("error", "pending", "starting", "stopping", "paused", "stopped", "running")


def _traffic_document(live: PlugLive) -> dict[str, object]:
    document: dict[str, object] = {"depth": live.depth}
    if live.in_rate is not None:
        document |= {"in": live.in_rate, "out": live.out_rate}
    return document


def _forecast(live: PlugLive) -> str:
    """Return when a queue will be empty or full at the current rate."""
    seconds = live.fills_in or live.drains_in
    if not (seconds and live.depth):
        return ""
    state = "full" if live.fills_in else "empty"
    return f"{state} in {duration(float(int(seconds)) or 1.0)}"
