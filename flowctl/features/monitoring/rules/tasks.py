"""The graph of an application: its sockets as tasks, with short names and what calls them."""

from __future__ import annotations

from collections import Counter

from msgspec import structs

from flowctl.features.monitoring.rules.build import Graph, Vertex
from flowctl.model.addresses import SocketName
from flowctl.model.networks.flow import SocketSpec, Topology
from flowctl.text.formatting import duration

_LONGEST = 32
"""Columns of a name on a card; longer ones lose their beginning, which is the path of a module."""


def is_application(topology: Topology) -> bool:
    """Return whether the functions of a network are tasks of an App, of Celery or of Django."""
    return any(
        processor.spec.typed or processor.spec.source.application
        for processor in topology.processors
    )


def as_tasks(graph: Graph, topology: Topology) -> Graph:
    """Return a graph of sockets with their triggers.

    Names that are unambiguous are shown without their processors.
    """
    specs = {socket.name: socket.spec for socket in topology.sockets}
    uses = Counter(spec.name for spec in specs.values())

    def as_task(vertex: Vertex) -> Vertex:
        if (spec := specs.get(SocketName(vertex.name))) is None:
            return vertex
        name = spec.name if uses[spec.name] == 1 else vertex.name
        triggers = _triggers(spec)
        return structs.replace(
            vertex,
            short_name=name if len(name) <= _LONGEST else f"…{name[1 - _LONGEST :]}",
            trigger=triggers[0] if triggers else "",
            rows=(*triggers, *vertex.rows),
        )

    return structs.replace(graph, vertices=tuple(map(as_task, graph.vertices)), of_tasks=True)


def _triggers(spec: SocketSpec) -> list[str]:
    webhook = ["webhook"] if spec.webhook else []
    if (schedule := spec.schedule) is None:
        return webhook
    if schedule.paused:
        return [*webhook, "schedule paused"]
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
