"""Draws a graph as text: chooses the best picture for the available space, and refreshes it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct

from flowctl.graph.build import Graph
from flowctl.graph.glyphs import ASCII, UNICODE
from flowctl.graph.labels import Level, card_size, card_text, edge_text, label_width, plain
from flowctl.graph.layout import Box, Layout, LayoutMetrics, OrderedPart, Orient, lay_out, skeletons
from flowctl.graph.live import Overlay
from flowctl.graph.renderer import Picture, TextSlot, paint, write


class PictureOptions(Struct, frozen=True, kw_only=True):
    """How to draw a picture."""

    width: int = 0
    """Available columns; 0 for no limit."""
    height: int = 0
    """Available rows; 0 for no limit."""
    orient: Orient | None = None
    """The direction of reading; None for the one that fits best."""
    ascii: bool = False
    live: bool = False
    """Whether to reserve space for numbers."""
    level: Level | None = None
    """Detail of edge labels; None for as much as fits."""
    line: bool | None = None
    """Whether cards have only one line; None for what fits."""


class Drawing(Struct, frozen=True, kw_only=True):
    """A picture with the data for its texts."""

    graph: Graph
    options: PictureOptions
    level: Level
    picture: Picture

    @property
    def layout(self) -> Layout:
        """All positions; its `order` is passed to the next drawing."""
        return self.picture.layout


class TextKind(StrEnum):
    """The kind of a text in a drawing."""

    TITLE = "title"
    ROW = "row"
    LABEL = "label"


class Written(NamedTuple):
    """A text with its slot."""

    slot: TextSlot
    text: str
    part: TextKind
    name: str
    """The name of its vertex or plug."""
    row: int = 0
    """The number of the line of a card, from its title on; in a tall card the lines are in the middle."""


class _Choice(Struct, frozen=True):
    orient: Orient
    level: Level
    line: bool
    """Cards of one line, placed as close as possible."""


def draw(
    graph: Graph, options: PictureOptions | None = None, seed: Mapping[str, float] | None = None
) -> Drawing:
    """Return the best drawing of a graph; `seed` is the order of an earlier layout of it."""
    options = options or PictureOptions()
    parts = skeletons(graph, seed)
    level, layout = _best(graph, parts, options)
    glyphs = ASCII if options.ascii else UNICODE
    picture = paint(graph, layout, glyphs)
    return Drawing(graph=graph, options=options, level=level, picture=picture)


def _best(
    graph: Graph, parts: Sequence[OrderedPart], options: PictureOptions
) -> tuple[Level, Layout]:
    """Return the first choice that fits; if none does, the narrowest with least detail."""
    kept: tuple[Level, Layout] | None = None
    least = options.level or Level.NONE
    for choice in _choices(options):
        metrics = _metrics(graph, options, choice)
        if choice.level is not least and _cannot_fit(parts, metrics, options):
            continue
        layout = lay_out(parts, metrics)
        if _fits(layout, options):
            return choice.level, layout
        if kept is None or layout.width < kept[1].width:
            kept = choice.level, layout
    assert kept is not None
    return kept


def _cannot_fit(
    parts: Sequence[OrderedPart], metrics: LayoutMetrics, options: PictureOptions
) -> bool:
    return bool(options.width) and _least(parts, metrics) > options.width


def _choices(options: PictureOptions) -> Iterator[_Choice]:
    """Yield the choices, most detailed first.

    In vertical pictures full labels would stretch every card: they are used only on request.
    """
    orients = [options.orient] if options.orient else [Orient.LR, Orient.TB]
    # Names cannot be shortened.
    every = [level for level in Level if options.live or level is not Level.RATE]
    levels = [options.level] if options.level else every
    for level in [levels[:-1], levels[-1:]]:
        for orient in orients:
            is_detailed = orient is Orient.TB and len(level) > 1
            if not options.line:
                yield from (_Choice(orient, detail, line=False) for detail in level[is_detailed:])
            elif orient is Orient.LR:
                yield from (_Choice(orient, detail, line=True) for detail in level)
        if Orient.TB in orients and _may_be_lines(options):
            yield from (_Choice(Orient.TB, detail, line=True) for detail in level[len(level) > 1 :])


def _may_be_lines(options: PictureOptions) -> bool:
    return bool(options.height or options.width) if options.line is None else options.line


def _metrics(graph: Graph, options: PictureOptions, choice: _Choice) -> LayoutMetrics:
    live = options.live
    return LayoutMetrics(
        orient=choice.orient,
        cards={
            v.name: card_size(v, choice.level, live=live, line=choice.line) for v in graph.vertices
        },
        label=label_width(graph, choice.level, live=live),
        dense=choice.line,
        width=options.width,
    )


def _fits(layout: Layout, options: PictureOptions) -> bool:
    wide = options.width and layout.width > options.width
    return not wide and not (options.height and layout.height > options.height)


def _least(parts: Sequence[OrderedPart], metrics: LayoutMetrics) -> int:
    """Return a lower bound of the width, which is cheaper than a layout."""
    return max([_least_of(part, metrics) for part in parts], default=0)


def _least_of(part: OrderedPart, metrics: LayoutMetrics) -> int:
    wide = [metrics.cards[name][0] for name in part.names]
    real = part.mesh.real
    rows = [[wide[item] if item < real else 1 for item in row] for row in part.mesh.layers]
    if metrics.orient is Orient.LR:
        return sum(max(row) for row in rows) + (len(rows) - 1) * 3
    return max(sum(row) + len(row) - 1 for row in rows)


def text(drawing: Drawing, overlay: Overlay | None = None) -> list[str]:
    """Return a drawing as lines, with present measurements."""
    pieces = [(written.slot, written.text) for written in texts(drawing, overlay)]
    return [row.rstrip() for row in write(drawing.picture, pieces)]


def texts(
    drawing: Drawing, overlay: Overlay | None, window: Box | None = None
) -> Iterator[Written]:
    """Yield the text of every slot of a drawing, or of those in a part of it, with its kind."""
    picture, level = drawing.picture, drawing.level
    shown = (overlay or Overlay()) if drawing.options.live else None
    adapt = plain if drawing.options.ascii else str
    for edge in drawing.graph.edges:
        slot = picture.labels.get(edge.name)
        if slot is not None and _is_in(window, slot):
            words = adapt(edge_text(edge, shown, level, slot.width))
            yield Written(slot, words, TextKind.LABEL, edge.name)
    for vertex in drawing.graph.vertices:
        slots = picture.cards[vertex.name]
        if not any(_is_in(window, slot) for slot in slots):
            continue
        lines = card_text(vertex, shown, level)
        if len(slots) == 1:
            lines = [_short(vertex.name, vertex.processor, shown)]
        above = (len(slots) - len(lines)) // 2
        for number, line in enumerate(lines):
            part, slot = TextKind.ROW if number else TextKind.TITLE, slots[above + number]
            if _is_in(window, slot):
                yield Written(slot, adapt(line), part, vertex.name, number)


def _is_in(window: Box | None, slot: TextSlot) -> bool:
    """Return whether a part of a slot is in a window; everything is if there is none."""
    if window is None:
        return True
    is_beside = slot.x >= window.x + window.width or slot.x + slot.width <= window.x
    return window.y <= slot.y < window.y + window.height and not is_beside


def _short(name: str, processor: str, overlay: Overlay | None) -> str:
    numbers = overlay.processors.get(processor) if overlay else None
    return f"b {name}" if numbers and numbers.limiting else name
