"""Wraps a picture that is too wide into several rows, with a letter where a line continues.

A cut crosses only horizontal lines, and no card, corner, label or arrow. Both ends of a cut line
have the same letter, so joining the rows at equal letters results in the original picture.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain

from msgspec import Struct
from msgspec.structs import replace

from flowctl.features.graph.drawing.cursor import runs
from flowctl.features.graph.drawing.labels import Level
from flowctl.features.graph.drawing.layout import Layout, Orient, components
from flowctl.features.graph.drawing.picture import Drawing, PictureOptions, draw, text
from flowctl.features.graph.drawing.renderer import Picture
from flowctl.features.monitoring.rules.build import Edge, Graph
from flowctl.features.monitoring.rules.live import Overlay

ROOM = 3
"""Width of the letters at the end of a row."""
_VERTICAL = frozenset(' │┆╎|:"')
_LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"


class Cut(Struct, frozen=True):
    """A cut before a column, through the lines on these rows."""

    x: int
    rows: tuple[int, ...]


class GraphSheet(Struct, frozen=True):
    """A drawing of a part of a graph, with its cuts."""

    drawing: Drawing
    cuts: tuple[Cut, ...] = ()


def sheets(
    graph: Graph, options: PictureOptions, seed: Mapping[str, float] | None = None
) -> tuple[GraphSheet, ...]:
    """Divide a graph into drawings that fit the width; a single one if the whole graph fits."""
    unwrapped = draw(graph, options, seed)
    if not options.width or unwrapped.layout.width <= options.width or options.orient is Orient.TB:
        return (GraphSheet(unwrapped),)
    narrow: list[Graph] = []
    wrapped: list[GraphSheet] = []
    for names, edges in components(graph):
        part = _subgraph(graph, set(names), edges)
        sheet = _sheet_of(part, options, seed)
        if sheet.cuts:
            wrapped.append(sheet)
        else:
            narrow.append(part)
    rest = _united(graph, narrow)
    return (*wrapped, GraphSheet(draw(rest, options, seed))) if rest.vertices else tuple(wrapped)


def _subgraph(graph: Graph, names: set[str], edges: Sequence[Edge]) -> Graph:
    vertices = tuple(vertex for vertex in graph.vertices if vertex.name in names)
    return Graph(name=graph.name, vertices=vertices, edges=tuple(edges))


def _united(graph: Graph, subgraphs: Sequence[Graph]) -> Graph:
    vertices = tuple(vertex for part in subgraphs for vertex in part.vertices)
    edges = tuple(edge for part in subgraphs for edge in part.edges)
    return Graph(name=graph.name, vertices=vertices, edges=edges)


def _sheet_of(
    graph: Graph, options: PictureOptions, seed: Mapping[str, float] | None
) -> GraphSheet:
    drawing = draw(graph, options, seed)
    if drawing.layout.width <= options.width:
        return GraphSheet(drawing)
    levels = [options.level] if options.level else [Level.SHORT, Level.NONE]
    for level in levels:
        free = replace(options, width=0, height=0, orient=Orient.LR, level=level, columns=21)
        wide = draw(graph, free, seed)
        cut_list = cuts(wide.picture, options.width)
        if cut_list:
            return GraphSheet(wide, tuple(cut_list))
    return GraphSheet(drawing)


def lines(several: Sequence[GraphSheet], overlay: Overlay | None = None) -> list[str]:
    """Return sheets as lines, one below the other."""
    all_rows: list[str] = []
    for sheet in several:
        rows = text(sheet.drawing, overlay)
        all_rows += ["", *(squeeze(fold(rows, sheet.cuts)) if sheet.cuts else rows)]
    return all_rows[1:]


def squeeze(rows: Sequence[str]) -> list[str]:
    """Return rows without those that only extend vertical lines."""
    return [
        row
        for number, row in enumerate(rows)
        if not number or row != rows[number - 1] or set(row) - _VERTICAL
    ]


def cuts(picture: Picture, width: int) -> list[Cut] | None:
    """Return the cuts that limit a picture to a number of columns, or None if it cannot be cut."""
    layout = picture.layout
    free = _cuttable_columns(picture)
    chosen: list[Cut] = []
    start = 0
    while layout.width - start + (ROOM if chosen else 0) > width:
        room = width - ROOM - (ROOM if chosen else 0)
        ends = [x for x in range(start + 1, start + room + 1) if x < layout.width and free[x]]
        if not ends:
            return None
        chosen.append(Cut(ends[-1], _crossing_rows(layout, ends[-1])))
        start = ends[-1]
    return chosen


def _cuttable_columns(picture: Picture) -> list[bool]:
    """Return for each column whether it and the one before it contain only horizontal lines."""
    layout = picture.layout
    free = [True] * (layout.width + 1)

    def take(first: int, last: int) -> None:
        for x in range(max(0, first), min(layout.width, last) + 1):
            free[x] = False

    for box in layout.boxes.values():
        take(box.x, box.x + box.width - 1)
    for slot in chain(picture.labels.values(), *picture.captions.values()):
        take(slot.x, slot.x + slot.width - 1)
    for wire in layout.wires.values():
        take(wire.points[-1].x, wire.points[-1].x)
        for start, end in runs(wire):
            if start.x == end.x:
                take(start.x, start.x)
    return free


def _crossing_rows(layout: Layout, x: int) -> tuple[int, ...]:
    rows = {
        start.y
        for wire in layout.wires.values()
        for start, end in runs(wire)
        if start.y == end.y and start.x <= x <= end.x
    }
    return tuple(sorted(rows))


def fold(rows: Sequence[str], cut_list: Sequence[Cut]) -> list[str]:
    """Return the pieces of a cut picture one below the other, separated by an empty row."""
    folded: list[str] = []
    for piece in pieces(rows, cut_list):
        folded += ["", *_trim(piece)]
    return folded[1:]


def pieces(rows: Sequence[str], cut_list: Sequence[Cut]) -> list[list[str]]:
    """Return the rows of each piece of a picture, with the letters of the lines that were cut."""
    width = max(map(len, rows), default=0)
    padded = [row.ljust(width) for row in rows]
    # The left and the right edge of the picture are borders without letters.
    borders = [0, *(cut.x for cut in cut_list), width]
    letters = [{}, *_letters_by_row(cut_list), {}]
    all_pieces = []
    for number in range(len(cut_list) + 1):
        first, last = borders[number : number + 2]
        entering, leaving = letters[number : number + 2]
        piece = [
            _part_of_row(row, first, last, (entering.get(y), leaving.get(y)))
            for y, row in enumerate(padded)
        ]
        all_pieces.append(piece)
    return all_pieces


def _letters_by_row(cut_list: Sequence[Cut]) -> Iterator[dict[int, str]]:
    """Yield for each cut the letters of the lines that it crosses; none is used twice."""
    used = 0
    for cut in cut_list:
        yield {y: _letter(number) for number, y in enumerate(cut.rows, used)}
        used += len(cut.rows)


def _letter(number: int) -> str:
    """Return the letter of a line; after the last letter, one with a number."""
    lap, at = divmod(number, len(_LETTERS))
    return _LETTERS[at] + (str(lap) if lap else "")


def _part_of_row(row: str, first: int, last: int, tags: tuple[str | None, str | None]) -> str:
    """Return a part of a row with the letters at the ends of its cut line."""
    entering, leaving = tags
    before = entering.ljust(ROOM, row[first]) if entering else " " * (ROOM if first else 0)
    return before + row[first:last] + (row[last] + leaving if leaving else "")


def _trim(part: list[str]) -> list[str]:
    """Return rows without the empty ones at the beginning and the end."""
    kept = [number for number, row in enumerate(part) if row.strip()]
    return [row.rstrip() for row in part[kept[0] : kept[-1] + 1]] if kept else []
