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
from flowctl.graph.picture import Drawing, PictureOptions, draw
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

    request: GraphRequest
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
        return _fits(self.drawing, self.request)


def sketch(
    topology: Topology, request: GraphRequest, before: RenderedGraph | None = None
) -> RenderedGraph:
    """Return the drawing for these options; the previous one if nothing has changed.

    Raises:
        NotFound: the object to focus on does not exist.
    """
    grain = VertexKind.SOCKET if request.zoom is Zoom.SOCKETS else VertexKind.PROCESSOR
    shape = graph(topology, GraphSelection(grain, focus=request.focus, hops=request.hops))
    spaced = _with_room(shape) if request.noted else shape
    if before is not None and before.request == request and before.graph in (shape, spaced):
        return before
    # A drawing for a screen without a size was never shown.
    seeds = before.seeds if before is not None and before.request.width else {}
    drawing = _best_drawing(spaced, request, seeds.get(grain))
    if spaced is not shape and not (_fits(drawing, request) and _has_cards(drawing)):
        drawing = _best_drawing(shape, request, seeds.get(grain))
    if not request.focus:
        seeds = {**seeds, grain: drawing.layout.order}
    is_near = _has_cards(drawing)
    near = request.zoom if request.zoom is not None else Zoom.CARDS if is_near else Zoom.BOXES
    return RenderedGraph(request, near, drawing, seeds)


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


def _best_drawing(shape: Graph, request: GraphRequest, seed: Mapping[str, float] | None) -> Drawing:
    """Return a drawing that fits, else the one that needs the least scrolling."""
    few = len(shape.vertices) <= FEW
    for options in _candidate_options(request) if few else ():
        drawing = draw(shape, options, seed)
        mute = request.zoom is Zoom.CARDS and drawing.level is Level.NONE
        if _fits(drawing, request) and not mute:
            return drawing
        # The order is computed once; all other attempts keep it.
        seed = seed or drawing.layout.order
    large = [draw(shape, options, seed) for options in _large(request, few=few)]
    # A screen that scrolls only up and down cuts no names.
    return min(
        large, key=lambda found: (_screens(found, request), found.layout.width > request.width)
    )


def _candidate_options(request: GraphRequest) -> Iterator[PictureOptions]:
    """Yield the options to try, the most informative first: queue lengths matter more than the direction."""
    whole = PictureOptions(
        width=request.width, height=request.height, orient=request.orient, ascii=request.ascii, live=True,
        level=request.level, line=_LINE.get(request.zoom),
    )  # fmt: skip
    if request.level is None:
        if request.orient is not Orient.TB:
            yield structs.replace(whole, orient=Orient.LR, level=Level.FULL)
        yield structs.replace(whole, level=Level.SHORT)
    yield whole


def _large(request: GraphRequest, *, few: bool) -> Iterator[PictureOptions]:
    """Yield drawings that may be larger than the screen, which then scrolls."""
    chosen = _LINE.get(request.zoom)
    for line in (False, True) if chosen is None and few else [bool(chosen)]:
        for orient in [request.orient] if request.orient else list(Orient) if few else [Orient.LR]:
            short = Level.SHORT if line or orient is Orient.LR else Level.RATE
            level = request.level or (Level.NONE if request.zoom is Zoom.BOXES else short)
            yield PictureOptions(
                orient=orient, ascii=request.ascii, live=True, line=line, level=level
            )


def _fits(drawing: Drawing, request: GraphRequest) -> bool:
    return drawing.layout.width <= request.width and drawing.layout.height <= request.height


def _screens(drawing: Drawing, request: GraphRequest) -> int:
    layout = drawing.layout
    return -(-layout.width // max(1, request.width)) * -(-layout.height // max(1, request.height))
