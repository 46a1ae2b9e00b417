"""The graph of an application: its sockets as tasks, with short names and what calls them."""

from msgspec import structs

from flowctl.base.text.formatting import duration
from flowctl.features.monitoring.rules.build import Edge, Graph, Vertex
from flowctl.model.addresses import SocketName, split_address
from flowctl.model.networks.flow import Processor, SocketSpec, Topology
from flowctl.model.networks.short_names import shortest_names

_LONGEST = 32
"""Columns of a name on a card; longer ones lose their beginning, which is the path of a module."""
_ROWS = {"approve": "asks a person", "sends itself": "repeats"}
"""The rows of sockets that have other words on a task."""


def is_application(topology: Topology) -> bool:
    """Return whether the functions of a network are tasks of an App, of Celery or of Django."""
    return any(map(has_tasks, topology.processors))


def has_tasks(processor: Processor) -> bool:
    """Return the same for the functions of one processor."""
    return bool(processor.spec.typed or processor.spec.source.application)


def as_tasks(graph: Graph, topology: Topology) -> Graph:
    """Return a graph of sockets with their triggers.

    Names that are unambiguous are shown without their processors.
    """
    specs = {socket.name: socket.spec for socket in topology.sockets}
    names = task_names(topology)

    def as_task(vertex: Vertex) -> Vertex:
        if (spec := specs.get(SocketName(vertex.name))) is None:
            return vertex
        name = names.get(vertex.name, vertex.name)
        triggers = _triggers(spec)
        return structs.replace(
            vertex,
            short_name=name if len(name) <= _LONGEST else f"…{name[1 - _LONGEST :]}",
            trigger=triggers[0] if triggers else "",
            rows=(*triggers, *(_ROWS.get(row, row) for row in vertex.rows)),
        )

    vertices = tuple(map(as_task, graph.vertices))
    edges = tuple(map(_between_tasks, graph.edges))
    return structs.replace(graph, vertices=vertices, edges=edges, of_tasks=True)


def card_name(topology: Topology, name: str) -> str:
    """Return the short name of a task of an application; any other name is unchanged."""
    return task_names(topology).get(name, name)


def no_bottleneck(topology: Topology) -> str:
    """Return what is true of a network without a bottleneck."""
    return f"all {'tasks' if is_application(topology) else 'processors'} keep up"


def task_names(topology: Topology) -> dict[str, str]:
    """Return the short names of the tasks of an application, by their full names."""
    if not is_application(topology):
        return {}
    names = shortest_names(topology.processors)
    return {split_address(address)[1]: name for address, name in names.items()}


def _between_tasks(edge: Edge) -> Edge:
    """Return an edge without the title `sends`: that is how tasks are connected."""
    if not edge.sends:
        return edge
    return structs.replace(edge, title=edge.title if edge.error else "", of_tasks=True)


def _triggers(spec: SocketSpec) -> list[str]:
    webhook = ["webhook"] if spec.webhook else []
    if (schedule := spec.schedule) is None:
        return webhook
    if schedule.paused:
        return [*webhook, "schedule paused"]
    if schedule.period:
        return [*webhook, f"each {schedule.period}"]
    if schedule.cron:
        return [*webhook, f"cron {schedule.cron}"]
    return [*webhook, f"every {duration(schedule.every)}" if schedule.every else "scheduled once"]


def title_widths(graph: Graph) -> dict[str, int]:
    """Return the columns for the name on each card of one line.

    Tasks without edges align like a table.
    """
    widths = {vertex.name: len(vertex.title) for vertex in graph.vertices}
    connected = {end for edge in graph.edges for end in (edge.source, edge.target)}
    alone = widths.keys() - connected if graph.of_tasks else set()
    return widths | dict.fromkeys(alone, max((widths[name] for name in alone), default=0))
