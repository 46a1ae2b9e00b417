"""Builds the graph of a topology: vertices and edges, without layout.

A vertex is a processor or a socket; an edge is a plug, or leads from a canvas to a socket that it
calls, or from a task to one that it sends to. Another network, or a socket of it, is a vertex too
if something is connected with it. A plug back into its own vertex becomes a row of its card instead
of an edge, as do a join by a field and the socket of an approval. The card of a processor that
stands for a network shows the name of that network.
"""

from collections.abc import Iterable, Mapping, Set
from enum import StrEnum

from msgspec import Struct, structs

from flowctl.base.text.formatting import duration, plural
from flowctl.model.addresses import (
    SocketName,
    SocketReference,
    address_prefix,
    has_network,
    network_in,
    processor_of,
    reference_to,
    short_name_of,
    split_name,
)
from flowctl.model.networks.flow import Join, Plug, PlugKind, SocketSpec, Topology
from flowctl.model.networks.nodes import ProcessorType

DELAY = "◷"
"""The sign of a delay or a timeout."""
_MOST_SENDS, _WIDEST_SEND = 3, 24
"""Rows and columns of a card for sends that stay within it; beyond them it shows their number."""


class VertexKind(StrEnum):
    """What vertices represent."""

    PROCESSOR = "processor"
    SOCKET = "socket"


class Vertex(Struct, frozen=True, kw_only=True):
    """A card of the picture."""

    name: str
    processor: str
    """Its processor."""
    rows: tuple[str, ...] = ()
    """Additional lines of its card."""
    group: str = ""
    """The group of its processor."""
    note: str = ""
    """The description of its processor; empty for sockets."""
    short_name: str = ""
    """What its card shows instead of the name."""
    trigger: str = ""
    """The schedule or the webhook of a task, which is also among its rows."""

    @property
    def title(self) -> str:
        """The name on its card."""
        return self.short_name or self.name


class Edge(Struct, frozen=True, kw_only=True):
    """A line of the picture."""

    name: str
    """The name of the plug; for other edges, a name that no plug can have."""
    source: str
    target: str
    error: bool = False
    cycle: bool = False
    """Declared as closing a cycle."""
    calls: bool = False
    """Not a plug: a canvas calls its target as a step, and receives the result."""
    sends: tuple[tuple[str, str], ...] = ()
    """Not a plug: the sockets whose functions have sent calls, each with the receiving socket."""
    title: str = ""
    """Its label without measurements."""
    of_tasks: bool = False
    """Whether it has `sends` between the tasks of an application."""

    @property
    def is_faint(self) -> bool:
        """Whether it must look different from a plug."""
        return not (self.is_plug or self.of_tasks or self.error)

    @property
    def is_plug(self) -> bool:
        """Whether it is a plug."""
        return not (self.calls or self.sends)


class Graph(Struct, frozen=True, kw_only=True):
    """The graph to draw. Both tuples have the order of declaration."""

    name: str
    vertices: tuple[Vertex, ...]
    edges: tuple[Edge, ...]
    of_tasks: bool = False
    """Whether its vertices are the tasks of an application, of which many may have no edge."""


def build(
    topology: Topology,
    grain: VertexKind = VertexKind.PROCESSOR,
    *,
    rows: bool = False,
    calls: Mapping[str, Iterable[str]] = frozendict(),
) -> Graph:
    """Return the graph of a network; with `rows` the cards of processors list their sockets.

    `calls` are the sockets that each canvas calls, by the socket where it begins.
    """
    edges = [_edge(plug, grain) for plug in topology.plugs]
    edges += send_edges(topology, grain)
    loops = _inner_rows(topology, edges, grain)

    if grain is VertexKind.SOCKET:
        groups = {processor.name: processor.spec.group for processor in topology.processors}
        vertices = [
            Vertex(
                name=socket.name,
                processor=socket.processor,
                rows=tuple(loops.get(socket.name, ())),
                group=groups.get(socket.processor, ""),
            )
            for socket in topology.sockets
        ]
    else:
        sockets = _sockets(topology) if rows else {}
        vertices = [
            Vertex(
                name=processor.name,
                processor=processor.name,
                rows=(
                    *([address_prefix(processor.spec.network)] if processor.spec.network else ()),
                    *sockets.get(processor.name, ()),
                    *loops.get(processor.name, ()),
                ),
                group=processor.spec.group,
                note=processor.spec.description,
            )
            for processor in topology.processors
        ]

    straight = [edge for edge in edges if edge.source != edge.target]
    known = {vertex.name for vertex in vertices}
    called = _call_edges(calls, grain, known)
    ends = (end for edge in (*straight, *called) for end in (edge.source, edge.target))
    # Other networks, and in a draft sockets that another user deleted.
    others = dict.fromkeys(end for end in ends if end not in known)
    vertices += [Vertex(name=name, processor=name) for name in others]

    return Graph(name=topology.network.name, vertices=tuple(vertices), edges=(*straight, *called))


def _holds(type_: ProcessorType | None, spec: SocketSpec, is_own_card: bool) -> list[str]:
    """Return the row for the socket of an approval, of an event, or of its waits."""
    if type_ is ProcessorType.APPROVAL:
        return ["approve" if is_own_card else f"approve {spec.name}"]
    if type_ is not ProcessorType.EVENT:
        return []
    if not is_own_card:
        return [f"event {spec.name}"] if spec.named_by else []
    return [f"event by {spec.named_by}" if spec.named_by else "awaits an event"]


def _inner_rows(topology: Topology, edges: list[Edge], grain: VertexKind) -> dict[str, list[str]]:
    """Return the rows of each card for what stays within it.

    `edges` begin with those of the plugs.
    """
    rows: dict[str, list[str]] = {}
    for plug, edge in zip(topology.plugs, edges, strict=False):
        if edge.source == edge.target:
            rows.setdefault(edge.source, []).append(f"{_loop(plug)}{_delay(plug)}")

    types = {processor.name: processor.spec.type for processor in topology.processors}
    for socket in topology.sockets:
        card = socket.name if grain is VertexKind.SOCKET else socket.processor
        rows.setdefault(card, []).extend(_join(socket.spec.join))
        rows[card] += _holds(types.get(socket.processor), socket.spec, card == socket.name)

    for edge in edges:
        if edge.sends and edge.source == edge.target:
            send_rows = [_send_row(*pair, grain) for pair in edge.sends]
            if len(send_rows) > _MOST_SENDS or max(map(len, send_rows)) > _WIDEST_SEND:
                send_rows = [f"{plural(len(send_rows), 'send')} within"]
            rows.setdefault(edge.source, []).extend(send_rows)

    return rows


def _send_row(source: str, target: str, grain: VertexKind) -> str:
    if grain is VertexKind.SOCKET:
        return "sends itself"
    receiver = "itself" if source == target else _within(reference_to(target))
    return f"{_within(reference_to(source))} sends {receiver}"


def send_edges(topology: Topology, grain: VertexKind) -> list[Edge]:
    """Return one edge for all sends from a vertex to another one, or to itself.

    It is an error edge if it carries only failures.
    """
    pairs_by_ends: dict[tuple[str, str], list[tuple[str, str]]] = {}
    learned = sorted({*topology.sends, *topology.catches})
    # Not those of folded copies, or of processors that a draft renames.
    for one, two in filter({s.name for s in topology.sockets}.issuperset, learned):
        ends = (one, two) if grain is VertexKind.SOCKET else (_card(one), _card(two))
        pairs_by_ends.setdefault(ends, []).append((one, two))

    with_values = set(topology.sends)
    edges = []
    for (source, target), pairs in pairs_by_ends.items():
        is_catch = with_values.isdisjoint(pairs)
        title = "sends" if len(pairs) == 1 else f"{len(pairs)} sends"
        edges.append(
            Edge(
                name=send_name(source, target),
                source=source,
                target=target,
                error=is_catch,
                sends=tuple(pairs),
                title="catch" if is_catch else title,
            )
        )

    return edges


def send_name(source: str, target: str) -> str:
    """Return the name of the edge for the sends between two vertices."""
    return f"{source} sends {target}"


def _call_edges(
    calls: Mapping[str, Iterable[str]], grain: VertexKind, known: Set[str]
) -> list[Edge]:
    """Return an edge from each canvas to each vertex that it calls, also in other networks."""
    pairs = [(source, target) for source, targets in calls.items() for target in targets]
    if grain is VertexKind.PROCESSOR:
        pairs = [(_card(one), _card(two)) for one, two in pairs]
    return [
        Edge(
            name=f"{source} calls {target}", source=source, target=target, calls=True, title="calls"
        )
        for source, target in dict.fromkeys(pairs)
        if source != target and source in known and (target in known or has_network(target))
    ]


def _edge(plug: Plug, grain: VertexKind) -> Edge:
    source: str = plug.spec.source
    target: str = plug.spec.target
    if grain is VertexKind.PROCESSOR:
        source = _card(plug.spec.source)
        target = _card(plug.spec.target)

    shown = _way(plug) if grain is VertexKind.SOCKET else _loop(plug).replace(" ", "")
    if plug.spec.name:
        shown = plug.spec.name
    shown = f"{_delay(plug)} {shown}".strip()  # first, since the end of a title may be cut

    return Edge(
        title=shown,
        name=plug.name,
        source=source,
        target=target,
        error=plug.spec.kind is PlugKind.ERROR,
        cycle=plug.spec.allow_cycle,
    )


def _card(socket: str) -> str:
    """Return the card of a socket: its processor, or its network if that is another one.

    >>> _card("price.total"), _card("billing/price.total")
    ('price', 'billing/')
    """
    if has_network(socket):
        return address_prefix(network_in(socket))
    return processor_of(SocketName(socket))


def _within(socket: SocketReference) -> str:
    """Return the name of a socket within its card."""
    return split_name(socket)[1] if has_network(socket) else short_name_of(socket)


def _way(plug: Plug) -> str:
    """Return the route of a plug, or that it carries rejections or requests."""
    kind = plug.spec.kind
    return plug.spec.route or ("" if kind in (PlugKind.RESULT, PlugKind.ERROR) else kind.value)


def _loop(plug: Plug) -> str:
    source = _within(plug.spec.source)
    target = _within(plug.spec.target)
    arrow = "!>" if plug.spec.kind is PlugKind.ERROR else ">"
    way = _way(plug) and f":{_way(plug)}"
    return f"{source}{way} {arrow} {target}"


def _delay(plug: Plug) -> str:
    return f" {DELAY} {plug.spec.delay.text}" if plug.spec.delay else ""


def _join(join: Join) -> list[str]:
    """Return a row for a join that waits for other runs, or for a limited time."""
    by = f" by {join.by}" if join.declared.by else ""
    timeout = f" {DELAY} {duration(join.timeout)}" if join.timeout else ""
    return [f"join{by}{timeout}"] if join.field or timeout else []


def _sockets(topology: Topology) -> dict[str, list[str]]:
    rows: dict[str, list[str]] = {}
    for socket in topology.sockets:
        rows.setdefault(socket.processor, []).append(f". {socket.spec.name}")
    return rows


def around(graph: Graph, names: Iterable[str], hops: int) -> Graph:
    """Return the part of a graph within `hops` edges of some vertices."""
    near = set(names)
    for _ in range(hops):
        touched = [edge for edge in graph.edges if edge.source in near or edge.target in near]
        near |= {name for edge in touched for name in (edge.source, edge.target)}
    return structs.replace(
        graph,
        vertices=tuple(vertex for vertex in graph.vertices if vertex.name in near),
        edges=tuple(e for e in graph.edges if e.source in near and e.target in near),
    )
