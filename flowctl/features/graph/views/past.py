"""The graph of a network as it was at a past moment; nothing can be changed in it."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from flowctl.base.text.formatting import age, clock_time
from flowctl.errors import FlowError, InvalidInput
from flowctl.features.graph.services import past_graphs
from flowctl.features.graph.views.graphview import GraphSnapshot, GraphView, sketch_graph
from flowctl.features.graph.views.legend import about
from flowctl.model.addresses import has_socket
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
from flowctl.tui.core.actions import Action, Binder, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.protocols import ViewScreen
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.prompt import Question

STEP = 60
"""The seconds between two steps."""
_DEFAULT = "10m"


@dataclass(frozen=True)
class PastSnapshot(GraphSnapshot):
    """A network at a past moment."""

    past: past_graphs.PastGraph


class Past(GraphView):
    """A network with its numbers at a past moment."""

    is_past = True
    scopes = frozenset({"pick", "picture"})
    period = 0.0  # the past does not change

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        bind = Binder(Past, Group.GRAPH, "past")

        return (
            bind("past.earlier", "<", "one minute earlier", lambda view: view.do_shift(-STEP)),
            bind("past.later", ">", "one minute later", lambda view: view.do_shift(STEP)),
            bind("past.time", "T", "another time", Past.do_time),
        )

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self._pending_item = None  # the filter is the time
        self.moment: datetime | None = None

    @property
    def network(self) -> str:
        """The name of the network."""
        assert self.location.about is not None, "the view needs one"
        return self.location.about.home

    def reader(self) -> Read:
        """Read what was recorded for the moment."""
        network = self.network
        request = self.graph_request()
        last = self.graph_widget.sketch
        shown = self.moment
        text = self.location.filter or _DEFAULT

        def read(control: Control) -> PastSnapshot:
            at = shown or past_moment(text, control.clock.now())
            past = past_graphs.measure(control, network, at)
            drawn = sketch_graph(past.topology, request, last)
            return PastSnapshot(past.topology, past.reading, drawn, 1, past)

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the network, unless another moment was chosen in the meantime."""
        snapshot: PastSnapshot = value
        self.moment = self.moment or snapshot.past.moment
        if snapshot.past.moment == self.moment:
            super().show(snapshot, stale=stale)

    def heading(self) -> list[Span]:
        """Show the time, the selected item, and what is not recorded."""
        snapshot = self.seen
        item = self.graph_widget.cursor
        if not isinstance(snapshot, PastSnapshot):
            return [Span(self.description)]
        if self.reading.error is not None:
            return [Span(self.reading.error.message, Tone.BAD)]

        past = snapshot.past
        now = self.main_screen.now()
        spans = [
            Span(self.network, Tone.STRONG),
            Span(f" at {clock_time(past.moment, 'seconds')}", Tone.CHIP),
            Span(f" {age(past.moment, now)} ago", Tone.DIM),
        ]
        if past.version:
            spans.append(Span(f", version {past.version}", Tone.DIM))
        if past.unknown:
            spans.append(Span(f"  not recorded: {'; '.join(past.unknown)}", Tone.WARN))

        if item is not None:
            spans += [Span("  "), *about(snapshot.sketch.graph, snapshot.reading, item)]
        return spans

    def processors(self) -> list[Target]:
        """Return nothing: past processors cannot be changed."""
        return []

    def target(self) -> Target | None:
        """Return the selected processor, socket or plug."""
        item = self.graph_widget.cursor
        if item is None:
            return self.location.about
        kind = "plug" if item.is_edge else "socket" if has_socket(item.name) else "processor"
        return Target(kind, item.name, self.network)

    def do_enter(self) -> None:
        """Open nothing: all details are those of the present."""
        self.main_screen.show_message("details are only available in the live graph: Esc returns")

    def staged_changed(self) -> None:
        """Draw the picture."""
        self.graph_widget.draw()

    def staged_spans(self) -> list[Span]:
        """Return the keys that change the time."""
        cockpit = self.main_screen.cockpit
        spans = [Span(" past ", Tone.CHIP)]
        for name, label in (
            ("past.earlier", "earlier"),
            ("past.later", "later"),
            ("past.time", "time"),
            ("back", "live"),
        ):
            key = cockpit.key_label(name)
            spans += [Span("  "), Span(key, Tone.HEAD), Span(f" {label}", Tone.DIM)]
        return spans

    def command(self) -> str:
        """Return the same picture as a command."""
        at = clock_time(self.moment, "seconds") if self.moment else self.location.filter or _DEFAULT
        return line("flowctl", "graph", self.network, "--at", at)

    def memory(self) -> dict[str, Any]:
        """Keep the moment, too."""
        return super().memory() | {"moment": self.moment}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        super().recall(memory)
        self.moment = memory.get("moment")

    def do_shift(self, seconds: int) -> None:
        """Show an earlier or later moment."""
        if self.moment is not None:
            self._go(min(self.moment + timedelta(seconds=seconds), self.main_screen.now()))

    def do_time(self) -> None:
        """Ask for another moment."""
        prompt_for_moment(self.main_screen, self._go)

    def _go(self, at: datetime) -> None:
        self.moment = at
        self.read_again()


def prompt_for_moment(screen: ViewScreen, done: Callable[[datetime], None]) -> None:
    """Ask for a past time, in any form that flowctl prints."""

    def check(text: str) -> None:
        if not text.strip():
            return
        try:
            done(past_moment(text, screen.now()))
        except FlowError as error:
            screen.show_message(sentence(error), Tone.WARN)

    hint = "03:10, yesterday 03:10, 2h ago or 2026-11-05T14:00"
    screen.open_prompt(
        Question(sign=f"show the {screen.words.network} at: ", done=check, hint=hint)
    )


def past_moment(text: str, now: datetime) -> datetime:
    """Return the time that a text describes.

    Raises:
        InvalidInput: the text is no time, or the time is in the future.
    """
    at = moment(text, now)
    if at is None or at > now:
        raise InvalidInput(f"{text} is not in the past", remedy="enter an earlier time")
    return at


def location_at(network: str, at: datetime) -> ViewLocation:
    """Return the location of a network at a moment."""
    return ViewLocation("past", Target("network", network), clock_time(at))
