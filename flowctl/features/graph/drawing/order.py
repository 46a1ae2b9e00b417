"""Orders the items of each layer for few crossings (barycentres, then swaps of neighbours).

With the order of an earlier picture, existing items keep their order: only new vertices and bends
of edges are moved.

The barycentre of an item of the `Mesh` is the mean position of its neighbours in the adjacent
layer.
"""

from bisect import bisect_right, insort
from collections.abc import Mapping

from flowctl.features.graph.drawing.layering import Mesh

_SWAPS = 6
"""Maximum rounds of swaps over all layers."""


def arrange(mesh: Mesh, seed: Mapping[int, float]) -> None:
    """Order the layers of a mesh in place; `seed` holds where vertices were before."""
    if seed:
        _as_before(mesh, seed)
        _swap_neighbours(mesh, frozenset(seed))
    else:
        _search(mesh)


def bring_together(mesh: Mesh, groups: Mapping[int, str]) -> None:
    """Make the items of each group neighbours in their layers."""
    for layer in mesh.layers:
        by_group: dict[str, list[int]] = {}
        for position, item in enumerate(layer):
            by_group.setdefault(groups.get(item, ""), []).append(position)
        middle = {group: sum(positions) / len(positions) for group, positions in by_group.items()}
        keys = {
            item: (middle[groups[item]], groups[item]) if item in groups else (float(position), "")
            for position, item in enumerate(layer)
        }
        layer.sort(key=keys.__getitem__)


def _search(mesh: Mesh) -> None:
    """Sweep from several initial orders, depending on the size of the graph, and keep the best."""
    attempts: list[tuple[int, int, list[list[int]]]] = []
    for number in range(_count_attempts(len(mesh.above))):
        _begin(mesh, number)
        _sweep(mesh)
        _swap_neighbours(mesh, frozenset())
        attempts.append((crossings(mesh), number, [list(layer) for layer in mesh.layers]))
        if not attempts[-1][0]:
            break
    mesh.layers[:] = min(attempts)[2]


def _count_attempts(items: int) -> int:
    """Return how many initial orders are tried for a mesh with so many items."""
    if items < 150:
        return 4
    return 2 if items < 300 else 1


def _count_rounds(items: int) -> int:
    """Return the most rounds of a sweep for a mesh with so many items."""
    if items < 600:
        return 24
    return 8 if items < 4000 else 4


def _begin(mesh: Mesh, number: int) -> None:
    """Set one of four initial orders: two traversals, each with its fans to one side."""
    _by_traversal(mesh, backwards=number % 2 == 1)
    if number >= 2:
        sign = -1 if number % 2 else 1
        for layer in mesh.layers:
            layer.sort(key=lambda item: sign * len(mesh.below[item]))


def _positions(mesh: Mesh) -> list[int]:
    """Return the position of every item in its layer."""
    positions = [0] * len(mesh.above)
    for layer in mesh.layers:
        for position, item in enumerate(layer):
            positions[item] = position
    return positions


def _by_traversal(mesh: Mesh, *, backwards: bool) -> None:
    """Order items as a traversal of the edges visits them."""
    met: dict[int, None] = {}
    for layer in [sorted(layer) for layer in mesh.layers]:
        for root in reversed(layer) if backwards else layer:
            stack = [root]
            while stack:
                item = stack.pop()
                if item not in met:
                    met[item] = None
                    stack += [mesh.lower[segment] for segment in reversed(mesh.below[item])]
    rank = {item: position for position, item in enumerate(met)}
    for layer in mesh.layers:
        layer.sort(key=rank.__getitem__)


def _as_before(mesh: Mesh, seed: Mapping[int, float]) -> None:
    keys: dict[int, float] = dict(seed)
    for _ in range(2):
        for item in range(mesh.vertex_count):
            if item not in keys:
                ends = [mesh.lower[mesh.chains[mesh.edge[s]][-1]] for s in mesh.below[item]]
                ends += [mesh.upper[mesh.chains[mesh.edge[s]][0]] for s in mesh.above[item]]
                neighbour_keys = [keys[end] for end in ends if end in keys]
                if neighbour_keys:
                    keys[item] = sum(neighbour_keys) / len(neighbour_keys)

    for chain in mesh.chains:
        first = keys.get(mesh.upper[chain[0]], 0.0)
        last = keys.get(mesh.lower[chain[-1]], first)
        for step, segment in enumerate(chain[:-1], 1):
            keys[mesh.lower[segment]] = first + (last - first) * step / len(chain)

    for layer in mesh.layers:
        layer.sort(key=lambda item: (keys.get(item, 0.0), item))


def _sweep(mesh: Mesh) -> None:
    """Reorder the layers repeatedly; small graphs get more rounds than large ones."""
    items = len(mesh.above)
    rounds = _count_rounds(items)
    best = [list(layer) for layer in mesh.layers]
    least = crossings(mesh)
    idle = 0

    for number in range(rounds):
        if not least or idle == 6:
            break

        _pull(mesh, downwards=number % 2 == 0)
        if items < 400:
            _swap_neighbours(mesh, frozenset())

        count = crossings(mesh)
        idle += 1
        if count < least:
            best = [list(layer) for layer in mesh.layers]
            least = count
            idle = 0

    mesh.layers[:] = best


def _pull(mesh: Mesh, *, downwards: bool) -> None:
    """Sort each layer by the positions of neighbours in the previous layer."""
    positions = _positions(mesh)
    near, other = (mesh.above, mesh.upper) if downwards else (mesh.below, mesh.lower)
    for layer in mesh.layers if downwards else reversed(mesh.layers):
        keys = {}
        for item in layer:
            segments = near[item]
            total = sum([positions[other[segment]] for segment in segments])
            keys[item] = total / len(segments) if segments else positions[item]
        layer.sort(key=keys.__getitem__)
        for position, item in enumerate(layer):
            positions[item] = position


def crossings(mesh: Mesh) -> int:
    """Return how many pairs of segments cross."""
    positions = _positions(mesh)
    total = 0
    for layer in mesh.layers:
        earlier_ends: list[int] = []
        for item in layer:
            ends = sorted([positions[mesh.lower[segment]] for segment in mesh.below[item]])
            if earlier_ends:
                total += sum([len(earlier_ends) - bisect_right(earlier_ends, end) for end in ends])
            for end in ends:
                insort(earlier_ends, end)
    return total


def _swap_neighbours(mesh: Mesh, fixed: frozenset[int]) -> None:
    positions = _positions(mesh)
    for _ in range(_SWAPS if len(mesh.above) < 4000 else 2):
        changed = False
        for layer in mesh.layers:
            changed |= _swap_in(mesh, layer, positions, fixed)
        if not changed:
            return


def _swap_in(mesh: Mesh, layer: list[int], positions: list[int], fixed: frozenset[int]) -> bool:
    ends = [_ends(mesh, item, positions) for item in layer]
    changed = False
    for right in range(1, len(layer)):
        left = right - 1
        if layer[left] in fixed and layer[right] in fixed:
            continue
        if _count_crossings(ends[left], ends[right]) > _count_crossings(ends[right], ends[left]):
            layer[left], layer[right] = layer[right], layer[left]
            ends[left], ends[right] = ends[right], ends[left]
            changed = True
    if changed:
        for position, item in enumerate(layer):
            positions[item] = position
    return changed


def _ends(mesh: Mesh, item: int, positions: list[int]) -> tuple[list[int], list[int]]:
    return (
        [positions[mesh.upper[segment]] for segment in mesh.above[item]],
        [positions[mesh.lower[segment]] for segment in mesh.below[item]],
    )


def _count_crossings(left: tuple[list[int], list[int]], right: tuple[list[int], list[int]]) -> int:
    """Return how many crossings two neighbours have in this order."""
    return sum([one > two for side in (0, 1) for one in left[side] for two in right[side]])
