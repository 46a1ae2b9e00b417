"""The base class of views with a graph: drawing, cursor, zoom and search.

Subclasses read the data, describe the objects and choose those that `n` goes to.

The cursor is on an `Item`: a line, or the card (box) of a processor or socket. The drawing without
numbers (`sketch`) is made again only if the network, the size or an option changes.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from flowctl.errors import NotFound
from flowctl.features.graph.drawing.cursor import Item, Side, cycle, in_order
from flowctl.features.graph.drawing.labels import Level
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.views.graph_widget import GraphWidget
from flowctl.features.graph.views.graph_zoom import GraphRequest, RenderedGraph, Zoom, sketch
from flowctl.features.graph.views.legend import problems
from flowctl.features.monitoring.rules.live import ProcessorLive
from flowctl.features.monitoring.services.flow_graphs import Reading
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.networks.flow import Processor, Topology
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.actions import Binder, Group
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import ViewLocation

MAX_QUICK_SOCKETS = 24
"""Maximum number of sockets for a layout in the thread of the screen.

Larger networks are laid out by the reading thread.
"""
_RADII = (0, 1, 2, 3)
_LEVELS = {
    None: "as many numbers as fit",
    Level.FULL: "rates, waiting messages, and the time until empty or full",
    Level.SHORT: "rate and waiting messages",
    Level.RATE: "short labels",
    Level.NONE: "no numbers",
}
_ORIENTS = (None, Orient.LR, Orient.TB)


@dataclass(frozen=True)
class GraphSnapshot:
    """The data of one moment with its drawing."""

    topology: Topology
    reading: Reading
    sketch: RenderedGraph
    networks: int
    """The number of networks."""

    def processor(self, name: str) -> Target | None:
        """Return a processor with its numbers."""
        matches = (processor for processor in self.topology.processors if processor.name == name)
        return next(map(self.target_of, matches), None)

    def target_of(self, processor: Processor) -> Target:
        """Return a processor of this network with its numbers."""
        numbers = self.reading.overlay.processors.get(processor.name)
        return Target(
            "processor",
            processor.name,
            processor.network,
            {
                "concurrency": processor.spec.concurrency,
                "running_concurrency": processor.running_concurrency,
                "status": str(processor.status),
                "desired": str(processor.requested_status),
                **_failures(numbers),
            },
        )

    def socket(self, name: str) -> Target:
        """Return a socket of this network with its numbers, and its processor's concurrency."""
        numbers = self.reading.overlay.sockets.get(name)
        owner = self.processor(processor_of(SocketName(name)))
        scale = {"concurrency": owner.document["concurrency"]} if owner else {}
        named = [socket for socket in self.topology.sockets if socket.name == name]
        document = {
            "paused": any(socket.paused for socket in named),
            "is_webhook": any(socket.spec.webhook for socket in named),
            **_failures(numbers),
            **scale,
        }
        return Target("socket", name, self.topology.network.name, document)


def _failures(numbers: ProcessorLive | None) -> dict[str, int]:
    numbers = numbers or ProcessorLive()
    return {"failures": numbers.failures or numbers.failed_runs, "dead": numbers.dead_letters}


class GraphView(View):
    """A view with the graph of a network."""

    scopes = frozenset({"object", "pick", "picture"})
    level: Level | None = None
    """The detail of the text on lines; None for what fits."""

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.body = self.graph_widget = GraphWidget()
        inside = location.about is not None and location.about.kind in ("processor", "socket")
        self.zoom: Zoom | None = Zoom.SOCKETS if inside else None
        self.orient: Orient | None = None
        self.center_card = location.about.name if inside and location.about else ""
        """With `radius`, the card whose neighbourhood is drawn."""
        self.radius = 1 if inside else 0
        """Only cards within so many plugs of `center_card` are drawn; 0 draws all."""
        self.seen: GraphSnapshot | None = None
        """What is shown; None before the first data."""
        first = location.filter or self.center_card
        self._pending_item: Item | None = Item(first) if first else None
        """The item to select as soon as a drawing contains it."""

    def graph_request(self) -> GraphRequest:
        """Return the options of the drawing."""
        size = self.graph_widget.size
        return GraphRequest(
            width=size.width,
            height=size.height,
            zoom=self.zoom,
            orient=self.orient,
            focus=self.center_card if self.radius else "",
            hops=self.radius,
            ascii=self.main_screen.cockpit.ascii,
            level=self.level,
        )

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the drawing with new numbers."""
        snapshot: GraphSnapshot = value
        self.seen = snapshot

        # The size or the options may have changed while the thread was reading.
        request = self.graph_request()
        if (
            request.width
            and snapshot.sketch.request != request
            and self._is_quick(snapshot.topology)
        ):
            snapshot = replace(
                snapshot, sketch=sketch_graph(snapshot.topology, request, snapshot.sketch)
            )
            self.seen = snapshot
            self.read_again()

        is_first = self.graph_widget.cursor is None
        self.graph_widget.set_sketch(snapshot.sketch)
        self.graph_widget.overlay = snapshot.reading.overlay

        if is_first and snapshot.sketch.graph.of_tasks and self._pending_item is None:
            worst = max(
                (vertex.name for vertex in snapshot.sketch.graph.vertices),
                key=self._urgency,
                default="",
            )
            self._pending_item = Item(worst) if any(self._urgency(worst)) else None
        if self._pending_item is not None:
            self.go_to(self._pending_item)

        if self.main_screen.stage:
            self.main_screen.stage.reconcile(self.processors())
        self.staged_changed()

    @staticmethod
    def _is_quick(topology: Topology) -> bool:
        return len(topology.sockets) <= MAX_QUICK_SOCKETS

    def redraw(self) -> None:
        """Draw with the present options: at once if that is quick, else in the reading thread."""
        if self.seen is not None and self._is_quick(self.seen.topology):
            drawn = sketch_graph(self.seen.topology, self.graph_request(), self.graph_widget.sketch)
            self.seen = replace(self.seen, sketch=drawn)
            self.graph_widget.set_sketch(drawn)
            self.graph_widget.draw()
        self.read_again()
        self.main_screen.repaint_bars()

    def memory(self) -> dict[str, Any]:
        """Return the selection and the zoom, for `recall`."""
        return {
            "at": self.graph_widget.cursor or self._pending_item,
            "zoom": self.zoom,
            "orient": self.orient,
            "center_card": self.center_card,
            "radius": self.radius,
            "sketch": self.graph_widget.sketch,
            "level": self.level,
        }

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        if memory:
            self._pending_item = memory["at"]
            self.zoom = memory["zoom"]
            self.orient = memory["orient"]
            self.center_card = memory["center_card"]
            self.radius = memory["radius"]
            self.level = memory["level"]
            self.graph_widget.sketch = memory["sketch"]

    def processors(self) -> list[Target]:
        """Return all processors of the network."""
        return [*map(self.seen.target_of, self.seen.topology.processors)] if self.seen else []

    # Navigation

    def problems(self) -> list[Item]:
        """Return the items with problems in the drawn part."""
        drawn = self.graph_widget.sketch
        return problems(drawn.graph, self.seen.reading.overlay) if drawn and self.seen else []

    def items_in_order(self, drawn: RenderedGraph) -> list[Item]:
        """Return all items in the order in which `n` goes through them."""
        return in_order(drawn.graph, drawn.drawing.layout)

    def go_to(self, item: Item) -> None:
        """Select an item; in another zoom its processor, or the socket of it that matters most."""
        drawn = self.graph_widget.sketch
        if drawn is None:
            return
        layout = drawn.drawing.layout
        if not item.is_edge and item.name not in layout.boxes.keys() | layout.wires:
            owner = processor_of(SocketName(item.name))
            cards = [name for name in layout.boxes if processor_of(SocketName(name)) == owner]
            item = Item(max(cards, key=self._urgency, default=item.name))
        if item.name in layout.boxes or item.name in layout.wires:
            self._pending_item = None
            self.graph_widget.go(Item(item.name, item.name not in layout.boxes))

    def _urgency(self, card: str) -> tuple[bool, int, int]:
        """Return how much a card needs attention, for comparisons."""
        numbers = (self.seen.reading.overlay.of(card) if self.seen else None) or ProcessorLive()
        failures = numbers.dead_letters + numbers.failures or numbers.is_failing
        return bool(numbers.limiting), failures, numbers.waiting

    def on_graph_widget_sized(self) -> None:
        """Adapt the drawing to the new size."""
        self.redraw()

    def do_walk(self, side: Side) -> None:
        """Select the next item in a direction."""
        self.graph_widget.walk(side)

    def do_page(self, part: float) -> None:
        """Move by a part of the page."""
        self.graph_widget.turn_page(part)

    def do_edge(self, side: int) -> None:
        """Go to the first or the last card."""
        drawn = self.graph_widget.sketch
        cards = (
            [i for i in in_order(drawn.graph, drawn.drawing.layout) if not i.is_edge]
            if drawn
            else []
        )
        if cards:
            self.graph_widget.go(cards[0 if side < 0 else -1])

    def do_zoom(self, step: int) -> None:
        """Zoom in or out."""
        drawn = self.graph_widget.sketch
        present_zoom = drawn.zoom if drawn else Zoom.CARDS
        new_zoom = Zoom(max(0, min(present_zoom + step, Zoom.SOCKETS)))
        if new_zoom is self.zoom:
            self.main_screen.show_message(
                "already at the closest zoom; Enter opens the object"
                if step > 0
                else "already at the farthest zoom"
            )
            return
        self._pending_item = self._selection_at_zoom(new_zoom, present_zoom)
        self.zoom = new_zoom
        self.redraw()
        if self._pending_item is not None:
            self.go_to(self._pending_item)

    def _selection_at_zoom(self, new_zoom: Zoom, present_zoom: Zoom) -> Item | None:
        """Return the selected item as it is named at another zoom level."""
        item = self.graph_widget.cursor
        if (
            item is None
            or item.is_edge
            or (new_zoom is Zoom.SOCKETS) is (present_zoom is Zoom.SOCKETS)
        ):
            return item
        if present_zoom is Zoom.SOCKETS:
            return Item(processor_of(SocketName(item.name)))
        sockets = self.seen.topology.sockets if self.seen else ()
        names = [socket.name for socket in sockets if socket.processor == item.name]
        return Item(max(names, key=self._urgency)) if names else None

    def do_around(self) -> None:
        """Show only objects near the selected one: up to 1, 2 or 3 plugs away, then all again."""
        item = self.graph_widget.cursor
        drawn = self.graph_widget.sketch
        if item is None or drawn is None:
            return
        if not self.radius or not self.center_card:
            edge = next(
                (e for e in drawn.graph.edges if item.is_edge and e.name == item.name), None
            )
            self.center_card = edge.source if edge else item.name
        self.radius = _RADII[(self.radius + 1) % len(_RADII)]
        self._pending_item = item
        self.redraw()
        self.go_to(item)

    def do_turn(self) -> None:
        """Change the direction of the drawing."""
        self.orient = _ORIENTS[(_ORIENTS.index(self.orient) + 1) % len(_ORIENTS)]
        descriptions = {None: "automatic", Orient.LR: "left to right", Orient.TB: "top to bottom"}
        self.redraw()
        self.main_screen.show_message(f"direction: {descriptions[self.orient]}")

    def do_numbers(self) -> None:
        """Show more or less text on lines."""
        levels = list(_LEVELS)
        self.level = levels[(levels.index(self.level) + 1) % len(levels)]
        self.redraw()
        self.main_screen.show_message(f"lines show {_LEVELS[self.level]}")

    def do_problem(self, by: int) -> None:
        """Go to the next problem, or to the next match of a search."""
        drawn = self.graph_widget.sketch
        if drawn is None or self.graph_widget.cursor is None:
            return
        candidates = list(self.graph_widget.highlighted) if self._searched else self.problems()
        next_item = cycle(self.items_in_order(drawn), candidates, self.graph_widget.cursor, by)
        if next_item is None:
            message = f'no match for "{self._searched}"' if self._searched else "no problems found"
            self.main_screen.show_message(message, Tone.WARN if self._searched else Tone.GOOD)
        else:
            self.graph_widget.go(next_item)

    # Search

    def search(self, text: str) -> None:
        """Mark the matches and select the first."""
        self._searched = text
        drawn = self.graph_widget.sketch
        if drawn is None:
            return
        lowered = text.lower()
        matches = [
            Item(v.name) for v in drawn.graph.vertices if lowered and lowered in v.name.lower()
        ]
        matches += [
            Item(e.name, True) for e in drawn.graph.edges if lowered and lowered in e.name.lower()
        ]
        self.graph_widget.highlighted = frozenset(matches)
        if matches and self.graph_widget.cursor not in self.graph_widget.highlighted:
            self.graph_widget.go(matches[0])
        self.graph_widget.draw()
        self.main_screen.repaint_bars()

    def clear(self) -> bool:
        """End the search, or else show the whole network again."""
        if super().clear():
            return True
        inside = self.location.about is not None and self.location.about.kind != "network"
        if self.radius and not inside:
            self.radius = 0
            self.center_card = ""
            self._pending_item = self.graph_widget.cursor
            self.redraw()
            return True
        return False


def sketch_graph(
    topology: Topology, request: GraphRequest, before: RenderedGraph | None
) -> RenderedGraph:
    """Return the drawing for these options; the whole network if the focused object is gone."""
    try:
        return sketch(topology, request, before)
    except NotFound:
        return sketch(topology, replace(request, focus="", hops=1), before)


_move = Binder(GraphView, Group.MOVE, "picture")
_graph = Binder(GraphView, Group.GRAPH, "picture")

WALKING = (
    _move(
        "move.right",
        "right",
        "follow the line, or move right",
        lambda view: view.do_walk(Side.RIGHT),
    ),
    _move("move.down", "j down", "down", lambda view: view.do_walk(Side.DOWN)),
    _move(
        "move.left",
        "left",
        "follow the line back, or move left",
        lambda view: view.do_walk(Side.LEFT),
    ),
    _move("move.up", "k up", "up", lambda view: view.do_walk(Side.UP)),
    _graph("graph.next", "n", "next problem or match", lambda view: view.do_problem(1)),
    _graph("graph.last", "N", "previous problem or match", lambda view: view.do_problem(-1)),
    _graph("graph.out", "{", "zoom out: cards, boxes, map", lambda view: view.do_zoom(-1)),
    _graph(
        "graph.in", "}", "zoom in: boxes, cards, sockets or tasks", lambda view: view.do_zoom(1)
    ),
    _graph(
        "graph.around", "a", "show only what is 1, 2 or 3 steps away", lambda view: view.do_around()
    ),
    _graph(
        "graph.numbers",
        "i",
        "choose the numbers shown on the lines",
        lambda view: view.do_numbers(),
    ),
    _graph(
        "graph.turn",
        "v",
        "direction: left to right, top to bottom, automatic",
        lambda view: view.do_turn(),
    ),
    _move("graph.first", "g home", "first card", lambda view: view.do_edge(-1)),
    _move("graph.end", "G end", "last card", lambda view: view.do_edge(1)),
    _move("graph.page-down", "pagedown ctrl+f", "a page down", lambda view: view.do_page(1.0)),
    _move("graph.page-up", "pageup", "a page up", lambda view: view.do_page(-1.0)),
    _move("graph.half-down", ") ctrl+d", "half a page down", lambda view: view.do_page(0.5)),
    _move("graph.half-up", "( ctrl+u", "half a page up", lambda view: view.do_page(-0.5)),
)
