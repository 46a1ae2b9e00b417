"""Navigation in a picture: which card or line is next to another, and which one is on a cell.

In the direction of reading, the cursor moves from a card to a line and to the card at its other
end; across it, to the next line of the same card, or to the next card.
"""

from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import pairwise
from typing import NamedTuple

from flowctl.features.graph.drawing.layout import Box, Layout, Orient, Point, Wire
from flowctl.features.graph.drawing.renderer import Picture
from flowctl.features.monitoring.rules.build import Edge, Graph


class Side(IntEnum):
    """A direction on the screen."""

    RIGHT = 0
    DOWN = 1
    LEFT = 2
    UP = 3

    @property
    def other(self) -> Side:
        """The opposite direction."""
        return Side((self + 2) % 4)


class Item(NamedTuple):
    """A card or a line of a picture."""

    name: str
    is_edge: bool = False


def step(graph: Graph, layout: Layout, item: Item, side: Side, via: str = "") -> Item | None:
    """Return the item next to another on one side, or None; `via` is the card visited before."""
    along = (side in (Side.RIGHT, Side.LEFT)) == (layout.orient is Orient.LR)
    if not item.is_edge:
        line = (
            _middle_line(_edges_at_side(graph, layout, item.name, side), layout, item)
            if along
            else None
        )
        return line or _beside(layout, layout.boxes[item.name], side, item.name)
    edge = next(edge for edge in graph.edges if edge.name == item.name)
    if along:
        return Item(edge.target if course(layout, edge) is side else edge.source)
    ends = sorted((edge.source, edge.target), key=lambda name: name != via)
    return next(filter(None, [_sibling(graph, layout, edge, end, side) for end in ends]), None)


def course(layout: Layout, edge: Edge) -> Side:
    """Return the direction of a line where it leaves its card."""
    side = Side.RIGHT if layout.orient is Orient.LR else Side.DOWN
    return side.other if layout.wires[edge.name].back else side


def _edges_at_side(graph: Graph, layout: Layout, name: str, side: Side) -> list[Edge]:
    """Return the lines at one side of a card, in order."""
    edges = [
        edge
        for edge in graph.edges
        if (edge.source == name and course(layout, edge) is side)
        or (edge.target == name and course(layout, edge).other is side)
    ]
    return sorted(edges, key=lambda edge: _touch(layout, edge, name))


def _touch(layout: Layout, edge: Edge, name: str) -> int:
    """Return the position, across the direction of reading, at which a line touches a card."""
    points = layout.wires[edge.name].points
    end = points[0] if edge.source == name else points[-1]
    return end.y if layout.orient is Orient.LR else end.x


def _middle_line(edges: list[Edge], layout: Layout, item: Item) -> Item | None:
    """Return the line that leaves nearest to the middle of a card."""
    box = layout.boxes[item.name]
    is_horizontal = layout.orient is Orient.LR
    middle = box.y + box.height / 2 if is_horizontal else box.x + box.width / 2
    nearest = min(
        edges, key=lambda edge: abs(_touch(layout, edge, item.name) + 0.5 - middle), default=None
    )
    return Item(nearest.name, True) if nearest else None


def _sibling(graph: Graph, layout: Layout, edge: Edge, end: str, side: Side) -> Item | None:
    """Return the line next to `edge` on one side, among those that touch the card `end`."""
    course_there = course(layout, edge)
    direction = course_there if edge.source == end else course_there.other
    row = [other.name for other in _edges_at_side(graph, layout, end, direction)]
    at = row.index(edge.name) + (1 if side in (Side.DOWN, Side.RIGHT) else -1)
    return Item(row[at], True) if 0 <= at < len(row) else None


def _beside(layout: Layout, here: Box, side: Side, name: str) -> Item | None:
    """Return the nearest card on one side of a position."""
    candidates: list[tuple[float, str]] = []
    for other, box in layout.boxes.items():
        ahead, aside = _distance(here, box, side)
        if other != name and ahead > 0:
            candidates.append((ahead + 3 * aside, other))
    return Item(min(candidates)[1]) if candidates else None


def _distance(here: Box, box: Box, side: Side) -> tuple[float, float]:
    """Return the distance of a card ahead and aside, in cells scaled to their aspect ratio."""
    dx = box.x + box.width / 2 - here.x - here.width / 2
    dy = 2 * (box.y + box.height / 2 - here.y - here.height / 2)
    apart_x = max(0, box.x - here.x - here.width + 1, here.x - box.x - box.width + 1)
    apart_y = 2 * max(0, box.y - here.y - here.height + 1, here.y - box.y - box.height + 1)
    if side in (Side.RIGHT, Side.LEFT):
        return (dx if side is Side.RIGHT else -dx) if apart_x else 0.0, apart_y
    return (dy if side is Side.DOWN else -dy) if apart_y else 0.0, apart_x


def place(picture: Picture, item: Item) -> Box:
    """Return the cells of an item to keep visible: its card, its label, or its arrow."""
    if not item.is_edge:
        return picture.layout.boxes[item.name]
    slot = picture.labels.get(item.name)
    if slot is not None:
        return Box(x=slot.x, y=slot.y, width=slot.width, height=1)
    head = picture.layout.wires[item.name].points[-1]
    return Box(x=head.x, y=head.y, width=1, height=1)


def runs(wire: Wire) -> Iterator[tuple[Point, Point]]:
    """Yield the straight segments of a line, each from its upper left end."""
    points = wire.points
    if len(points) == 1 or (len(points) == 2 and points[0] == points[1]):
        yield points[0], points[0]
        return
    for one, two in pairwise(points):
        yield (one, two) if (one.x, one.y) <= (two.x, two.y) else (two, one)


def at(graph: Graph, picture: Picture, x: int, y: int) -> Item | None:
    """Return the card on a cell, or the line on it or next to it."""
    layout = picture.layout
    for name, box in layout.boxes.items():
        if box.x <= x < box.x + box.width and box.y <= y < box.y + box.height:
            return Item(name)
    for name, slot in picture.labels.items():
        if slot.y == y and slot.x <= x < slot.x + slot.width:
            return Item(name, True)
    nearby_cells = ((x, y), (x - 1, y), (x + 1, y), (x, y - 1), (x, y + 1))
    for here in nearby_cells:
        for edge in graph.edges:
            if any(_is_on_segment(here, one, two) for one, two in runs(layout.wires[edge.name])):
                return Item(edge.name, True)
    return None


def _is_on_segment(cell: tuple[int, int], one: Point, two: Point) -> bool:
    return one.x <= cell[0] <= two.x and one.y <= cell[1] <= two.y


def in_order(graph: Graph, layout: Layout) -> list[Item]:
    """Return all items in reading order, each card followed by its outgoing lines."""
    is_horizontal = layout.orient is Orient.LR

    def key(name: str) -> tuple[int, int]:
        box = layout.boxes[name]
        return (box.x, box.y) if is_horizontal else (box.y, box.x)

    items: list[Item] = []
    leaving: dict[str, list[str]] = {}
    for edge in graph.edges:
        leaving.setdefault(edge.source, []).append(edge.name)
    for name in sorted(layout.boxes, key=key):
        items += [Item(name), *(Item(edge, True) for edge in leaving.get(name, ()))]
    return items


def neighbours(graph: Graph, item: Item) -> list[Item]:
    """Return the cards at both ends of a line, or those connected to a card, preceding first."""
    if item.is_edge:
        ends = [(edge.source, edge.target) for edge in graph.edges if edge.name == item.name]
        return [Item(name) for pair in ends for name in pair]
    before = [edge.source for edge in graph.edges if edge.target == item.name]
    after = [edge.target for edge in graph.edges if edge.source == item.name]
    return [Item(name) for name in (*before, *after)]


def cycle(items: Iterable[Item], candidates: Iterable[Item], here: Item, by: int) -> Item | None:
    """Return the next (or, with -1, previous) wanted item, wrapping around."""
    order = list(items)
    among = set(candidates)
    turn = order.index(here) if here in order else -1
    ring = [*order[turn + 1 :], *order[: turn + 1]]
    if by < 0:
        ring = [*reversed(ring[:-1]), ring[-1]] if ring else []
    return next((item for item in ring if item in among), None)
