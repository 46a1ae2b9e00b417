"""The path of one run on the graph of its network, with running and waiting times.

A `Hop` is a processor, socket or plug that the run has passed, with its calls.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.drawing.renderer import Picture
from flowctl.features.graph.services.run_paths import RunPath, RunReader
from flowctl.features.graph.views.graph_zoom import GraphRequest, RenderedGraph, Zoom
from flowctl.features.graph.views.graphview import GraphSnapshot, GraphView, sketch_graph
from flowctl.features.graph.views.legend import title_of
from flowctl.features.monitoring.rules.build import Graph
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.features.monitoring.services.flow_graphs import Reading, gathering_sockets, group_by
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.paths import Hop, hops, whole
from flowctl.services.control import Control
from flowctl.tui.core.actions import Action
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import look
from flowctl.tui.core.view_history import ViewLocation


@dataclass(frozen=True)
class RunSnapshot(GraphSnapshot):
    """A run with the graph of its network."""

    run: RunPath
    cards: Mapping[bool, list[Hop]]
    """Its hops, by whether they are those of sockets or of processors."""


class Path(GraphView):
    """Highlights the hops of a run; everything else is dimmed."""

    period = 2.0

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            look("path", "p", "show the run on the graph", frozenset({"call", "run", "approval"})),
        )

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.zoom = None
        self.center_card = ""
        self.radius = 0
        self.graph_widget.dims_others = True
        self._hops: list[Hop] = []
        self._runs = RunReader(location.about.name if location.about else "")

    def graph_request(self) -> GraphRequest:
        """Return the options of a drawing with notes instead of numbers."""
        return replace(super().graph_request(), noted=True)

    def reader(self) -> Read:
        """Read the run and its network."""
        request = self.graph_request()
        last = self.graph_widget.sketch

        def read(control: Control) -> RunSnapshot:
            nonlocal last
            run = self._runs.read(control)
            last = sketch_graph(run.topology, request, last)
            seen = self.seen
            cards = seen.cards if isinstance(seen, RunSnapshot) and seen.run is run else _cards(run)
            return RunSnapshot(
                run.topology, Reading(Overlay(), None, True, {}), last, 1, run, cards
            )

        return read

    def staged_changed(self) -> None:
        """Label the hops with their outcomes and times."""
        widget = self.graph_widget
        if isinstance(self.seen, RunSnapshot) and (drawn := widget.sketch):
            cards = self.seen.cards[drawn.zoom is Zoom.SOCKETS]
            self._hops = _with_lines(cards, drawn.graph, self.seen.run)
            notes = {item_of(hop): _fitting_notes(hop, drawn.drawing.picture) for hop in self._hops}
            widget.notes = {item: lines[0] for item, lines in notes.items()}
            widget.prints = {item: lines[1:] for item, lines in notes.items()}
            widget.highlighted = frozenset(notes)
            if self._first and self._hops:
                self._first = False
                urgent = min(self._urgent(), key=lambda hop: hop.state.value, default=self._hops[0])
                widget.go(item_of(urgent))
        widget.draw()

    def _urgent(self) -> list[Hop]:
        return [hop for hop in self._hops if hop.needs_attention and not hop.is_plug]

    _first = True
    """Whether the cursor is yet to be put on what failed or waits, or else on the first hop."""

    def redraw(self) -> None:
        """Draw again; names depend on the zoom."""
        super().redraw()
        self.staged_changed()

    def items_in_order(self, drawn: RenderedGraph) -> list[Item]:
        """Return the hops in the order of time."""
        return [item_of(hop) for hop in self._hops]

    def problems(self) -> list[Item]:
        """Return the tasks that failed or wait; without any, `n` follows the whole run."""
        drawn = self.graph_widget.sketch
        urgent = self._urgent() if drawn and drawn.graph.of_tasks else []
        return [item_of(hop) for hop in urgent or self._hops]

    def hop(self) -> Hop | None:
        """Return the selected hop."""
        here = self.graph_widget.cursor
        return next((hop for hop in self._hops if item_of(hop) == here), None)

    def target(self) -> Target | None:
        """Return the failed, waiting or longest call of the selected hop."""
        hop = self.hop()
        network = self.seen.topology.network.name if self.seen else ""
        return Target("call", hop.call, network) if hop and hop.call else self.location.about

    def heading(self) -> list[Span]:
        """Show the totals of the run and the selected hop."""
        if not isinstance(self.seen, RunSnapshot):
            return [Span(self.description)]
        run = Span(f"run {self.seen.run.state.id[:12]}", Tone.STRONG)
        lacking = [Span(f"  {cut.part}", Tone.WARN) for cut in self.seen.run.cuts]
        totals = Span(f"  {whole(self.seen.cards[True])}")
        selection = self._selection(self.seen.sketch.graph)
        length = sum(len(span.text) for span in (run, *lacking, totals, *selection))
        has_room = length < self.graph_widget.size.width
        return [run, *lacking, *([totals] if has_room or not selection else []), *selection]

    def _selection(self, graph: Graph) -> list[Span]:
        if (here := self.graph_widget.cursor) is None:
            return []
        name = Span("  "), Span(title_of(graph, here), Tone.HERE)
        if hop := self.hop():
            return [*name, Span(f"  {hop.summary}", _tone(hop))]
        return [*name, Span("  not part of this run", Tone.DIM)]

    def command(self) -> str:
        """Return the tree of the run as a command."""
        run = self.seen.run.state.id if isinstance(self.seen, RunSnapshot) else ""
        return line("flowctl", "trace", run) if run else ""

    def search(self, text: str) -> None:
        """Go to a match; the path stays highlighted."""
        super().search(text)
        self.staged_changed()

    def do_problem(self, by: int) -> None:
        """Go on to the next hop in time, or to the one before."""
        self._searched = ""
        super().do_problem(by)

    def recall(self, memory: Any) -> None:
        """Restore the state."""
        super().recall(memory)
        self._first = not memory


def _cards(run: RunPath) -> dict[bool, list[Hop]]:
    gathers = gathering_sockets(run.topology)
    return {
        sockets: hops(
            run.calls, sockets=sockets, waits=run.waits, gathers=gathers, groups=run.groups
        )
        for sockets in (False, True)
    }


def _with_lines(cards: Sequence[Hop], graph: Graph, run: RunPath) -> list[Hop]:
    """Return the hops that are drawn, each after the lines that are no plugs and lead to it."""
    calls = run.edges.sends + run.edges.catches
    names = {hop.name for hop in cards if not hop.is_plug}
    drawn = {Item(vertex.name) for vertex in graph.vertices}
    drawn |= {Item(edge.name, is_edge=True) for edge in graph.edges}
    entering = group_by(graph.edges, lambda edge: edge.target)
    path = []
    for hop in (hop for hop in cards if item_of(hop) in drawn):
        for edge in () if hop.is_plug else entering.get(hop.name, ()):
            if count := sum(calls[pair] for pair in edge.sends):
                path.append(Hop(edge.name, is_plug=True, calls=count))
            elif edge.calls and edge.source in names:
                path.append(Hop(edge.name, is_plug=True, calls=hop.calls))
            elif run.groups and edge.sends and edge.source in names:
                path.append(Hop(edge.name, is_plug=True))
        path.append(hop)
    return path


def _fitting_notes(hop: Hop, picture: Picture) -> list[Span]:
    """Return the lines of a hop, each in its longest wording that fits."""
    if hop.is_plug:
        slots = (picture.labels.get(hop.name), *picture.captions.get(hop.name, ())[:1])
        width = max((slot.width for slot in slots if slot), default=0)
    else:
        width = picture.cards[hop.name][1].width
    lines = []
    for longest, *shorter in hop.notes():
        fitting = [longest] if len(longest.text) < width else []  # with a margin
        fitting += [span for span in shorter if len(span.text) <= width]
        lines.append(next(iter(fitting), [longest, *shorter][-1]))
    return lines


def item_of(hop: Hop) -> Item:
    """Return the graph item of a hop."""
    return Item(hop.name, hop.is_plug)


def _tone(hop: Hop) -> Tone:
    return Tone.BAD if hop.failed and not hop.is_plug else Tone.NOTE
