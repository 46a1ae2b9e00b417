"""Positions items across their layer, so that edges are straight. Pure integers.

Positions are in units: a row in horizontal pictures, two columns in vertical ones, so that adjacent
lines never touch. Every step solves one layer exactly: it keeps order and gaps, and minimises the
sum of distances to the neighbours.

A pin is the position at which a segment of the `Mesh` touches its item. Each item starts from its
position in a tightly packed layer, and is shifted from there. Shifts that never decrease along a
layer keep order and gaps; `fit` finds the best shifts.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from flowctl.features.graph.drawing.layering import Mesh


@dataclass
class Positions:
    """The positions, in units."""

    start: list[int]
    """The first unit of every item."""
    size: list[int]
    leave: list[int]
    """The position of every segment's pin on the upper item, relative to the start of the item."""
    enter: list[int]
    """The same on the lower item."""

    def above(self, mesh: Mesh, segment: int) -> int:
        """Return the position where a segment leaves its upper item."""
        return self.start[mesh.upper[segment]] + self.leave[segment]

    def below(self, mesh: Mesh, segment: int) -> int:
        """Return the position where a segment enters its lower item."""
        return self.start[mesh.lower[segment]] + self.enter[segment]


def place_mesh(
    mesh: Mesh,
    sizes: Sequence[int],
    extent: Sequence[int],
    gap: int,
    limit: int = 0,
    *,
    centred: bool = False,
    tight: bool = False,
) -> Positions:
    """Return positions for a mesh whose layers are in order.

    `sizes` are the least sizes of the vertices, `extent` is what each segment's lower pin takes
    with its label, `gap` is left free between two vertices, `limit` is how many units there are
    (0 for no limit; a layer that needs more takes more). With `centred`, the middles of cards are
    aligned instead of any of their pins, which keeps tall cards in a row. With `tight`, the
    limit is what the largest layer needs.
    """
    _order_pins(mesh)
    extent, overhangs = _free_last_labels(mesh, extent)

    bends = len(mesh.above) - mesh.vertex_count
    size = [
        *(_size_with_pins(mesh, item, sizes[item], extent) for item in range(mesh.vertex_count)),
        *[1] * bends,
    ]
    positions = Positions([0] * len(size), size, [0] * len(mesh.upper), [0] * len(mesh.upper))

    for item in range(mesh.vertex_count):
        _spread(positions.leave, mesh.below[item], size[item], [1] * len(mesh.below[item]))
        _spread(
            positions.enter, mesh.above[item], size[item], [extent[s] for s in mesh.above[item]]
        )

    if tight:
        limit = max(sum(size[item] + gap for item in layer) - gap for layer in mesh.layers)
    room = [limit - used for used in overhangs] if limit else []
    _Solver(mesh, positions, extent, gap, room).run(centred=centred)
    return positions


def _order_pins(mesh: Mesh) -> None:
    position = [0] * len(mesh.above)
    for layer in mesh.layers:
        for index, item in enumerate(layer):
            position[item] = index
    for item in range(mesh.vertex_count):
        mesh.above[item].sort(key=lambda s: (position[mesh.upper[s]], mesh.edge[s]))
        mesh.below[item].sort(key=lambda s: (position[mesh.lower[s]], mesh.edge[s]))


def _free_last_labels(mesh: Mesh, extent: Sequence[int]) -> tuple[list[int], list[int]]:
    """Let the last label of each layer extend beyond its card, since nothing is beside it.

    Return what the pins take then, and what stands out of each layer at most.
    """
    extents = list(extent)
    overhangs = []
    for layer in mesh.layers:
        last = mesh.above[layer[-1]][-1:]
        overhangs.append(sum([extents[segment] - 1 for segment in last]))
        for segment in last:
            extents[segment] = 1
    return extents, overhangs


def _size_with_pins(mesh: Mesh, item: int, least: int, extent: Sequence[int]) -> int:
    """Return a size with space for the card and all pins, none of them on a corner."""
    entering = sum([extent[segment] for segment in mesh.above[item]])
    return max(least, entering + 2, len(mesh.below[item]) + 2)


def _spread(pins: list[int], segments: Sequence[int], size: int, extent: Sequence[int]) -> None:
    """Distribute the pins of segments evenly over the side of a card."""
    free = size - 2 - sum(extent)
    if len(segments) == 1:
        pins[segments[0]] = max(1, min((size - 1) // 2, size - 1 - extent[0]))
        return
    used = 1
    for number, (segment, room) in enumerate(zip(segments, extent, strict=True), 1):
        pins[segment] = used + free * number // (len(segments) + 1)
        used += room


class _Solver:
    """The sweeps over the layers."""

    def __init__(
        self, mesh: Mesh, positions: Positions, extent: Sequence[int], gap: int, room: list[int]
    ) -> None:
        self.mesh = mesh
        self.positions = positions
        self.extent = extent
        self.gap = gap
        self.room = room
        vertex_count = mesh.vertex_count
        # Long edges should be straight: their bends get the greatest weight.
        self.weight = [
            1
            + (mesh.upper[s] >= vertex_count)
            + 2 * (mesh.upper[s] >= vertex_count and mesh.lower[s] >= vertex_count)
            + (mesh.lower[s] >= vertex_count)
            for s in range(len(mesh.upper))
        ]
        self.packed_starts = [self._pack(layer) for layer in mesh.layers]

    def _pack(self, layer: list[int]) -> list[int]:
        """Return the positions of the items of a layer if they are as close as possible."""
        packed_starts = []
        here = 0
        for number, item in enumerate(layer):
            if (
                number
                and item < self.mesh.vertex_count
                and layer[number - 1] < self.mesh.vertex_count
            ):
                here += self.gap
            packed_starts.append(here)
            here += self.positions.size[item]
        return packed_starts

    def run(self, *, centred: bool) -> None:
        """Sweep down and up, then consider both sides."""
        for layer, packed_starts in zip(self.mesh.layers, self.packed_starts, strict=True):
            for item, packed_start in zip(layer, packed_starts, strict=True):
                self.positions.start[item] = packed_start

        numbers = range(len(self.mesh.layers))
        rounds = 3 if len(self.positions.start) < 1500 else 1
        sweeps = [(number, True, False) for number in numbers]
        sweeps += [(number, False, True) for number in reversed(numbers)]
        last = [(number, True, True) for number in [*numbers, *reversed(numbers)]]

        for number, above, below in [*sweeps * rounds, *last]:
            self._place_layer(number, above=above, below=below)
            if not centred:
                self._move_pins_of(number)

        if centred:
            for number in [*numbers, *reversed(numbers)]:
                self._move_pins_of(number)
        self._to_the_edge()

    def _place_layer(self, number: int, *, above: bool, below: bool) -> None:
        layer = self.mesh.layers[number]
        packed_starts = self.packed_starts[number]
        start = self.positions.start
        preferences = []
        for item, packed_start in zip(layer, packed_starts, strict=True):
            preference = self._preferred_shifts(item, packed_start, above=above, below=below)
            preferences.append(preference or [start[item] - packed_start])
        shifts = fit(preferences)
        if self.room:
            most = max(0, self.room[number] - packed_starts[-1] - self.positions.size[layer[-1]])
            shifts = [min(max(shift, 0), most) for shift in shifts]
        for item, packed_start, shift in zip(layer, packed_starts, shifts, strict=True):
            start[item] = packed_start + shift

    def _move_pins_of(self, number: int) -> None:
        for item in self.mesh.layers[number]:
            if item < self.mesh.vertex_count:
                self._move_pins(item)

    def _preferred_shifts(
        self, item: int, packed_start: int, *, above: bool, below: bool
    ) -> list[int]:
        mesh = self.mesh
        positions = self.positions
        preferences = list[int]()
        start = positions.start
        leave = positions.leave
        enter = positions.enter

        if above:
            for s in mesh.above[item]:
                preferred = start[mesh.upper[s]] + leave[s] - enter[s] - packed_start
                preferences += [preferred] * self.weight[s]

        if below:
            for s in mesh.below[item]:
                preferred = start[mesh.lower[s]] + enter[s] - leave[s] - packed_start
                preferences += [preferred] * self.weight[s]

        preferences.sort()
        return preferences

    def _move_pins(self, item: int) -> None:
        """Align the pins of a card with their lines, within its sides."""
        mesh = self.mesh
        positions = self.positions
        start = positions.start[item]
        room = positions.size[item] - 2
        below = mesh.below[item]
        above = mesh.above[item]
        if below and room > len(below):
            preferred = [positions.below(mesh, s) - start for s in below]
            _slide(positions.leave, below, preferred, [1] * len(below), room)
        if above:
            extent = [self.extent[s] for s in above]
            if room > sum(extent):
                preferred = [positions.above(mesh, s) - start for s in above]
                _slide(positions.enter, above, preferred, extent, room)

    def _to_the_edge(self) -> None:
        start = self.positions.start
        least = min(start, default=0)
        for item in range(len(start)):
            start[item] -= least


def _slide(
    pins: list[int], segments: list[int], preferred: list[int], extent: list[int], room: int
) -> None:
    """Move pins as near to their preferred positions as their order and `room` allow."""
    if len(segments) == 1:
        pins[segments[0]] = min(max(preferred[0], 1), room + 1 - extent[0])
        return

    packed_starts = []
    here = 1
    for width in extent:
        packed_starts.append(here)
        here += width

    most = room + 1 - here
    preferences = [
        [preferred - packed_start]
        for preferred, packed_start in zip(preferred, packed_starts, strict=True)
    ]

    for segment, packed_start, shift in zip(segments, packed_starts, fit(preferences), strict=True):
        pins[segment] = packed_start + min(max(shift, 0), most)


def fit(preferences: Sequence[list[int]]) -> list[int]:
    """Return numbers that never decrease, each as near as possible to the median of its list.

    >>> fit([[5], [3], [9]])
    [4, 4, 9]
    """
    if len(preferences) == 1:
        return [_median(preferences[0])]
    blocks: list[tuple[list[int], int, int]] = []
    for preference in preferences:
        values = preference
        count = 1
        middle = _median(preference)
        while blocks and blocks[-1][2] > middle:
            before, more, _ = blocks.pop()
            values = sorted(before + values)
            count = count + more
            middle = _median(values)
        blocks.append((values, count, middle))
    return [middle for _, count, middle in blocks for _ in range(count)]


def _median(values: list[int]) -> int:
    half = len(values)
    return (values[(half - 1) // 2] + values[half // 2]) // 2
