"""The path of one run on the graph of its network, with running and waiting times.

A *hop* is a processor, socket or plug that the run has passed, with its calls
(`render/calls/paths.py`). `self.hops` is unrelated: it limits the drawn part of a `GraphView`, and
0 draws all.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph_zoom import GraphRequest, RenderedGraph, Zoom
from flowctl.features.graph.views.graphview import GraphSnapshot, GraphView, sketch_graph
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.features.monitoring.services.flow_graphs import Reading
from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import RunStatus
from flowctl.render.basics.lines import Span
from flowctl.render.basics.tones import Tone
from flowctl.render.calls.paths import Hop, hops, whole
from flowctl.services.calls import calls, run_states
from flowctl.services.control import Control
from flowctl.services.networks import networks
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import opens
from flowctl.tui.core.view_history import ViewPlace


@dataclass(frozen=True)
class RunSnapshot(GraphSnapshot):
    """A run with the graph of its network."""

    run: str = ""
    calls: tuple[Call, ...] = ()
    approvals: tuple[QueueName, ...] = ()
    """The sockets at which it waits for a decision."""


class Path(GraphView):
    """Highlights the hops of a run; everything else is dimmed."""

    word = "path"
    words = "One run on the graph: outcomes and durations"
    needs = True
    period = 2.0

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            Action(
                "look.path",
                ("p",),
                "show the run on the graph",
                Group.LOOK,
                "object",
                frozenset({"call", "run"}),
                handler=opens("path"),
            ),
        )

    def __init__(self, place: ViewPlace) -> None:
        super().__init__(place)
        self.zoom = None
        self.middle = ""
        self.hops = 0
        self.graph_widget.dims_others = True
        self._hops: list[Hop] = []

    def graph_request(self) -> GraphRequest:
        """Return the options of a drawing with notes instead of numbers."""
        return replace(super().graph_request(), noted=True)

    def reader(self) -> Read:
        """Read the run and its network."""
        about = self.place.about
        request = self.graph_request()
        last = self.graph_widget.sketch

        def read(control: Control) -> RunSnapshot:
            nonlocal last
            run_calls = calls.trace(control, about.name if about else "")
            topology = networks.topology(control, run_calls[0].network)
            last = sketch_graph(topology, request, last)
            reading = Reading(Overlay(), None, True, {})
            state = run_states.of_call(control, run_calls[0])
            approvals = tuple(state.queues(RunStatus.APPROVAL))
            return RunSnapshot(topology, reading, last, 1, state.id, tuple(run_calls), approvals)

        return read

    def staged_changed(self) -> None:
        """Label the hops with their times."""
        if isinstance(self.seen, RunSnapshot):
            near = self.graph_widget.sketch.zoom if self.graph_widget.sketch else Zoom.CARDS
            self._hops = hops(
                self.seen.calls, sockets=near is Zoom.SOCKETS, approvals=self.seen.approvals
            )
            self.graph_widget.notes = {item_of(hop): hop.brief for hop in self._hops}
            self.graph_widget.prints = {
                item_of(hop): hop.detail for hop in self._hops if hop.detail
            }
            self.graph_widget.highlighted = frozenset(self.graph_widget.notes)
            if self._first:
                self._first = False
                failed = (hop for hop in self._hops if hop.failure)
                self.graph_widget.go(item_of(next(failed, self._hops[0])))
        self.graph_widget.draw()

    _first = True
    """Whether the cursor is yet to be put on the first failure, or else on the first hop."""

    def redraw(self) -> None:
        """Draw again; names depend on the zoom."""
        super().redraw()
        self.staged_changed()

    def way(self, drawn: RenderedGraph) -> list[Item]:
        """Return the hops in the order of time."""
        return [item_of(hop) for hop in self._hops]

    def problems(self) -> list[Item]:
        """Return every hop: `n` follows the run."""
        return [item_of(hop) for hop in self._hops]

    def hop(self) -> Hop | None:
        """Return the selected hop."""
        here = self.graph_widget.cursor
        return next((hop for hop in self._hops if item_of(hop) == here), None)

    def target(self) -> Target | None:
        """Return the failed or the longest call of the selected hop."""
        hop = self.hop()
        network = self.seen.topology.network.name if self.seen else ""
        return Target("call", hop.call, network) if hop else self.place.about

    def heading(self) -> list[Span]:
        """Show the totals of the run and the selected hop."""
        if not isinstance(self.seen, RunSnapshot):
            return [Span(self.words)]
        spans = [Span(f"run {self.seen.run[:12]}", Tone.STRONG), Span(f"  {whole(self._hops)}")]
        hop = self.hop()
        here = self.graph_widget.cursor
        if hop is not None:
            spans += [Span("  "), Span(hop.name, Tone.HERE), Span(f"  {hop.words}", _tone(hop))]
        elif here is not None:
            spans += [
                Span("  "),
                Span(here.name, Tone.HERE),
                Span("  not part of this run", Tone.DIM),
            ]
        return spans

    def command(self) -> str:
        """Return the tree of the run as a command."""
        run = self.seen.run if isinstance(self.seen, RunSnapshot) else ""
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


def item_of(hop: Hop) -> Item:
    """Return the graph item of a hop."""
    return Item(hop.name, hop.is_plug)


def _tone(hop: Hop) -> Tone:
    return Tone.BAD if hop.failed and not hop.is_plug else Tone.NOTE
