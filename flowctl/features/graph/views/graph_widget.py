"""The widget that shows a graph: its drawing, the visible part and the cursor.

`sketch` is the drawing without numbers (`graph_zoom.py`), and `overlay` has the numbers. The view
sets both, and the notes and highlights that `Scene` describes. The cursor is an `Item`: a line, or
the card (box) of a processor or socket. The visible part follows the cursor.
"""

import dataclasses
from collections.abc import Mapping, Sequence

from msgspec.structs import replace
from textual import events
from textual.message import Message

from flowctl.features.graph.drawing.cursor import Item, Side, at, in_order, neighbours, place, step
from flowctl.features.graph.drawing.layout import Box, Layout
from flowctl.features.graph.drawing.minimap import Minimap, minimap
from flowctl.features.graph.views.graph_rendering import Scene, compose, inset, overlap
from flowctl.features.graph.views.graph_zoom import RenderedGraph, Zoom, rows_needed
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.output.render.basics.lines import EMPTY, Line, Span, join_cells
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.canvas import Scrollable

_MAP = (24, 6)
"""Maximum columns and rows of the small map in the corner."""


class GraphWidget(Scrollable):
    """Shows a part of a drawing."""

    class Sized(Message):
        """The size of the widget changed."""

    def __init__(self) -> None:
        super().__init__()
        self.sketch: RenderedGraph | None = None
        self.overlay = Overlay()
        self.cursor: Item | None = None
        self.via = ""
        """The card from which the selected line was reached."""
        self.notes: Mapping[Item, Span] = {}
        self.prints: Mapping[Item, Sequence[Span]] = {}
        self.highlighted: frozenset[Item] = frozenset()
        self.dims_others = False
        self.left = self.top = 0
        self._map: tuple[Layout, int, int, Minimap] | None = None
        """The small map, with the layout and the size that it was made for."""
        self._needed: tuple[object, int] = None, 0
        """The last result of `rows_needed`, after what it depends on."""

    def rows_needed(self, width: int, most: int) -> int:
        """Return the rows that the best drawing needs in `width` columns, at most `most`.

        The result depends neither on the present size of the widget nor on the numbers.
        """
        if self.sketch is None or self.sketch.zoom is Zoom.MAP:
            return most
        key = self.sketch.graph, dataclasses.replace(self.sketch.request, width=width, height=most)
        if self._needed[0] != key:
            self._needed = key, rows_needed(self.sketch, width, most)
        return self._needed[1]

    @property
    def extent(self) -> tuple[int, int]:
        """The first visible row and the number of rows of a table of tasks, which has no map."""
        if self.sketch is None or not self.sketch.graph.of_tasks:
            return super().extent
        return self.top, self.sketch.drawing.layout.height

    def set_sketch(self, sketch: RenderedGraph) -> None:
        """Show another drawing with the same selection; if that is gone, select a neighbour."""
        before = self.sketch
        self.sketch = sketch
        if self.cursor is None or not self._is_drawn(self.cursor):
            former_neighbours = (
                neighbours(before.graph, self.cursor) if before and self.cursor else []
            )
            order = in_order(sketch.graph, sketch.drawing.layout)
            self.cursor = next(filter(self._is_drawn, (*former_neighbours, *order)), None)

    def _is_drawn(self, item: Item) -> bool:
        assert self.sketch is not None
        layout = self.sketch.drawing.layout
        return item.name in (layout.wires if item.is_edge else layout.boxes)

    def draw(self) -> None:
        """Paint the visible part."""
        if self.sketch is None or not self.size.width:
            return
        if self.sketch.zoom is Zoom.MAP:
            self.paint(inset(self._scene(), self._minimap(self.size.width, self.size.height)))
            return
        self._keep_in_view()
        scene = self._scene()
        lines = compose(scene)
        side, above = self._margins
        if side:
            lines = [Line((Span(" " * side), *line.spans)) for line in lines]
        lines = [*[EMPTY] * above, *lines]
        has_scrollbar = self.sketch.graph.of_tasks and scene.drawing.layout.width <= self.size.width
        self.paint(lines if self.sketch.fits or has_scrollbar else self._with_map(lines, scene))

    @property
    def _margins(self) -> tuple[int, int]:
        """The free columns to the left of a small drawing, and the free rows above it."""
        assert self.sketch is not None
        layout = self.sketch.drawing.layout
        (width, height) = self.size
        return max(0, (width - layout.width) // 2), max(0, (height - layout.height) // 2)

    def _scene(self) -> Scene:
        assert self.sketch is not None
        window = Box(x=self.left, y=self.top, width=self.size.width, height=self.size.height)
        return Scene(
            self.sketch.drawing,
            self.overlay,
            window,
            self.cursor,
            self.notes,
            self.prints,
            self.highlighted,
            self.dims_others,
        )

    def _keep_in_view(self) -> None:
        assert self.sketch is not None
        layout = self.sketch.drawing.layout
        size = self.size
        if self.cursor is not None:
            box = place(self.sketch.drawing.picture, self.cursor)
            self.left = _window_start(self.left, size.width, box.x, box.width)
            self.top = _window_start(self.top, size.height, box.y, box.height)
        self.left = max(0, min(self.left, layout.width - size.width))
        self.top = max(0, min(self.top, layout.height - size.height))

    def _with_map(self, lines: list[Line], scene: Scene) -> list[Line]:
        """Add a small map in a corner without cards, or else in the farthest from the cursor."""
        width = min(_MAP[0], self.size.width // 5)
        height = min(_MAP[1], self.size.height // 5)
        small = inset(scene, self._minimap(width, height))
        wide = max((len(line.text) for line in small), default=0)

        box = self._cursor_box()
        right = box is None or box.x - self.left < self.size.width / 2
        below = box is None or box.y - self.top < self.size.height / 2
        framed = _frame(small, wide)
        corners = [
            Box(
                x=self.size.width - wide - 2 if at_right else 0,
                y=self.size.height - len(framed) if at_bottom else 0,
                width=wide + 2,
                height=len(framed),
            )
            for at_right in (right, not right)
            for at_bottom in (below, not below)
        ]

        chosen = next(filter(self._has_no_card, corners), None)
        if chosen is None and scene.drawing.graph.of_tasks:  # it would hide a part of their table
            return lines
        chosen = chosen or corners[0]

        lines = lines + [EMPTY] * (self.size.height - len(lines))
        for number, line in enumerate(framed, chosen.y):
            lines[number] = _over(lines[number], line, chosen.x, chosen.width)
        return lines

    def _minimap(self, width: int, height: int) -> Minimap:
        """Return the small map, which depends only on the layout and its own size."""
        assert self.sketch is not None
        layout = self.sketch.drawing.layout
        if self._map is None or self._map[0] is not layout or self._map[1:3] != (width, height):
            self._map = layout, width, height, minimap(layout, width, height)
        return self._map[3]

    def _has_no_card(self, part: Box) -> bool:
        """Return whether a part of the screen contains no card."""
        assert self.sketch is not None
        side, above = self._margins
        here = replace(part, x=part.x - side + self.left, y=part.y - above + self.top)
        boxes = self.sketch.drawing.layout.boxes.values()
        return not any(overlap(here, box) for box in boxes)

    def _cursor_box(self) -> Box | None:
        if self.cursor is None or self.sketch is None:
            return None
        return place(self.sketch.drawing.picture, self.cursor)

    def go(self, item: Item, via: str = "") -> None:
        """Select an item."""
        if self.sketch is not None and self._is_drawn(item):
            self.cursor = item
            self.via = via
            self.draw()
            self.post_message(self.Moved())

    def walk(self, side: Side) -> bool:
        """Select the next item in a direction; return whether there is one."""
        if self.sketch is None or self.cursor is None:
            return False
        drawing = self.sketch.drawing
        here = self.cursor
        neighbour = step(drawing.graph, drawing.layout, here, side, self.via)
        if neighbour is None:
            return False
        self.go(neighbour, self.via if here.is_edge else here.name)
        return True

    def move_lines(self, step: int) -> None:
        """Move to the next box below or above."""
        self.walk(Side.DOWN if step > 0 else Side.UP)

    def turn_page(self, part: float) -> None:
        """Move to the box that is nearest to a page further down."""
        if self.sketch is None or self.cursor is None:
            return
        here = self._cursor_box()
        assert here is not None
        target_y = here.y + part * self.size.height
        boxes = self.sketch.drawing.layout.boxes
        ahead = [name for name, box in boxes.items() if (box.y - here.y) * part > 0]
        if ahead:
            nearest_card = min(
                ahead,
                key=lambda name: abs(boxes[name].y - target_y) + abs(boxes[name].x - here.x) / 8,
            )
            self.go(Item(nearest_card))

    def on_resize(self) -> None:
        """Report the new size."""
        self.post_message(self.Sized())

    def on_click(self, event: events.Click) -> None:
        """Select the clicked item; a double-click opens it."""
        if self.sketch is None or self.sketch.zoom is Zoom.MAP:
            return
        side, above = self._margins
        x = event.x - side + self.left
        y = event.y - above + self.top
        drawing = self.sketch.drawing
        clicked = at(drawing.graph, drawing.picture, x, y)
        if clicked is not None:
            self.go(clicked)
            if event.chain == 2:
                self.post_message(self.Opened())


def _window_start(first: int, room: int, at: int, size: int) -> int:
    """Return the start of a window that contains a span with a margin."""
    around = min(4, max(0, (room - size) // 2))
    if at - around < first:
        return at - around
    if at + size + around > first + room:
        return min(at + size + around - room, at)
    return first


def _frame(lines: list[Line], width: int) -> list[Line]:
    edge = Span("│", Tone.DIM)
    rows = [Line((edge, *line.spans, Span(" " * (width - len(line.text))), edge)) for line in lines]
    top = f"╭{'─' * width}╮"
    bottom = f"╰{'─' * width}╯"
    return [Line((Span(top, Tone.DIM),)), *rows, Line((Span(bottom, Tone.DIM),))]


def _over(line: Line, small: Line, x: int, width: int) -> Line:
    """Return a line with a shorter one written over a part of it."""
    cells = line.cells()
    cells += [(" ", Tone.PLAIN)] * (x + width - len(cells))
    return join_cells([*cells[:x], *small.cells(), *cells[x + width :]])
