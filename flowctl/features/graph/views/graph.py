"""The live graph of a network, with navigation, zoom, bottleneck, operations and the draft.

The base classes add one job each: `GraphView` draws and has the cursor, `DraftedView` shows the
user's draft, and `PanelledView` the panels below. This class reads the data, and returns the object
under the cursor.
"""

from dataclasses import replace
from datetime import datetime
from pathlib import Path

from flowctl.base.text.formatting import one_line, plural
from flowctl.base.text.short_numbers import amount, rate
from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views import drafted_graph
from flowctl.features.graph.views.drafted_view import NetworkSnapshot
from flowctl.features.graph.views.graph_rendering import box_tone
from flowctl.features.graph.views.graph_zoom import RenderedGraph, Zoom
from flowctl.features.graph.views.graphview import WALKING, GraphSnapshot, sketch_graph
from flowctl.features.graph.views.panelled_view import PanelledView
from flowctl.features.graph.views.past import location_at, prompt_for_moment
from flowctl.features.graph.views.selection_panels import processors_of
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.features.monitoring.rules.tasks import card_name, no_bottleneck
from flowctl.features.monitoring.services.card_numbers import CardMeter
from flowctl.features.monitoring.services.flow_graphs import Reading, with_sends
from flowctl.model.addresses import (
    SocketName,
    has_network,
    network_in,
    processor_of,
)
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import with_queue
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.portable.tasks.application_names import is_for_other_tasks
from flowctl.services.control import Control
from flowctl.tui.core.actions import Action, Binder, Group, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.services.networks import networks, recipe_files, recipes

_WORDS = {Zoom.MAP: "map", Zoom.BOXES: "boxes", Zoom.CARDS: "cards", Zoom.SOCKETS: "sockets"}
_NO_NUMBERS = Reading(Overlay(), None, broker=True, sockets={})


def _zoom_words(drawn: RenderedGraph) -> str:
    """Return the zoom that the user chose, or else the number of tasks of an application."""
    if drawn.request.zoom is not None and not drawn.graph.of_tasks:
        return _WORDS[drawn.zoom]
    tasks = [card for card in drawn.graph.vertices if not is_for_other_tasks(card.name)]
    return plural(len(tasks), "task") if drawn.graph.of_tasks else ""


class Graph(PanelledView):
    """Processors as boxes and plugs as lines, with their current numbers."""

    shows_one_network = True
    signs = (
        ("● ○ ‖ ■", "running; idle or not yet running; paused or closed; stopped"),
        ("⣀⠔⠒ 14/s 2ms", "calls of the last minutes; present rate; mean duration"),
        ("✗", "dead letters, recent failures, or it cannot start"),
        ("▲", "all executors busy, bottleneck, or held by its rate limit"),
        ("◌ ↻ ◇", "held, awaits a person or other values; retries; waiting or delayed"),
        ("169 waiting ▲", "the backlog of a line, which grows (▼ shrinks)"),
        ("dotted, dashed", "carries failures; leads back"),
        ("faint", "between processors: a send, or a step of a composition"),
        ("+ ~ -", "added, changed, removed by the draft"),
        ("✓ ✗ ●", "trial: result, failure, running"),
    )

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        bind = Binder(Graph, Group.GRAPH, "graph")

        return (
            bind(
                "graph.bottleneck",
                "b",
                "bottleneck: show what limits the flow",
                Graph.do_bottleneck,
            ),
            bind("graph.past", "T", "the network at a past time, with its numbers", Graph.do_past),
            Action(
                "processor.retry",
                ("Q",),
                "retry all dead letters of the processor",
                Group.CHANGE,
                "graph",
                frozenset({"processor"}),
                handler=on(Graph, Graph.do_retry),
                when=lambda target: bool(target.document.get("dead")),
            ),
            *WALKING,
        )

    # Reading

    @property
    def network(self) -> str:
        """The selected network; empty if none is selected, then the first one is shown."""
        about = self.location.about
        return (about and about.home) or self.main_screen.network

    def reader(self) -> Read:
        """Read the network and its numbers, with a new layout if it has changed."""
        network = self.network
        request = self.graph_request()
        last = self.graph_widget.sketch
        kept = self.main_screen.drafts.all()
        shown = self.snapshot.spec.name if self.snapshot else ""
        spec = NetworkSpec(name=network or shown)
        revision = 0
        meter = CardMeter()

        def read(control: Control) -> NetworkSnapshot:
            nonlocal last, spec, revision
            names = [network.name for network in networks.list_networks(control)]
            network_names = [*names, *kept]
            # A network that another user adds must not replace the one that is being edited.
            name = network or (
                spec.name if spec.name in network_names else next(iter(network_names), "")
            )

            stored = drafted_graph.empty_topology(name, control.clock.now())
            reading = _NO_NUMBERS
            # A network may exist only as a draft; any other unknown name raises `NotFound` here.
            if name in names or (name and name not in kept):
                stored = with_sends(control, networks.topology(control, name))
                reading = meter.measure(control, stored)
                if (spec.name, revision) != (name, stored.network.revision):
                    spec, revision = recipes.present(control, name)
            else:
                spec = NetworkSpec(name=name)
                revision = 0

            draft = kept.get(name)
            topology = drafted_graph.combine(stored, draft)
            last = sketch_graph(topology, request, last)
            return NetworkSnapshot(
                topology, reading, last, len(names), stored, spec, revision, draft
            )

        return read

    # What is under the cursor

    @property
    def recipe(self) -> str:
        """The name of the recipe file that manages the network; empty if there is none."""
        return (
            Path(recipe_files.source_file(self.snapshot.stored.network)).name
            if self.snapshot
            else ""
        )

    def target(self) -> Target | None:
        """Return the selected processor, socket or plug."""
        item = self.graph_widget.cursor
        snapshot = self.seen
        if item is None or snapshot is None:
            return self.location.about
        target = self._target(snapshot, item)
        if target is None or target.kind == "network":
            return target
        return replace(target, document={**target.document, "managed_by": self.recipe})

    def _target(self, snapshot: GraphSnapshot, item: Item) -> Target | None:
        network = snapshot.topology.network.name
        if item.is_edge:
            plug = next(
                (
                    known_plug
                    for known_plug in snapshot.topology.plugs
                    if known_plug.name == item.name
                ),
                None,
            )

            edges = (
                e for e in snapshot.sketch.graph.edges if e.name == item.name and not e.is_plug
            )
            if edge := next(edges, None):
                if snapshot.sketch.graph.of_tasks:
                    return snapshot.socket(edge.source)
                return snapshot.processor(processor_of(SocketName(edge.source)))

            held = snapshot.reading.overlay.plugs.get(item.name)
            document = {"queue": plug.queue if plug else "", "ready": held.depth if held else None}
            return Target("plug", item.name, network, document)

        # Another network, or a socket in it, which this graph cannot edit.
        if has_network(item.name):
            return Target("network", network_in(item.name))
        return snapshot.processor(item.name) or snapshot.socket(item.name)

    @property
    def streams(self) -> bool:
        """Its numbers are updated continuously."""
        return True

    def totals(self) -> list[Span]:
        """Return the calls, waiting messages and dead letters of the network."""
        if self.seen is None or self.trial or not self.seen.topology.processors:
            return []
        reading = self.seen.reading
        cards = reading.overlay.sockets.values()
        calls = sum(card.rate or 0.0 for card in cards)
        dead = sum(card.dead_letters for card in cards)
        plugs = (
            reading.overlay.plugs.get(plug.name) for plug in with_queue(self.seen.topology.plugs)
        )
        waiting = sum(queue.waiting for queue in (*reading.sockets.values(), *plugs) if queue)
        totals = [Span(f"{rate(calls)} calls/s", Tone.OUT) if calls else Span("idle", Tone.DIM)]
        if waiting:
            totals.append(Span(f"{amount(waiting)} waiting", Tone.WAITING))
        if dead:
            totals.append(Span(plural(dead, "dead letter"), Tone.BAD))
        return [span for total in totals for span in (Span(" · ", Tone.DIM), total)][1:]

    def heading(self) -> list[Span]:
        """Show the network, and the selected zoom and part."""
        snapshot = self.seen
        drawn = self.graph_widget.sketch
        if snapshot is None or drawn is None or not snapshot.topology.network.name:
            return [Span("There are no networks yet" if snapshot else "graph")]

        spans = [Span(snapshot.topology.network.name)]
        if self.recipe:
            spans.append(Span(f" from {one_line(self.recipe, 20)}", Tone.DIM))
        if self.trial:
            spans += [Span(" "), Span(" trial, live queues unchanged ", Tone.CHIP)]
        if zoom_text := _zoom_words(drawn):
            spans.append(Span(f" as {zoom_text}", Tone.DIM))

        if not self.network and snapshot.networks > 1:
            networks = plural(snapshot.networks, self.main_screen.words.network)
            spans.append(Span(f" (1 of {networks}, @ selects)", Tone.DIM))
        if drawn.request.focus:
            distance = plural(drawn.request.hops, "step" if drawn.graph.of_tasks else "plug")
            center_card = card_name(snapshot.topology, drawn.request.focus)
            spans.append(Span(f" within {distance} of {center_card}", Tone.WARN))

        if self._searched:
            no_match = Span("" if self.graph_widget.highlighted else " no match", Tone.WARN)
            spans += [Span(" /"), Span(self._searched, Tone.MATCH), no_match]
        return spans

    def command(self) -> str:
        """Return the same picture as a command."""
        if self.seen is None:
            return ""
        arguments = ["flowctl", "graph", self.seen.topology.network.name, "--live"]
        if self.seen.sketch.zoom is Zoom.SOCKETS and not self.seen.sketch.graph.of_tasks:
            arguments.append("--sockets")
        if self.radius:
            arguments += ["--focus", self.center_card, "--hops", str(self.radius)]
        if self.orient:
            arguments += ["--orient", str(self.orient)]
        return line(*arguments)

    # Navigation

    def _reach(self, item: Item) -> None:
        """Select an item that may be outside of the drawn part or zoom."""
        if self.radius or (self.zoom is Zoom.SOCKETS and not item.is_edge):
            self.radius = 0
            self.center_card = ""
            self.zoom = None if self.zoom is Zoom.SOCKETS else self.zoom
            self._pending_item = item
            self.redraw()
        self._pending_item = item
        self.go_to(item)

    def do_enter(self) -> None:
        """Apply what is staged, or else open the selection.

        It goes into the panel, the processor or its network, or describes the socket or plug.
        """
        target = self.target()
        screen = self.main_screen
        if self.open_tile():
            return
        if self.draft:  # a double-click; the key applies the draft
            screen.run(screen.cockpit.registry["draft.settings"])
        elif target is None or target.kind != "processor" or screen.stage:
            super().do_enter()
        elif embedded := self._embedded_network(target.name):
            screen.navigation.go(
                ViewLocation(self.view_name, Target("network", embedded)), inside=True
            )
        elif len(sockets := self._sockets(target.name)) == 1:  # its graph would show nothing new
            self.show_details()
        else:
            failing = next((socket.name for socket in sockets if socket.is_failing), "")
            inside = Target("processor", target.name, target.network)
            screen.navigation.go(ViewLocation(self.view_name, inside, failing), inside=True)

    def _sockets(self, card: str) -> list[Target]:
        """Return the sockets of a processor, or of its copies; the most dead letters come first."""
        if (snapshot := self.seen) is None:
            return []
        owners = processors_of(snapshot.topology, card)
        sockets = [
            snapshot.socket(socket.name)
            for socket in snapshot.topology.sockets
            if socket.processor in owners
        ]
        return sorted(sockets, key=lambda socket: -socket.document["dead"])

    def do_retry(self) -> None:
        """Retry the dead letters of all sockets of the selected processor."""
        target = self.target()
        screen = self.main_screen
        dead = (
            [socket for socket in self._sockets(target.name) if socket.document["dead"]]
            if target
            else []
        )
        if self.draft:
            screen.show_message(
                "apply or discard the draft first: it is not running yet", Tone.WARN
            )
        elif dead:
            screen.action_runner.start_with(screen.cockpit.registry["queue.requeue"], dead)
        elif target:
            screen.show_message(f"{target.name} has no dead letters")

    def _card_name(self, processor: str) -> str:
        """Return the card of a processor.

        The card of a copy is the processor that stands for its network.
        """
        processors = self.seen.topology.processors if self.seen else ()
        origin = next(
            (record.spec.original for record in processors if record.name == processor), None
        )
        return origin.user if origin else processor

    def _embedded_network(self, processor: str) -> str:
        """Return the network that a processor stands for; empty for others."""
        processors = self.seen.topology.processors if self.seen else ()
        return next((record.spec.network for record in processors if record.name == processor), "")

    def do_bottleneck(self) -> None:
        """Select the bottleneck, and show its cause."""
        if self.seen is None:
            return
        if (limit := self.seen.reading.limit) is None:
            message = f"no bottleneck: {no_bottleneck(self.seen.topology)}"
            self.main_screen.show_message(message, Tone.GOOD)
            return
        card = self._card_name(limit.processor)
        self._reach(Item(limit.socket if card == limit.processor and limit.socket else card))
        self.explain()

    def items_in_order(self, drawn: RenderedGraph) -> list[Item]:
        """Order the items so that `n` leads from one without a problem to a failing card first."""
        items = super().items_in_order(drawn)
        snapshot = self.seen
        if snapshot is None or self._searched:
            return items
        ranks = {}
        for problem in self.problems():
            is_failing = (
                not problem.is_edge
                and box_tone(snapshot.reading.overlay.of(problem.name)) is Tone.BAD
            )
            ranks[problem] = 1 if is_failing else 2
        return sorted(items, key=lambda item: ranks.get(item, 0))

    def do_past(self) -> None:
        """Ask for a time, and show the network as it was then."""
        if self.seen is None or not self.seen.topology.network.name:
            self.main_screen.show_message("there is no network yet", Tone.WARN)
            return
        network = self.seen.topology.network.name

        def go(at: datetime) -> None:
            self.main_screen.navigation.go(location_at(network, at), inside=True)

        prompt_for_moment(self.main_screen, go)
