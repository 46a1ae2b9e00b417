"""Wraps a long horizontal layout into bands, as a text is wrapped into lines.

A band has whole layers. A line that leads to a later band returns to the left in the gutter between
two bands, so all cards are still read from left to right. Of several such lines, the uppermost
turns last and returns lowest, which keeps them from crossing.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from msgspec import structs

from flowctl.features.graph.drawing.layout import (
    Box,
    Layout,
    LayoutMetrics,
    OrderedComponent,
    Orient,
    Point,
    Wire,
    lay_out,
)

_BETWEEN_PARTS = 2
"""Columns between parts that are not connected."""


@dataclass(frozen=True)
class _Band:
    """Some layers, in the cells of the layout that is not wrapped."""

    start: int
    end: int
    """The column in which the lowest line that leaves it turns down."""
    rows: list[int]
    """Those with a card or a horizontal line; the others are left out."""
    entering: list[int]
    """The rows of the lines from the band before."""
    leaving: list[int]

    @property
    def indent(self) -> int:
        return 2 * len(self.entering)

    @property
    def width(self) -> int:
        return self.indent + self.end - self.start + max(0, 2 * len(self.leaving) - 1)

    @property
    def height(self) -> int:
        """Its rows with the gutter below it."""
        return len(self.rows) + len(self.leaving)


@dataclass(frozen=True)
class _Placed:
    """A band with the cell of its upper left corner."""

    band: _Band
    x: int
    y: int

    def at(self, x: int, y: int) -> Point:
        """Return the new place of a cell."""
        band = self.band
        return Point(self.x + band.indent + x - band.start, self.y + band.rows.index(y))


def lay_out_in_bands(parts: Sequence[OrderedComponent], metrics: LayoutMetrics) -> Layout:
    """Return a horizontal layout of at most `metrics.width` columns, unless a layer is wider.

    The largest part comes first, and others use the room beside its last band.
    """
    boxes: dict[str, Box] = {}
    wires: dict[str, Wire] = {}
    order: dict[str, float] = {}
    x = y = width = height = crossings = 0

    for part in sorted(parts, key=lambda part: -len(part.names)):
        long = lay_out([part], metrics)
        bands = _lowest_bands(long, metrics.width)

        if x and (len(bands) > 1 or x + bands[0].width > metrics.width):
            x = 0
            y = height

        placed = []
        for band in bands:
            placed.append(_Placed(band, x, y))
            y += band.height

        boxes |= {name: _moved_box(box, placed) for name, box in long.boxes.items()}
        wires |= {name: _moved_wire(wire, placed) for name, wire in long.wires.items()}
        order |= long.order
        crossings += long.crossings

        width = max(width, *(x + band.width for band in bands))
        height = max(height, y)
        x += bands[-1].width + _BETWEEN_PARTS
        y = placed[-1].y

    return Layout(
        orient=Orient.LR,
        width=width,
        height=height,
        boxes=boxes,
        wires=wires,
        label=metrics.label,
        order=order,
        crossings=crossings,
    )


def _lowest_bands(long: Layout, width: int) -> list[_Band]:
    """Return the bands that need the fewest rows; of equal ones, those that begin fullest."""
    starts = sorted({box.x for box in long.boxes.values()})
    from_layer: dict[int, list[_Band]] = {len(starts): []}
    for first in reversed(range(len(starts))):
        options: list[list[_Band]] = []
        for following in range(first + 1, len(starts) + 1):
            next_start = starts[following] if following < len(starts) else None
            if options and starts[following - 1] - starts[first] > width:
                break
            options.append([_band(long, starts[first], next_start), *from_layer[following]])
        fitting = [bands for bands in options if bands[0].width <= width] or options[:1]
        from_layer[first] = min(reversed(fitting), key=lambda bands: _cost(bands, width))
    return from_layer[0]


def _cost(bands: Sequence[_Band], width: int) -> tuple[int, int]:
    return max(width, *(band.width for band in bands)), sum(band.height for band in bands)


def _band(long: Layout, start: int, next_start: int | None) -> _Band:
    """Return the band from the layer in one column to that in another, or to the end."""
    end = long.width if next_start is None else _end_before(long, next_start)
    lines = [run for wire in long.wires.values() for run in _horizontal_runs(wire)]
    rows = {y for left, right, y in lines if left < end and right >= start - 1}
    for box in long.boxes.values():
        if start <= box.x < end:
            rows.update(range(box.y, box.y + box.height))
    entering = sorted(y for left, right, y in lines if left < start - 1 <= right)
    leaving = sorted(y for left, right, y in lines if left < end <= right)
    return _Band(start, end, sorted(rows), entering, leaving)


def _end_before(long: Layout, next_start: int) -> int:
    """Return the column at which a band ends; it needs the corners there only if lines cross."""
    after_cards = 1 + max(box.x + box.width for box in long.boxes.values() if box.x < next_start)
    rows = ((_row_at(w, after_cards), _row_at(w, next_start - 1)) for w in long.wires.values())
    arriving = [after for _, after in sorted(pair for pair in rows if min(pair) >= 0)]
    if arriving == sorted(arriving):
        return after_cards
    return next_start - (long.label + 3 if long.label else 2)  # before the labels and arrows


def _row_at(wire: Wire, x: int) -> int:
    """Return the row in which a line reaches a column from the left; -1 if it does not."""
    return next((y for left, right, y in _horizontal_runs(wire) if left < x <= right), -1)


def _horizontal_runs(wire: Wire) -> Iterator[tuple[int, int, int]]:
    """Yield the first and the last column, and the row, of each horizontal part of a line."""
    for one, two in pairwise(wire.points):
        if one.y == two.y:
            yield min(one.x, two.x), max(one.x, two.x), one.y


def _band_at(x: int, placed: Sequence[_Placed]) -> int:
    return next(number for number, here in enumerate(placed) if x < here.band.end)


def _moved_box(box: Box, placed: Sequence[_Placed]) -> Box:
    corner = placed[_band_at(box.x, placed)].at(box.x, box.y)
    return structs.replace(box, x=corner.x, y=corner.y)


def _moved_wire(wire: Wire, placed: Sequence[_Placed]) -> Wire:
    """Return a line with its turns; one that ends at the start of a band has its label above it."""
    forward = wire.points[::-1] if wire.back else wire.points
    number = _band_at(forward[0].x, placed)
    points: list[Point] = []
    for point in forward:
        while point.x >= placed[number].band.end:
            points += _turns(wire, placed[number], placed[number + 1])
            number += 1
        if point.x >= placed[number].band.start - 1:
            points.append(placed[number].at(point.x, point.y))
    last = placed[number]
    label = last.at(wire.label.x, wire.label.y)
    if forward[-1].x < last.band.start:
        label = Point(last.x + last.band.indent + 1, points[-3].y)
    return Wire(points=tuple(points[::-1] if wire.back else points), label=label, back=wire.back)


def _turns(wire: Wire, upper: _Placed, lower: _Placed) -> list[Point]:
    """Return the four corners by which a line gets from one band into the next."""
    row = _row_at(wire, upper.band.end)
    lines_below = sum(other > row for other in upper.band.leaving)
    leaves = upper.at(upper.band.end + 2 * lines_below, row)
    gutter = upper.y + len(upper.band.rows) + lines_below
    enters = Point(lower.x + 2 * lines_below, lower.at(0, _row_at(wire, lower.band.start - 1)).y)
    return [leaves, Point(leaves.x, gutter), Point(enters.x, gutter), enters]
