"""Draws a graph as text, and refreshes its numbers.

`draw` lays a graph out, paints its lines and boxes, and reserves a `Slot` for each text. `texts`
fills the slots from an `Overlay`, the measurements of one moment, so new numbers need no new
layout. Measurements appear only with `has_numbers`.
"""

from collections.abc import Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct, structs

from flowctl.features.graph.drawing.cards import Role, Row, card_rows, headline
from flowctl.features.graph.drawing.fitting import PictureOptions as PictureOptions
from flowctl.features.graph.drawing.fitting import best_layout
from flowctl.features.graph.drawing.glyphs import ASCII, UNICODE
from flowctl.features.graph.drawing.labels import Level, cut, first_fit, plain, plug_texts
from flowctl.features.graph.drawing.layout import Box, Layout, ordered_components
from flowctl.features.graph.drawing.renderer import Picture, TextSlot, paint, write
from flowctl.features.monitoring.rules.build import Edge, Graph, Vertex
from flowctl.features.monitoring.rules.live import Overlay, ProcessorLive

_MOST_ROWS = 7
"""Lines of measurements on a card that is tall because of its plugs."""


class Drawing(Struct, frozen=True, kw_only=True):
    """A picture with the data for its texts."""

    graph: Graph
    options: PictureOptions
    level: Level
    is_one_line: bool
    """Whether cards are reduced to their name and state."""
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
    """The number of its slot: 0 for the name of a card, and for the label on a line."""
    pieces: Row = ()
    """The text by meaning, if it consists of measurements of a card."""


def draw(
    graph: Graph, options: PictureOptions | None = None, seed: Mapping[str, float] | None = None
) -> Drawing:
    """Return the best drawing of a graph; `seed` is the order of an earlier layout of it."""
    options = options or PictureOptions()
    choice, layout = best_layout(graph, ordered_components(graph, seed), options)
    picture = paint(
        graph, layout, ASCII if options.ascii else UNICODE, has_numbers=options.has_numbers
    )
    return Drawing(
        graph=graph,
        options=options,
        level=choice.level,
        is_one_line=choice.is_one_line,
        picture=picture,
    )


def text(drawing: Drawing, overlay: Overlay | None = None) -> list[str]:
    """Return a drawing as lines, with present measurements."""
    pieces = [(written.slot, written.text) for written in texts(drawing, overlay)]
    return [row.rstrip() for row in write(drawing.picture, pieces)]


def texts(
    drawing: Drawing, overlay: Overlay | None, window: Box | None = None
) -> Iterator[Written]:
    """Yield the text of every slot of a drawing, or of those in a part of it, with its kind."""
    picture = drawing.picture
    shown = (overlay or Overlay()) if drawing.options.has_numbers else None

    all_texts: list[Written] = []
    for edge in drawing.graph.edges:
        if label := picture.labels.get(edge.name):
            slots = (label, *picture.captions.get(edge.name, ()))
            if any(_is_in(window, slot) for slot in slots):
                all_texts += _edge_texts(edge, slots, shown, drawing.level)

    for vertex in drawing.graph.vertices:
        slots = picture.cards[vertex.name]
        if any(_is_in(window, slot) for slot in slots):
            all_texts += _card_texts(
                vertex, slots, _numbers(drawing, shown, vertex), is_one_line=drawing.is_one_line
            )

    for written in all_texts:
        yield written._replace(text=plain(written.text)) if drawing.options.ascii else written


def _edge_texts(
    edge: Edge, slots: tuple[TextSlot, ...], overlay: Overlay | None, level: Level
) -> Iterator[Written]:
    widths = [slot.width for slot in slots]
    if overlay is None:
        lines = [cut(edge.title, widths[0])]
    else:
        lines = plug_texts(overlay.plugs.get(edge.name), level, widths)
        if edge.sends and not any(lines):
            lines[0] = first_fit(widths[0], edge.title, "sends" if edge.is_faint else "")
    for number, (slot, line) in enumerate(zip(slots, lines, strict=True)):
        yield Written(slot, line, TextKind.LABEL, edge.name, number)


def _numbers(drawing: Drawing, overlay: Overlay | None, vertex: Vertex) -> ProcessorLive | None:
    """Return the numbers of a card, without the waiting messages that its plugs' labels show."""
    numbers = overlay.of(vertex.name) if overlay else None
    if overlay is None or numbers is None or not numbers.waiting:
        return numbers

    waiting = numbers.waiting
    picture = drawing.picture
    for edge in drawing.graph.edges:
        if (
            edge.target == vertex.name
            and edge.name in picture.labels
            and edge.name in overlay.plugs
        ):
            slots = (picture.labels[edge.name], *picture.captions.get(edge.name, ()))
            if any(
                "wait" in label.text for label in _edge_texts(edge, slots, overlay, drawing.level)
            ):
                waiting -= overlay.plugs[edge.name].waiting - overlay.plugs[edge.name].held

    return structs.replace(numbers, waiting=max(0, waiting))


def _card_texts(
    vertex: Vertex, slots: tuple[TextSlot, ...], numbers: ProcessorLive | None, *, is_one_line: bool
) -> Iterator[Written]:
    title, *inside = slots
    yield Written(title, vertex.title, TextKind.TITLE, vertex.name)

    fixed: list[Row] = [] if is_one_line else [((row, Role.DIM),) for row in vertex.rows]
    height = len(inside) - len(fixed)
    rows: list[Row] = [()] * height
    if numbers and height == 1:
        rows = [
            headline(numbers, vertex.trigger if is_one_line else "").row(
                inside[0].width - (not is_one_line)
            )
        ]
    elif numbers:
        rows[:_MOST_ROWS] = card_rows(numbers, inside[0].width - 1, min(height, _MOST_ROWS))

    for number, (slot, row) in enumerate(zip(inside, [*rows, *fixed], strict=True), 1):
        row_text = "".join([piece for piece, _ in row])
        yield Written(slot, row_text, TextKind.ROW, vertex.name, number, row)


def _is_in(window: Box | None, slot: TextSlot) -> bool:
    """Return whether a part of a slot is in a window; everything is if there is none."""
    if window is None:
        return True
    is_beside = slot.x >= window.x + window.width or slot.x + slot.width <= window.x
    return window.y <= slot.y < window.y + window.height and not is_beside
