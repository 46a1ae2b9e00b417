"""Chooses the drawing of a network that fits the screen: its detail, direction and size. Pure.

The layout changes only with the network, the size of the screen or the options, not with the
numbers. It starts from the order of the previous layout, so that objects keep their places.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum

from msgspec import structs

from flowctl.features.graph.drawing.fitting import can_wrap
from flowctl.features.graph.drawing.labels import Level
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.drawing.picture import Drawing, PictureOptions, draw
from flowctl.features.monitoring.rules.build import Graph, VertexKind
from flowctl.features.monitoring.rules.tasks import is_application
from flowctl.features.monitoring.services.flow_graphs import GraphSelection, graph
from flowctl.model.networks.flow import Topology

MOST_ROWS = 6
"""Lines of measurements on the largest cards."""
_NOTED = 28
"""Columns of wide cards with notes."""
_STATE_OF_TASK = 12
"""Columns beside the name of a task, if the tasks do not fit on the screen."""
FEW = 60
"""Maximum number of vertices for which all options are tried."""


class Zoom(IntEnum):
    """The zoom level.

    `MAP` is a miniature in dots. `BOXES` has one line for each processor, `CARDS` a frame with its
    measurements, and `SOCKETS` a card for each socket.
    """

    MAP = 0
    BOXES = 1
    CARDS = 2
    SOCKETS = 3


_IS_ONE_LINE: dict[Zoom | None, bool] = {Zoom.BOXES: True, Zoom.CARDS: False}
"""Whether cards have one line; None for what fits."""


@dataclass(frozen=True)
class GraphRequest:
    """The options of a drawing, and the available space."""

    width: int
    height: int
    zoom: Zoom | None = None
    """None for the tasks of an application; otherwise for cards if they fit, else boxes."""
    orient: Orient | None = None
    focus: str = ""
    hops: int = 1
    ascii: bool = False
    level: Level | None = None
    noted: bool = False
    """Whether cards show notes instead of measurements.

    Then they are lower, and wide if the picture still fits.
    """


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
    as_tasks = request.zoom in (None, Zoom.SOCKETS) and is_application(topology)
    zoom = Zoom.SOCKETS if as_tasks else request.zoom
    grain = VertexKind.SOCKET if zoom is Zoom.SOCKETS else VertexKind.PROCESSOR
    selection = GraphSelection(grain, focus=request.focus, hops=request.hops, as_tasks=as_tasks)
    shape = graph(topology, selection)
    if before is not None and before.request == request and before.graph == shape:
        return before
    # A drawing for a screen without a size was never shown.
    seeds = before.seeds if before is not None and before.request.width else {}
    drawing = _best_drawing(shape, request, seeds.get(grain))
    if not request.focus:
        seeds = {**seeds, grain: drawing.layout.order}
    if zoom is None:
        zoom = Zoom.BOXES if drawing.is_one_line else Zoom.CARDS
    return RenderedGraph(request, zoom, drawing, seeds)


def rows_needed(drawn: RenderedGraph, width: int, most: int) -> int:
    """Return the rows of the best drawing of the same graph in `width` columns, at most `most`."""
    if len(drawn.graph.vertices) > FEW:
        return most
    request = replace(drawn.request, width=width, height=most)
    best = _best_drawing(drawn.graph, request, drawn.drawing.layout.order, spread=False)
    return min(most, best.layout.height)


def _best_drawing(
    shape: Graph, request: GraphRequest, seed: Mapping[str, float] | None, *, spread: bool = True
) -> Drawing:
    """Return a drawing that fits, else the one that needs the least scrolling."""
    few = len(shape.vertices) <= FEW
    full_options = PictureOptions(
        width=request.width,
        height=request.height,
        orient=request.orient,
        ascii=request.ascii,
        has_numbers=True,
        level=request.level,
        is_one_line=_IS_ONE_LINE.get(request.zoom),
        rows=3 if request.noted else MOST_ROWS,
        spread=spread,
    )

    if few:
        for options in _attempts(full_options, noted=request.noted and not shape.of_tasks):
            drawing = draw(shape, options, seed)
            if _fits(drawing, request) and (
                options is full_options or drawing.level is not Level.NONE
            ):
                return drawing

            # The order is computed once; all other attempts keep it.
            seed = seed or drawing.layout.order

    if shape.of_tasks and request.orient is not Orient.LR:
        table = PictureOptions(
            width=request.width,
            orient=Orient.TB,
            ascii=request.ascii,
            has_numbers=True,
            is_one_line=True,
            level=request.level or Level.RATE,
            columns=_STATE_OF_TASK,
        )
        drawings = [draw(shape, table, seed)]
        if can_wrap(shape) and request.orient is None and request.width:
            drawings.append(draw(shape, structs.replace(full_options, in_bands=True), seed))
        return min(drawings, key=lambda d: (d.layout.width > request.width, d.layout.height))

    large = [draw(shape, options, seed) for options in _large(request, few=few)]
    # A screen that scrolls only up and down cuts no names.
    return min(
        large,
        key=lambda candidate: (
            _screens(candidate, request),
            candidate.layout.width > request.width,
        ),
    )


def _attempts(whole: PictureOptions, *, noted: bool) -> Iterator[PictureOptions]:
    """Yield the options to try.

    Notes need labels, and wide cards if the picture has to turn for them.
    """
    if noted and not whole.is_one_line:
        yield structs.replace(whole, orient=whole.orient or Orient.LR, is_one_line=False)
        yield structs.replace(whole, columns=_NOTED, is_one_line=False)
    yield whole


def _large(request: GraphRequest, *, few: bool) -> Iterator[PictureOptions]:
    """Yield drawings that may be larger than the screen, which then scrolls."""
    chosen = _IS_ONE_LINE.get(request.zoom)
    line_choices = [False, True] if chosen is None and few else [bool(chosen)]
    possible_orients = list(Orient) if few else [Orient.LR]
    orients = [request.orient] if request.orient else possible_orients
    for is_one_line in line_choices:
        for orient in orients:
            # A vertical drawing gives up detail to fit the width, so that it scrolls only up and
            # down.
            width = request.width if orient is Orient.TB else 0
            short = None if width else Level.SHORT
            level = request.level or (Level.NONE if request.zoom is Zoom.BOXES else short)
            yield PictureOptions(
                width=width,
                orient=orient,
                ascii=request.ascii,
                has_numbers=True,
                is_one_line=is_one_line,
                level=level,
                columns=0 if is_one_line else 21,
            )


def _fits(drawing: Drawing, request: GraphRequest) -> bool:
    return drawing.layout.width <= request.width and drawing.layout.height <= request.height


def _screens(drawing: Drawing, request: GraphRequest) -> int:
    """Return the number of screens that a drawing covers."""
    layout = drawing.layout
    return -(-layout.width // max(1, request.width)) * -(-layout.height // max(1, request.height))
