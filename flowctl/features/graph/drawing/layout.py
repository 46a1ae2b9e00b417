"""The layout: positions of cards and lines, in cells of a terminal.

`ordered_components` does what is independent of sizes. It splits the graph into connected
components, puts the vertices of each component into layers in the direction of reading, and orders
each layer (`Mesh`). `lay_out` then gives each vertex a `Box`, and routes a `Wire` for each edge
through the gaps between the layers.

This module is the entry point. The engine (layering, order, place, edge_tracks) is our own, because
engines for pixels do not guarantee that a cell belongs to one line only, except where two cross at
a right angle; that labels have reserved space; and that the order of an earlier picture is kept.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum

from msgspec import Struct, structs

from flowctl.features.graph.drawing.edge_tracks import route
from flowctl.features.graph.drawing.frames import Area, Frame, Opened, frames
from flowctl.features.graph.drawing.layering import Mesh, build_mesh, edges_to_reverse, layers_of
from flowctl.features.graph.drawing.order import arrange, bring_together, crossings
from flowctl.features.graph.drawing.place import Positions, place_mesh
from flowctl.features.monitoring.rules.build import Edge, Graph


class Orient(StrEnum):
    """The direction of reading."""

    LR = "lr"
    TB = "tb"


class Point(Struct, frozen=True, array_like=True):
    """A cell."""

    x: int
    y: int


class Box(Struct, frozen=True, kw_only=True):
    """The position of a card."""

    x: int
    y: int
    width: int
    height: int


class Wire(Struct, frozen=True, kw_only=True):
    """A line: the cell beside its source, its corners, the cell of its arrow head."""

    points: tuple[Point, ...]
    label: Point
    """Where its label begins."""
    back: bool
    """Whether it runs against the direction of reading."""


class LayoutMetrics(Struct, frozen=True, kw_only=True):
    """Parameters of a layout: sizes of cards, space for labels, direction."""

    orient: Orient
    cards: dict[str, tuple[int, int]]
    """Columns and rows of the card of every vertex."""
    label: int = 0
    """Cells reserved for each edge label; 0 for none."""
    dense: bool = False
    """Whether cards and layers are placed as close as possible."""
    width: int = 0
    """Maximum columns, if possible; 0 for no limit."""
    centred: bool = False
    """Whether the middles of connected cards are aligned; large cards look scattered otherwise."""
    stretch: int = 0
    """Additional cells between layers."""
    apart: int = 0
    """Additional units between the cards of a layer: rows, or pairs of columns."""
    as_table: bool = False
    """Whether cards without edges follow the others, in rows without gaps."""
    in_bands: bool = False
    """Whether layers continue in a further row at the limit of `width`; see `bands.py`."""


class Layout(Struct, frozen=True, kw_only=True):
    """A graph with positions."""

    orient: Orient
    width: int
    height: int
    boxes: dict[str, Box]
    wires: dict[str, Wire]
    label: int
    order: dict[str, float]
    """Passed to the next layout to keep the order."""
    crossings: int
    frames: tuple[Frame, ...] = ()
    """The frames of groups; their lines are beside their areas."""


class OrderedComponent(Struct, frozen=True):
    """A connected component with its order, independent of sizes and direction."""

    names: list[str]
    edges: list[Edge]
    back: set[int]
    mesh: Mesh
    groups: dict[str, str]
    """The group of each vertex that has one."""


def ordered_components(
    graph: Graph, seed: Mapping[str, float] | None = None
) -> list[OrderedComponent]:
    """Return the connected components, layered and ordered; `seed` is an earlier order."""
    groups = {vertex.name: vertex.group for vertex in graph.vertices if vertex.group}
    return [
        _ordered_component(names, edges, seed or {}, groups) for names, edges in components(graph)
    ]


def components(graph: Graph) -> list[tuple[list[str], list[Edge]]]:
    """Return the connected components of a graph: the names of the vertices, and the edges."""
    parent = {vertex.name: vertex.name for vertex in graph.vertices}

    def find(name: str) -> str:
        while parent[name] != name:
            parent[name] = parent[parent[name]]
            name = parent[name]
        return name

    for edge in graph.edges:
        parent[find(edge.source)] = find(edge.target)
    by_root: dict[str, tuple[list[str], list[Edge]]] = {}
    for vertex in graph.vertices:
        by_root.setdefault(find(vertex.name), ([], []))[0].append(vertex.name)
    for edge in graph.edges:
        by_root[find(edge.source)][1].append(edge)
    return list(by_root.values())


def _ordered_component(
    names: list[str], edges: list[Edge], seed: Mapping[str, float], groups: Mapping[str, str]
) -> OrderedComponent:
    number = {name: index for index, name in enumerate(names)}
    pairs = [(number[edge.source], number[edge.target]) for edge in edges]
    back = edges_to_reverse(len(names), pairs, {i for i, edge in enumerate(edges) if edge.cycle})
    pairs = [(b, a) if index in back else (a, b) for index, (a, b) in enumerate(pairs)]
    mesh = build_mesh(layers_of(len(names), pairs), pairs)
    arrange(mesh, {number[name]: seed[name] for name in names if name in seed})
    component_groups = {name: groups[name] for name in names if name in groups}
    if component_groups:
        bring_together(mesh, {number[name]: group for name, group in component_groups.items()})
    return OrderedComponent(names, edges, back, mesh, component_groups)


def lay_out(components: Sequence[OrderedComponent], metrics: LayoutMetrics) -> Layout:
    """Return the positions of all cards and lines."""
    placed_components = [_PlacedComponent(component, metrics) for component in components]
    table_cells = [
        component
        for component in placed_components
        if metrics.as_table and not component.component.edges
    ]
    placed_components = [
        component for component in placed_components if component.component.edges or not table_cells
    ] + table_cells
    limit = metrics.width or max([component.width for component in placed_components], default=0)

    boxes: dict[str, Box] = {}
    wires: dict[str, Wire] = {}
    order: dict[str, float] = {}
    x = y = width = height = 0

    for component in placed_components:
        is_cell = bool(table_cells) and not component.component.edges
        starts_table = len(table_cells) > 1 and component is table_cells[0]
        if x and (starts_table or x + component.width > limit):
            x = 0
            y = height if is_cell and component is not table_cells[0] else height + 1

        boxes.update(component.boxes(x, y))
        wires.update(component.wires(x, y))
        order.update(component.order(y if component.is_horizontal else x // 2))

        width = max(width, x + component.width)
        height = max(height, y + component.height)
        x += component.width + (1 if is_cell else 3)

    layout = Layout(
        orient=metrics.orient,
        width=width,
        height=height,
        boxes=boxes,
        wires=wires,
        label=metrics.label,
        order=order,
        crossings=sum(crossings(component.mesh) for component in components),
    )
    groups = {name: group for component in components for name, group in component.groups.items()}
    return _add_frames(layout, components, groups) if groups else layout


def _add_frames(
    layout: Layout, components: Sequence[OrderedComponent], groups: Mapping[str, str]
) -> Layout:
    """Return a layout with frames around groups, for which it gets longer lines."""
    unplaced = frames({name: _area(box) for name, box in layout.boxes.items()}, groups)
    across = Opened((frame.area.left, frame.area.right) for frame in unplaced)
    down = Opened((frame.area.top, frame.area.bottom) for frame in unplaced)

    def move_area(area: Area) -> Area:
        left, top, right, bottom = area
        return Area(across.at(left), down.at(top), across.at(right), down.at(bottom))

    areas = {name: move_area(_area(box)) for name, box in layout.boxes.items()}
    placed = tuple(structs.replace(frame, area=move_area(frame.area)) for frame in unplaced)
    wires = {}
    for edge in (edge for component in components for edge in component.edges):
        wire = layout.wires[edge.name]
        way = [Point(across.at(point.x), down.at(point.y)) for point in wire.points]
        ends = areas[edge.source], areas[edge.target]
        wires[edge.name] = Wire(
            points=_reattach(way, *ends, layout.orient, back=wire.back),
            label=Point(across.at(wire.label.x), down.at(wire.label.y)),
            back=wire.back,
        )
    return structs.replace(
        layout,
        width=max([across.at(layout.width - 1), *(frame.area.right + 1 for frame in placed)]) + 1,
        height=max([down.at(layout.height - 1), *(frame.area.bottom + 1 for frame in placed)]) + 1,
        boxes={name: _box_of(area) for name, area in areas.items()},
        wires=wires,
        frames=placed,
    )


def _area(box: Box) -> Area:
    return Area(box.x, box.y, box.x + box.width - 1, box.y + box.height - 1)


def _box_of(area: Area) -> Box:
    width = area.right - area.left + 1
    height = area.bottom - area.top + 1
    return Box(x=area.left, y=area.top, width=width, height=height)


def _reattach(
    way: list[Point], source: Area, target: Area, orient: Orient, *, back: bool
) -> tuple[Point, ...]:
    """Return a line whose ends are beside its cards again."""
    first, last = (target, source) if back else (source, target)
    start, end = (way[-1], way[0]) if back else (way[0], way[-1])
    if orient is Orient.LR:
        start = Point(first.right + 1, start.y)
        end = Point(last.left - 1, end.y)
    else:
        start = Point(start.x, first.bottom + 1)
        end = Point(end.x, last.top - 1)
    ends = (end, start) if back else (start, end)
    return (ends[0], *way[1:-1], ends[1])


class _PlacedComponent:
    """One connected component, with its own corner as origin.

    `main` runs with the layers, `cross` along them.
    """

    def __init__(self, component: OrderedComponent, metrics: LayoutMetrics) -> None:
        self.component = component
        self.metrics = metrics
        self.is_horizontal = metrics.orient is Orient.LR

        mesh = component.mesh
        self.cards = [metrics.cards[name] for name in component.names]
        self.positions = self._place_along_layers()
        self.depth = [self._layer_depth(layer) for layer in mesh.layers]

        self.start = [0]
        self.head: list[int] = []
        self.moves: list[list[tuple[int, int]]] = [[] for _ in mesh.upper]
        for number, layer in enumerate(mesh.layers[:-1]):
            self._open_gap(number, [s for item in layer for s in mesh.below[item]])

        length = self.start[-1] + self.depth[-1]
        breadth = self._breadth()
        self.width, self.height = (length, breadth) if self.is_horizontal else (breadth, length)

    def _place_along_layers(self) -> Positions:
        mesh = self.component.mesh
        label = self.metrics.label
        extent = [1] * len(mesh.upper)

        if self.is_horizontal:
            sizes = [rows for _, rows in self.cards]
        else:
            # In a vertical picture, a unit across the layer is two columns (see `place.py`).
            sizes = [columns // 2 + 1 for columns, _ in self.cards]
            for chain in mesh.chains:
                extent[chain[-1]] = (label + 4) // 2 if label else 1

        gap = 0 if self.metrics.dense and not self.is_horizontal else 1
        if self.metrics.in_bands:
            return place_mesh(mesh, sizes, extent, gap=0, centred=self.metrics.centred, tight=True)
        gap += self.metrics.apart
        limit = 0 if self.is_horizontal else (self.metrics.width + 1) // 2
        return place_mesh(mesh, sizes, extent, gap, limit, centred=self.metrics.centred)

    def _layer_depth(self, layer: list[int]) -> int:
        """Return the size of a layer in the direction of reading: that of its largest card."""
        side = 0 if self.is_horizontal else 1
        return max(
            self.cards[item][side] for item in layer if item < self.component.mesh.vertex_count
        )

    def _breadth(self) -> int:
        """Return the size of the component across the direction of reading."""
        positions = self.positions
        mesh = self.component.mesh
        units = max(a + b for a, b in zip(positions.start, positions.size, strict=True))
        moved = [position for moves in self.moves for _, position in moves]
        units = max([units, *[position + 1 for position in moved]])
        wide = max((self._label_end(s[-1]) for s in mesh.chains), default=0)
        return units if self.is_horizontal else max(2 * units - 1, wide)

    def _label_end(self, segment: int) -> int:
        return 2 * self.positions.below(self.component.mesh, segment) + 2 + self.metrics.label

    def _open_gap(self, number: int, segments: list[int]) -> None:
        """Route the lines between a layer and the next, and start the next layer behind them."""
        mesh = self.component.mesh
        positions = self.positions
        ends = [(positions.above(mesh, s), positions.below(mesh, s)) for s in segments]
        moves, tracks = route(ends)
        for segment, segment_moves in zip(segments, moves, strict=True):
            self.moves[segment] = segment_moves
        head = self._cells_before_tracks(segments)
        tail = self._cells_after_tracks(segments)
        stretch = self.metrics.stretch
        head = head + stretch // 2
        tail = tail + stretch - stretch // 2
        self.head.append(head)
        tracks = max(2 * tracks - 1, 0) if self.is_horizontal else tracks
        self.start.append(self.start[number] + self.depth[number] + head + tracks + tail)

    def _cells_before_tracks(self, segments: list[int]) -> int:
        """Return the cells between a layer and the first track of the lines that leave it."""
        if self.is_horizontal or not self.metrics.dense:
            return 1
        # An arrow head alone looks like a plain line; other kinds need a cell that shows their
        # style.
        mesh = self.component.mesh
        back = self.component.back
        edges = self.component.edges
        starting = [mesh.edge[s] for s in segments if mesh.upper[s] < mesh.vertex_count]
        odd = (
            index in back or edges[index].error or not edges[index].is_plug for index in starting
        )
        return int(any(odd))

    def _cells_after_tracks(self, segments: list[int]) -> int:
        """Return the cells between the last track and the next layer."""
        if not self.is_horizontal:
            return 1
        mesh = self.component.mesh
        label = self.metrics.label
        return (
            label + 3 if label and any(mesh.lower[s] < mesh.vertex_count for s in segments) else 2
        )

    def order(self, offset: int) -> dict[str, float]:
        """Return the order of the vertices, for the next layout."""
        start = self.positions.start
        return {name: offset + start[item] for item, name in enumerate(self.component.names)}

    def boxes(self, x: int, y: int) -> dict[str, Box]:
        """Return the cards, moved by `x` and `y`."""
        boxes = {}
        for number, layer in enumerate(self.component.mesh.layers):
            for item in layer:
                if item < self.component.mesh.vertex_count:
                    boxes[self.component.names[item]] = self._box(item, number, x, y)
        return boxes

    def _box(self, item: int, layer: int, x: int, y: int) -> Box:
        main = self.start[layer]
        cross = self.positions.start[item]
        size = self.positions.size[item]
        if self.is_horizontal:
            return Box(x=x + main, y=y + cross, width=self.depth[layer], height=size)
        return Box(x=x + 2 * cross, y=y + main, width=2 * size - 1, height=self.cards[item][1])

    def wires(self, x: int, y: int) -> dict[str, Wire]:
        """Return the lines, moved by `x` and `y`."""
        layer_of = {item: n for n, layer in enumerate(self.component.mesh.layers) for item in layer}
        return {
            edge.name: self._wire(index, layer_of, x, y)
            for index, edge in enumerate(self.component.edges)
        }

    def _wire(self, index: int, layer_of: dict[int, int], x: int, y: int) -> Wire:
        mesh = self.component.mesh
        positions = self.positions
        chain = mesh.chains[index]
        layer = layer_of[mesh.upper[chain[0]]]

        deep = self.depth[layer] if self.is_horizontal else self.cards[mesh.upper[chain[0]]][1]
        cross = positions.above(mesh, chain[0])
        way = [(self.start[layer] + deep, cross)]

        for segment in chain:
            way += self._corners(segment, layer, cross)
            cross = positions.below(mesh, segment)
            layer = layer + 1
        end = self.start[layer] - 1
        way.append((end, cross))

        points = [
            Point(x + a, y + b) if self.is_horizontal else Point(x + 2 * b, y + a) for a, b in way
        ]

        last = points[-1]
        back = index in self.component.back
        label = Point(last.x - 1 - self.metrics.label - self.metrics.stretch // 2, last.y)
        return Wire(
            points=tuple(reversed(points) if back else points),
            label=label if self.is_horizontal else Point(last.x + 2, last.y),
            back=back,
        )

    def _corners(self, segment: int, layer: int, cross: int) -> list[tuple[int, int]]:
        base = self.start[layer] + self.depth[layer] + self.head[layer]
        corners = []
        for track, position in self.moves[segment]:
            main = base + (2 * track if self.is_horizontal else track)
            corners += [(main, cross), (main, position)]
            cross = position
        return corners
