"""What the panels below a graph read and show about the selection.

Each panel has a function that returns its lines for a width and a height. Most have a `TileFeed`,
which reads their data in a thread (`tui/core/tile_reads.py`). `subject` is the processors, socket
or plug whose calls belong to the selection. `panelled_view.py` places the panels.
"""

import re
from collections.abc import Callable, Collection, Sequence
from functools import lru_cache, partial
from itertools import islice

from msgspec.structs import replace

from flowctl.base.text.formatting import duration, printable
from flowctl.features.graph.views import drafted_graph, trial_notes
from flowctl.features.graph.views.drafted_view import DraftedView
from flowctl.features.graph.views.state_panel import Keys, Selected, hint_lines, retry_hint
from flowctl.features.monitoring.rules.folded_graphs import fold_copies
from flowctl.features.monitoring.rules.live import ProcessorLive
from flowctl.features.monitoring.text import overview
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.waits import JOIN
from flowctl.model.cluster.charts import Chart
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.flow import Topology
from flowctl.output.render.basics import charts
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.highlighting import highlight
from flowctl.output.render.basics.lines import EMPTY, Line, Span, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.activity import call_lines, failure_lines
from flowctl.output.render.cluster.log_lines import Book, Style, names_width
from flowctl.services.control import Control
from flowctl.services.logs.logs import Filter
from flowctl.services.logs.remote_logs import MergedLogs
from flowctl.services.records.tagged_lines import poll_with_tags
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.explanations import Explanations, ShownError
from flowctl.tui.core.targets import Target
from flowctl.tui.core.tile_reads import TileFeed
lazy from flowctl.features.monitoring.services import metrics
lazy from flowctl.services.cluster import fleet
lazy from flowctl.services.repairs import failures
lazy from flowctl.services.runs import activity

_MINUTES = 5.0
_LEAST_CODE = 4
"""The least free lines below the facts that are filled with the code."""
_ROOMY = 50
"""The least width at which the legend of a chart has room for all series."""
_LEAST_FOR_RUNS = 60
"""The width from which log lines name their runs."""
_LOG_LINES = 2_000
_CODE_LINES = 400
_BEGIN = (
    ("draft.add", "add a processor, or an entry of the library"),
    ("draft.connect", "connect two processors"),
    ("graph.try", "try the flow on this machine, before it is applied"),
)


class SelectionPanels:
    """The contents of the panels by name, and the feeds that they need."""

    def __init__(self, view: DraftedView, key_of: Keys, redraw: Callable[..., None]) -> None:
        self._view = view
        self._key_of = key_of
        self._target = Target("network", "")
        self.subject = activity.Subject("")
        self._book = Book(_LOG_LINES)
        self._tail: MergedLogs | None = None
        self._redraw = redraw
        self._explanations = Explanations(view, partial(redraw, "errors"))

        self.contents: dict[str, Callable[[int, int], Sequence[Line]]] = {
            "state": self._state,
            "charts": self._charts,
            "calls": self._calls,
            "errors": self._errors,
            "log": self._own_log,
            "code": self._code,
            "live log": self._log,
            "hosts": self._hosts,
        }

        calls = TileFeed(self._read_calls, partial(redraw, "state", "calls"), every=2)
        log = TileFeed(self._read_log, self._add_log)
        self.feeds = {
            "state": calls,
            "calls": calls,
            "log": log,
            "live log": log,
            "charts": TileFeed(self._read_charts, partial(redraw, "charts"), every=5),
            "errors": TileFeed(self._read_errors, partial(redraw, "errors"), every=3),
            "hosts": TileFeed(lambda: _read_hosts, partial(redraw, "hosts"), every=5),
        }

    # Reading

    def select(self, target: Target | None) -> None:
        """Be about another object."""
        snapshot = self._view.seen
        network = self.subject.network
        if snapshot is None or target is None:
            return
        self._target = target
        self.subject = _subject(snapshot.topology, target)
        for name in ("calls", "charts", "errors"):
            self.feeds[name].reset()
        if network != self.subject.network:
            self._tail = None
            self.feeds["log"].reset()
        self._redraw("log")

    def poll(self, visible: Collection[str], ticks: int) -> None:
        """Start the reads that are due for these panels."""
        snapshot = self._view.seen
        name = self._target.name
        if snapshot is None or not self.subject.network:
            return

        overlay = snapshot.reading.overlay
        numbers = overlay.plugs.get(name) or overlay.of(name)
        # A feed reads when its stamp changes: these two always, the others with the numbers.
        stamps: dict[TileFeed, object] = {
            self.feeds["log"]: object(),
            self.feeds["hosts"]: object(),
        }

        if not {"log", "live log"}.intersection(visible):
            self._tail = None  # its request to other hosts expires meanwhile
        for feed in {self.feeds[panel] for panel in visible if panel in self.feeds}:
            feed.poll(self._view, stamps.get(feed, numbers), ticks=ticks)

        shown = self.feeds["errors"].value if "errors" in visible else None
        self._explanations.request(
            ShownError(
                failures.kind_of(failure.call), failure.calls, failures.message_of(failure.call)
            )
            for failure in shown or ()
        )

    def _read_calls(self) -> Read:
        return partial(activity.latest, subject=self.subject, before=self.feeds["calls"].value)

    def _read_errors(self) -> Read:
        return partial(activity.failures, subject=self.subject)

    def _read_charts(self) -> Read:
        kind = self._target.kind
        address = self._target.address
        return lambda control: [*metrics.charts(control, kind, address, minutes=_MINUTES).values()]

    def _read_log(self) -> Read:
        network = self.subject.network
        self._tail = self._tail or MergedLogs(Filter(names=(network,), network=network))
        return partial(poll_with_tags, self._tail)

    def _add_log(self) -> None:
        piece = self.feeds["log"].value
        if piece and piece.first:
            self._book.clear()
        if piece is None or piece.first or piece.lines:
            self._book.add(piece.lines if piece else ())
            self._redraw("log", "live log")

    # Contents

    def title(self, target: Target | None) -> str:
        """Return the name of the selection."""
        drawn = self._view.graph_widget.sketch
        item = self._view.graph_widget.cursor
        if target is None or drawn is None or item is None:
            return "getting started"
        edges = (edge for edge in drawn.graph.edges if item.is_edge and edge.name == item.name)
        # A line of one send names its sockets, which the cards of processors do not show.
        ends = (e.sends[0] if len(e.sends) == 1 else (e.source, e.target) for e in edges)
        titles = {vertex.name: vertex.title for vertex in drawn.graph.vertices}
        return " → ".join(titles.get(name, name) for name in next(ends, (item.name,)))

    def chart_span(self) -> list[Span]:
        """Return the time that the charts cover."""
        recorded: Sequence[Chart] = self.feeds["charts"].value or ()
        seconds = round((recorded[0].end - recorded[0].begin).total_seconds()) if recorded else 0
        return [Span(f"last {duration(float(seconds))}", Tone.DIM)] if seconds else []

    def _state(self, width: int, height: int) -> list[Line]:
        view = self._view
        snapshot = view.seen
        item = view.graph_widget.cursor
        target = view.target()
        if snapshot is None or item is None or target is None:
            keys = [(self._key_of(name), description) for name, description in _BEGIN]
            return [row for key in keys if key[0] for row in hint_lines([key], width)]

        name = Span(f"{item.name}  ", Tone.STRONG)
        if view.trial:
            return wrap_words(line(name, *trial_notes.describe_item(view.trial, item)), width)

        head = []
        if view.draft and (mark := view.graph_widget.notes.get(item)):
            description = drafted_graph.describe_item(view.draft, item)
            head = [*wrap_words(line(name, mark, "  ", description), width), EMPTY]
        if target.kind == "network":
            noun = view.main_screen.words.network
            return wrap_words(line((f"{item.name} is in another {noun}", Tone.DIM)), width)

        loaded_calls = self.feeds["calls"].value if target == self._target else None
        now = view.main_screen.cockpit.clock.now()
        selected = Selected(
            target,
            fold_copies(snapshot.topology),
            snapshot.reading,
            loaded_calls,
            self._key_of,
            now,
        )
        lines = [*head, *selected.lines(width)]

        spare = height - len(lines) - 1
        if spare >= _LEAST_CODE and target == self._target:
            lines += [EMPTY, *_highlighted(_code_of(snapshot.topology, self.subject))[:spare]]
        return lines

    def _charts(self, width: int, height: int) -> list[Line]:
        if shown := self.feeds["charts"].value:
            snapshot = self._view.seen
            if (
                snapshot
                and (numbers := snapshot.reading.overlay.of(self._target.name))
                and self._target.kind != "plug"
            ):
                shown = [_ending_with(chart, numbers) for chart in shown]
            shown = [*map(charts.without_blips, shown)]
            shown = [*map(charts.essential, shown)] if width < _ROOMY else shown
            return charts.stack(shown, width, height, ascii_only=self._is_ascii)
        return centered("no data yet; the scheduler records it", width, height)

    def _calls(self, width: int, height: int) -> list[Line]:
        latest = self.feeds["calls"].value
        if latest and latest.calls:
            return call_lines(latest, width)
        key = self._key_of("socket.send")
        return centered(f"no calls on record{key and f'; {key} sends a message'}", width, height)

    def _errors(self, width: int, height: int) -> list[Line]:
        view = self._view
        groups = self.feeds["errors"].value
        target = view.target() or self._target
        keys = retry_hint(target, self._key_of)
        if not groups and not target.document.get("dead"):
            return centered("no failures to repair", width, height)
        is_inside = self._view.body is not view.graph_widget
        action, label = ("look.open", "list all") if is_inside else ("look.failures", "enlarge")
        if (key := self._key_of(action)) and (is_inside or target.kind != "plug"):
            keys.append((key, label))
        head = hint_lines(keys, width)
        if not groups:
            text = "The calls of these dead letters are no longer on record."
            return [*head, *wrap_words(line((text, Tone.DIM)), width)]
        explained = [
            (group, self._explanations.of(failures.kind_of(group.call))) for group in groups
        ]
        return [*head, *failure_lines(explained, width, height - len(head))]

    def _own_log(self, width: int, height: int) -> list[Line]:
        names = "|".join(map(re.escape, self.subject.processors))
        return self._log(width, height, re.compile(rf"(?<![\w-])(?:{names})(?![\w-])"))

    def _log(self, width: int, height: int, about: re.Pattern[str] | None = None) -> list[Line]:
        lines = reversed(self._book.lines)
        newest = (e for e in lines if not about or about.search(f"{e.source} {e.text}"))
        entries = [*islice(newest, height)][::-1]
        names = 0 if about else names_width(entries, width)
        style = Style(names=names, has_runs=width >= _LEAST_FOR_RUNS)
        rows = [row for entry in entries for row in style.line(entry, width)]
        return rows or centered("no log lines", width, height)

    def _code(self, width: int, height: int) -> Sequence[Line]:
        snapshot = self._view.seen
        subject = self.subject
        text = _code_of(snapshot.topology, subject) if snapshot else ""
        return _highlighted(text) or centered("no code: no worker has loaded it", width, height)

    def _hosts(self, width: int, height: int) -> list[Line]:
        agents, usage = self.feeds["hosts"].value or ((), None)
        rows = [item.line for item in overview.hosts(agents, {}, width)]
        room = height - len(rows)
        return [*rows, *overview.chart_below(usage, width, room, ascii_only=self._is_ascii)]

    @property
    def _is_ascii(self) -> bool:
        return self._view.main_screen.cockpit.ascii


def _ending_with(chart: Chart, numbers: ProcessorLive) -> Chart:
    """Return a chart whose counts end at those of the card: its last sample is some seconds old."""
    held = sum(wait.count for wait in numbers.waits if wait.reason != JOIN)
    counts = {"waiting": numbers.waiting + held, "dead letters": numbers.dead_letters}
    series = (
        replace(curve, values=(*curve.values[:-1], counts[curve.name]))
        if curve.name in counts
        else curve
        for curve in chart.series
    )
    return replace(chart, series=tuple(series))


def _read_hosts(control: Control) -> tuple[list[Agent], Chart | None]:
    """Return the agents, the busiest first, and the usage of its host."""
    # In steps of 25 percent, so that small changes rarely reorder the rows.
    agents = sorted(
        fleet.observed_agents(control), key=lambda agent: -agent.resources.cpu_percent // 25
    )
    by_name = metrics.charts(control, "agent", agents[0].name, minutes=_MINUTES) if agents else {}
    return agents, by_name.get("usage")


def _subject(topology: Topology, target: Target) -> activity.Subject:
    """Return whose calls belong to an object."""
    network = topology.network.name
    if target.kind == "network":
        return activity.Subject(target.name)
    plug = next(
        (p for p in topology.plugs if target.kind == "plug" and p.name == target.name), None
    )
    name = plug.spec.target if plug else target.name
    owner = processor_of(SocketName(name))
    owners = processors_of(topology, owner)
    socket = name if name != owner and owners == (owner,) else ""
    return activity.Subject(network, owners, socket, plug.name if plug else "")


def processors_of(topology: Topology, card: str) -> tuple[str, ...]:
    """Return the processors that run the calls of a card.

    That is the card's processor, or its copies if it stands for a network.
    """
    origins = ((processor.name, processor.spec.original) for processor in topology.processors)
    return tuple(name for name, origin in origins if origin and origin.user == card) or (card,)


def _code_of(topology: Topology, subject: activity.Subject) -> str:
    """Return the module of a processor if the recipe has it, else the functions workers found."""
    specs = [
        processor.spec for processor in topology.processors if processor.name in subject.processors
    ]
    tasks = [
        socket.task
        for socket in topology.sockets
        if socket.task
        and socket.processor in subject.processors
        and subject.socket in ("", socket.name)
    ]
    modules = [spec.source.code or spec.canvas or " ".join(spec.source.command) for spec in specs]
    if all(modules) and not any(task.code for task in tasks):
        return "\n\n".join(modules)
    return "\n\n".join(dict.fromkeys(task.code or task.source for task in tasks))


@lru_cache(8)
def _highlighted(code: str) -> Sequence[Line]:
    rows = [printable(row.expandtabs(4)) for row in code.strip("\n").splitlines()[:_CODE_LINES]]
    return highlight(rows) if rows else ()
