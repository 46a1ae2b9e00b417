"""Assigns vertices to layers and determines the direction of edges. Pure integers.

Vertices are numbers, edges are pairs of them. An edge that closes a cycle is laid out in reverse,
and keeps its arrow. No edge may lead from a vertex to itself: reversed, it would still be a cycle.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

Pair = tuple[int, int]


def edges_to_reverse(count: int, pairs: Sequence[Pair], weak: Collection[int]) -> set[int]:
    """Return the edges to turn so that no cycle is left, preferring those in `weak`."""
    strong = [index for index in range(len(pairs)) if index not in weak]
    turned = _back_edges(count, pairs, strong)

    following: list[list[int]] = [[] for _ in range(count)]
    for index in strong:
        source, target = pairs[index]
        if index in turned:
            source, target = target, source
        following[source].append(target)

    for index in sorted(weak):
        source, target = pairs[index]
        if _reaches(following, target, source):
            turned.add(index)
            source, target = target, source
        following[source].append(target)

    return turned


def _back_edges(count: int, pairs: Sequence[Pair], chosen: Sequence[int]) -> set[int]:
    """Return the edges to vertices that the search has not finished; it starts at sources."""
    leaving: list[list[int]] = [[] for _ in range(count)]
    entered = [0] * count
    for index in chosen:
        leaving[pairs[index][0]].append(index)
        entered[pairs[index][1]] += 1
    state = [0] * count
    back = set[int]()
    for root in sorted(range(count), key=lambda vertex: entered[vertex] > 0):
        if not state[root]:
            _search(root, leaving, pairs, state, back)
    return back


def _search(
    root: int, leaving: list[list[int]], pairs: Sequence[Pair], state: list[int], back: set[int]
) -> None:
    """Search depth first, and add to `back`; states are 0 (new), 1 (on the stack), 2 (done)."""
    state[root] = 1
    stack = [(root, iter(leaving[root]))]

    while stack:
        vertex, rest = stack[-1]
        for index in rest:
            target = pairs[index][1]
            if state[target] == 1:
                back.add(index)
            elif not state[target]:
                state[target] = 1
                stack.append((target, iter(leaving[target])))
                break
        else:
            state[vertex] = 2
            stack.pop()


def _reaches(following: list[list[int]], start: int, goal: int) -> bool:
    visited = {start}
    waiting = [start]
    while waiting:
        vertex = waiting.pop()
        if vertex == goal:
            return True
        fresh = [near for near in following[vertex] if near not in visited]
        visited.update(fresh)
        waiting += fresh
    return False


def layers_of(count: int, pairs: Sequence[Pair]) -> list[int]:
    """Return the layer of every vertex of an acyclic graph.

    Each is placed right after its last predecessor; one with more outgoing than incoming edges
    moves next to its successors, so that no source is far from its first reader.
    """
    following: list[list[int]] = [[] for _ in range(count)]
    entered = [0] * count
    for source, target in pairs:
        following[source].append(target)
        entered[target] += 1

    layer = [0] * count
    missing = list(entered)
    order = [vertex for vertex in range(count) if not missing[vertex]]
    for vertex in order:
        for target in following[vertex]:
            layer[target] = max(layer[target], layer[vertex] + 1)
            missing[target] -= 1
            if not missing[target]:
                order.append(target)

    for vertex in reversed(order):
        if len(following[vertex]) > entered[vertex]:
            layer[vertex] = min(layer[target] for target in following[vertex]) - 1

    return layer


@dataclass
class Mesh:
    """A layered graph whose edges are split into segments of one layer each.

    Items are the vertices, followed by one bend for every layer that an edge passes.
    """

    vertex_count: int
    """Number of items that are vertices."""
    layers: list[list[int]]
    upper: list[int]
    """The upper item of every segment."""
    lower: list[int]
    edge: list[int]
    above: list[list[int]]
    """The segments of every item from the previous layer."""
    below: list[list[int]]
    chains: list[list[int]]
    """The segments of every edge, from top to bottom."""


def build_mesh(layer: Sequence[int], pairs: Sequence[Pair]) -> Mesh:
    """Return the mesh for vertices in layers and edges that all run downwards."""
    levels = list(layer)
    mesh = Mesh(len(levels), [], [], [], [], [[] for _ in levels], [[] for _ in levels], [])
    for index, (source, target) in enumerate(pairs):
        mesh.chains.append(_chain(mesh, levels, index, source, target))
    mesh.layers = [[] for _ in range(max(levels, default=-1) + 1)]
    for item, level in enumerate(levels):
        mesh.layers[level].append(item)
    return mesh


def _chain(mesh: Mesh, levels: list[int], index: int, source: int, target: int) -> list[int]:
    """Add the segments and bends of an edge to a mesh, and return the segments."""
    chain = []
    here = source

    for level in range(levels[source] + 1, levels[target] + 1):
        there = target
        if level < levels[target]:
            there = len(levels)
            levels.append(level)
            mesh.above.append([])
            mesh.below.append([])

        segment = len(mesh.upper)
        mesh.upper.append(here)
        mesh.lower.append(there)
        mesh.edge.append(index)
        mesh.below[here].append(segment)
        mesh.above[there].append(segment)

        chain.append(segment)
        here = there

    return chain
