"""Chooses the drawing of a network that fits the screen: its detail, direction and size. Pure.

The layout changes only with the network, the size of the screen or the options, not with the numbers. It starts
from the order of the previous layout, so that objects keep their places.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from msgspec import structs

from flowctl.graph.build import Graph, VertexKind
from flowctl.graph.labels import Level
from flowctl.graph.layout import Orient
from flowctl.graph.picture import Drawing, Options, draw
from flowctl.model.networks.flow import Topology
from flowctl.services.monitoring.flow_graphs import GraphSelection, graph

_NOTE = 24
"""Columns for notes on a card."""
FEW = 60
"""Maximum number of vertices for which all options are tried."""


class Zoom(IntEnum):
    """The zoom level."""

    MAP = 0
    BOXES = 1
    CARDS = 2
    SOCKETS = 3


_LINE: dict[Zoom | None, bool] = {Zoom.BOXES: True, Zoom.CARDS: False}
"""Whether cards have one line; None for what fits."""


@dataclass(frozen=True)
class GraphRequest:
    """The options of a drawing, and the available space."""

    width: int
    height: int
    zoom: Zoom | None = None
    """None for cards if they fit, else boxes."""
    orient: Orient | None = None
    focus: str = ""
    hops: int = 1
    ascii: bool = False
    level: Level | None = None
    noted: bool = False
    """Whether cards are large enough for two longer notes, if the picture still fits."""


@dataclass(frozen=True)
class RenderedGraph:
    """A drawing with its options."""

    wish: GraphRequest
    zoom: Zoom
    drawing: Drawing
    seeds: Mapping[VertexKind, Mapping[str, float]] = field(default_factory=dict)
    """The order of objects in the latest complete drawing, by kind of vertex."""

    @property
    def graph(self) -> Graph:
        """The graph that is drawn."""
        return self.drawing.graph

    @property
    def fits(self) -> bool:
        """Return whether the whole drawing is on the screen."""
        return _fits(self.drawing, self.wish)


def sketch(
    topology: Topology, wish: GraphRequest, before: RenderedGraph | None = None
) -> RenderedGraph:
    """Return the drawing for these options; the previous one if nothing has changed.

    Raises:
        NotFound: the object to focus on does not exist.
    """
    grain = VertexKind.SOCKET if wish.zoom is Zoom.SOCKETS else VertexKind.PROCESSOR
    shape = graph(topology, GraphSelection(grain, focus=wish.focus, hops=wish.hops))
    roomy = _with_room(shape) if wish.noted else shape
    if before is not None and before.wish == wish and before.graph in (shape, roomy):
        return before
    # A drawing for a screen without a size was never shown.
    seeds = before.seeds if before is not None and before.wish.width else {}
    drawing = _drawn(roomy, wish, seeds.get(grain))
    if roomy is not shape and not (_fits(drawing, wish) and _has_cards(drawing)):
        drawing = _drawn(shape, wish, seeds.get(grain))
    if not wish.focus:
        seeds = {**seeds, grain: drawing.layout.order}
    is_near = _has_cards(drawing)
    near = wish.zoom if wish.zoom is not None else Zoom.CARDS if is_near else Zoom.BOXES
    return RenderedGraph(wish, near, drawing, seeds)


def _with_room(shape: Graph) -> Graph:
    """Return a graph whose cards have another row, and room for a short text."""
    blank = " " * _NOTE
    return structs.replace(
        shape,
        vertices=tuple(
            structs.replace(vertex, rows=(blank, *vertex.rows)) for vertex in shape.vertices
        ),
    )


def _has_cards(drawing: Drawing) -> bool:
    """Return whether cards have more than one line."""
    return any(len(slots) > 1 for slots in drawing.picture.cards.values())


def _drawn(shape: Graph, wish: GraphRequest, seed: Mapping[str, float] | None) -> Drawing:
    """Return a drawing that fits, else the one that needs the least scrolling."""
    few = len(shape.vertices) <= FEW
    for options in _fitting(wish) if few else ():
        drawing = draw(shape, options, seed)
        mute = wish.zoom is Zoom.CARDS and drawing.level is Level.NONE
        if _fits(drawing, wish) and not mute:
            return drawing
        # The order is computed once; all other attempts keep it.
        seed = seed or drawing.layout.order
    large = [draw(shape, options, seed) for options in _large(wish, few=few)]
    # A screen that scrolls only up and down cuts no names.
    return min(large, key=lambda found: (_screens(found, wish), found.layout.width > wish.width))


def _fitting(wish: GraphRequest) -> Iterator[Options]:
    """Yield the options to try, the most informative first: queue lengths matter more than the direction."""
    whole = Options(
        width=wish.width, height=wish.height, orient=wish.orient, ascii=wish.ascii, live=True,
        level=wish.level, line=_LINE.get(wish.zoom),
    )  # fmt: skip
    if wish.level is None:
        if wish.orient is not Orient.TB:
            yield structs.replace(whole, orient=Orient.LR, level=Level.FULL)
        yield structs.replace(whole, level=Level.SHORT)
    yield whole


def _large(wish: GraphRequest, *, few: bool) -> Iterator[Options]:
    """Yield drawings that may be larger than the screen, which then scrolls."""
    chosen = _LINE.get(wish.zoom)
    for line in (False, True) if chosen is None and few else [bool(chosen)]:
        for orient in [wish.orient] if wish.orient else list(Orient) if few else [Orient.LR]:
            short = Level.SHORT if line or orient is Orient.LR else Level.RATE
            level = wish.level or (Level.NONE if wish.zoom is Zoom.BOXES else short)
            yield Options(orient=orient, ascii=wish.ascii, live=True, line=line, level=level)


def _fits(drawing: Drawing, wish: GraphRequest) -> bool:
    return drawing.layout.width <= wish.width and drawing.layout.height <= wish.height


def _screens(drawing: Drawing, wish: GraphRequest) -> int:
    layout = drawing.layout
    return -(-layout.width // max(1, wish.width)) * -(-layout.height // max(1, wish.height))
