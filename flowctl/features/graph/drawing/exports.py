"""Exports of a graph: Graphviz, Mermaid, JSON."""

import re
from typing import Any

from msgspec import structs

from flowctl.base.text.formatting import printable
from flowctl.features.monitoring.rules.build import Edge, Graph, Vertex
from flowctl.features.monitoring.rules.live import Overlay, ProcessorLive
from flowctl.model.synonyms import by_stored_name


def dot(graph: Graph) -> str:
    """Return a graph in the DOT language of Graphviz.

    >>> print(dot(Graph(name="shop", vertices=(), edges=())))
    digraph "shop" {
      rankdir=LR;
      node [shape=box];
    }
    <BLANKLINE>
    """
    lines = [f"digraph {_quote(graph.name)} {{", "  rankdir=LR;", "  node [shape=box];"]
    for number, (group, vertices) in enumerate(_group_vertices(graph).items()):
        if group:
            lines.append(f"  subgraph cluster_{number} {{ label={_quote(group)};")
        for vertex in vertices:
            label = "\\n".join([_escape(text) for text in (vertex.title, *vertex.rows)])
            note = f", tooltip={_quote(printable(vertex.note))}" if vertex.note else ""
            lines.append(f'  {_quote(vertex.name)} [label="{label}"{note}];')
        if group:
            lines.append("  }")
    for edge in graph.edges:
        ends = f"{_quote(edge.source)} -> {_quote(edge.target)}"
        lines.append(f"  {ends} [label={_quote(edge.title)}{_style(edge)}];")
    return "\n".join([*lines, "}", ""])


def _group_vertices(graph: Graph) -> dict[str, list[Vertex]]:
    """Return the vertices by their group, first those without one."""
    groups: dict[str, list[Vertex]] = {"": []}
    for vertex in graph.vertices:
        groups.setdefault(vertex.group, []).append(vertex)
    return groups


def _style(edge: Edge) -> str:
    if edge.is_faint:
        return ", style=dotted, arrowhead=open"
    if edge.error:
        return ", style=dotted"
    return ", style=dashed" if edge.cycle else ""


def _quote(text: str) -> str:
    return f'"{_escape(text)}"'


def _escape(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", " ")


def mermaid(graph: Graph) -> str:
    """Return a graph for Mermaid; vertices are numbered, as their names may be keywords.

    >>> print(mermaid(Graph(name="shop", vertices=(), edges=())))
    flowchart LR
    <BLANKLINE>
    """
    number = {vertex.name: f"v{n}" for n, vertex in enumerate(graph.vertices)}
    lines = ["flowchart LR"]
    for place, (group, vertices) in enumerate(_group_vertices(graph).items()):
        if group:
            lines.append(f'  subgraph g{place}["{_entities(group)}"]')
        for vertex in vertices:
            label = "<br>".join([_entities(text) for text in (vertex.title, *vertex.rows)])
            lines.append(f'  {number[vertex.name]}["{label}"]')
        if group:
            lines.append("  end")
    lines += [
        f"  {number[edge.source]} {_arrow(edge)} {number[edge.target]}" for edge in graph.edges
    ]
    return "\n".join([*lines, ""])


def _arrow(edge: Edge) -> str:
    if edge.is_faint:
        arrow = "-.-o"
    elif edge.error:
        arrow = "-.->"
    else:
        arrow = "-->"
    return f'{arrow}|"{_entities(edge.title)}"|' if edge.title else arrow


def _entities(text: str) -> str:
    """Return a text with all special characters of Mermaid escaped."""
    return re.sub(r"[^\w .+/=-]", lambda match: f"#{ord(match[0])};", text)


def document(graph: Graph, overlay: Overlay | None = None) -> dict[str, Any]:
    """Return a graph as plain values, with measurements if given."""
    vertices = [structs.asdict(vertex) for vertex in graph.vertices]
    edges = [structs.asdict(edge) for edge in graph.edges]
    for edge in edges:
        del edge["of_tasks"]  # only for drawing
    if overlay is not None:
        for vertex in vertices:
            numbers = overlay.of(vertex["name"])
            vertex["live"] = _card(numbers) if numbers else None
        for edge in edges:
            edge["live"] = _plug(overlay, edge["name"])
    return {"name": graph.name, "vertices": vertices, "edges": edges}


def _card(numbers: ProcessorLive) -> dict[str, Any]:
    values = by_stored_name(numbers)
    del values["hold_labels"]  # only for drawing; `finding` has the reason
    del values["gathers"]
    return values


def _plug(overlay: Overlay, name: str) -> dict[str, Any] | None:
    numbers = overlay.plugs.get(name)
    if numbers is None:
        return None
    values = structs.asdict(numbers) | {"trend": numbers.trend.name.lower()}
    return values | {"drains_in": numbers.drains_in, "full_in": numbers.fills_in}
