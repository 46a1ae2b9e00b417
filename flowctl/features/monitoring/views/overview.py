"""The overview of the cluster as a dashboard; each line links to its object."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from textual.geometry import Region

from flowctl.base.text.formatting import count, plural
from flowctl.features.monitoring.rules.tasks import has_tasks
from flowctl.features.monitoring.services.flow_graphs import group_by
from flowctl.features.monitoring.text import overview as panels
from flowctl.features.monitoring.text import overview_runs
from flowctl.features.monitoring.views.bottlenecks import bottleneck_action
from flowctl.features.monitoring.views.outline import Outline
from flowctl.model.cluster.charts import Chart
from flowctl.model.networks.words import OF_RECIPES, words_for
from flowctl.model.states import AgentStatus
from flowctl.model.summaries import Overview, count_backlog
from flowctl.output.render.basics import charts
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core.actions import Action, Binder, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.dashboard import Dashboard, Tile, columns, rows
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.tile_reads import TileFeed
from flowctl.tui.core.view import moves
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.features.monitoring.services import metrics, notable_runs, overview

_START = "getting started"
_GRID = ("throughput", "networks", "queues", "hosts")
_CHARTS = {"networks": "concurrency", "queues": "waiting", "hosts": "usage"}
"""The chart below each list."""
_LEAST_GRID = (76, 8)
"""The least columns and rows for four panels; in less room, they are tabs."""
_LEAST_RUNS = 7
"""Rows of the panel of runs, and of what is below it."""


def _has_runs(summary: Overview) -> bool:
    """Return whether the runs get a panel: for an application, or if one waits for a decision."""
    return bool(summary.approvals) or any(map(has_tasks, summary.processors))


def _network_word(summary: Overview) -> str:
    """Return `app` if each network is one."""
    by_network = group_by(summary.processors, lambda processor: processor.network)
    words = {words_for(processor.spec for processor in of_one) for of_one in by_network.values()}
    return (words.pop() if len(words) == 1 else OF_RECIPES).network


class OverviewView(Dashboard):
    """Problems, runs, throughput, networks, queues and hosts."""

    scopes = frozenset({"object", "pick", "outline", "dashboard"})
    period = 2.0
    keeps_data = True

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        move = Binder(OverviewView, Group.MOVE, "outline")

        return (
            *moves("outline", Group.MOVE, "first item", "last item"),
            move("outline.next-fault", "n", "next problem", lambda view: view.do_fault(1)),
            move("outline.last-fault", "N", "previous problem", lambda view: view.do_fault(-1)),
            bottleneck_action("outline"),
        )

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.outlines = {
            name: Outline(partial(self._items, name), partial(self._below, name))
            for name in (_START, "problems", "runs", *_GRID)
        }
        self.set_tiles(*(Tile(*item) for item in self.outlines.items()))
        self._charts = TileFeed(self._read_charts, self._draw, every=3)
        self._runs = TileFeed(self._read_runs, self._draw, every=2)
        self._host = ""
        self._shown: tuple[Overview | None, bool] = None, False
        """The data without its times, and whether it is stale."""

    @property
    def outline(self) -> Outline:
        """The list that has the focus."""
        return self.outlines[self.focused_tile.name]

    # Reading

    def reader(self) -> Read:
        """Read the overview of the selected network, or of all."""
        network = self.main_screen.network
        return lambda control: overview.read(control, network)

    def _read_charts(self) -> Read:
        network = self.main_screen.network
        host = self._host

        def read(control: Control) -> dict[str, Chart]:
            totals = metrics.charts(control, "network" if network else "cluster", network)
            return totals | (metrics.charts(control, "agent", host) if host else {})

        return read

    def _read_runs(self) -> Read:
        network = self.main_screen.network
        return lambda control: notable_runs.read(control, network)

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the panels."""
        before = self._shown
        self._shown = (replace(value, at=None, leader=None), stale)
        self.pace(has_changed=before != self._shown, at_rest=2 * type(self).period)
        if before != self._shown:
            self._draw()
        if not stale:
            self._poll(ticks=1)

    def _draw(self) -> None:
        if self.reading.value is not None:
            for outline in self.outlines.values():
                outline.update(stale=self._shown[1])
            self.lay_out()
            self._update_titles(self.reading.value)
            if not self.focused_name:
                self.do_edge(-1)
            self.draw_frames()

    def _poll(self, ticks: int = 0) -> None:
        """Read the runs, and the charts with that of the selected host.

        Without a scheduler, no samples are added.
        """
        summary: Overview = self.reading.value
        item = self.outlines["hosts"].item
        agents = summary.agents if self._shows_hosts else ()
        host = item.name if item else next((agent.name for agent in agents), "")
        if host != self._host:
            self._host = host
            self._charts.expire()
        self._charts.poll(self, summary.leader and summary.at, ticks=ticks)
        if _has_runs(summary):
            self._runs.poll(self, summary.leader and summary.at, ticks=ticks)

    def on_scrollable_moved(self) -> None:
        """Show the chart of another host."""
        if self.reading.value is not None:
            self._poll()

    # Panels

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Give the problems the rows that they need, and the other panels the rest."""
        summary: Overview | None = self.reading.value
        upper = [_START, "problems"] if summary and not summary.flows else ["problems"]

        most = max(3, area.height // 3, min(area.height - 12, 12))
        # The height of the runs is fixed, so that the panels below stay while runs come and go.
        of_runs = max(_LEAST_RUNS, area.height // 4) if summary and _has_runs(summary) else 0
        most = max(3, min(most, area.height - of_runs - _LEAST_RUNS)) if of_runs else most
        sizes = [min(most, 2 + self.outlines[name].rows_needed(area.width - 4)) for name in upper]
        if of_runs:
            upper.append("runs")
            sizes.append(of_runs)

        *tops, rest = rows(area, *sizes, 1.0)
        names = [name for name in _GRID if name != "hosts" or self._shows_hosts]
        if rest.height < 3:
            tops = [area] * len(upper)
            parts = [area] * len(names)
        elif rest.width < _LEAST_GRID[0] or rest.height < _LEAST_GRID[1]:
            parts = [rest] * len(names)
        else:
            first, second = rows(rest, 1.0, 1.0)
            parts = [*columns(first, 1.0, 1.0), *columns(second, *[1.0] * (len(names) - 2))]
        return dict(zip(map(self.tile, (*upper, *names)), (*tops, *parts), strict=True))

    @property
    def _shows_hosts(self) -> bool:
        return "hosts" in self.main_screen.cockpit.views

    def _items(self, name: str, width: int) -> list[panels.Item]:
        summary: Overview | None = self.reading.value
        items: Iterable[panels.Item] = ()
        if summary is None:
            return []

        if name == _START:
            items = panels.first_steps(self.key_of("view.graph"), self.key_of("draft.add", "graph"))
        elif name == "problems":
            staged = ((item.target.address, item.text) for item in self.main_screen.stage.all())
            items = [
                *panels.problems(summary, self.key_of("queue.requeue")),
                *panels.staged(staged),
            ]
        elif name == "runs":
            items = self._run_items(summary, width)
        elif name == "networks":
            items = panels.networks(summary, width)
        elif name == "queues":
            items = panels.queues(summary, width)
        elif name == "hosts":
            items = panels.hosts(summary.agents, summary.cpu, width)

        return panels.matching(items, self._searched)

    def _run_items(self, summary: Overview, width: int) -> list[panels.Item]:
        items = overview_runs.approvals(summary.approvals, self.key_of("look.open"))
        if error := self._runs.error:
            return [*items, panels.Item(Line((Span(error.message, Tone.BAD),)))]
        if not self._runs.is_known:
            return items
        runs, _, queued = self._runs.value
        return [*items, *overview_runs.runs(runs, self.main_screen.now(), width, queued)]

    def _below(self, name: str, width: int, height: int) -> list[Line]:
        by_name: Mapping[str, Chart] = self._charts.value or {}
        plain = self.main_screen.cockpit.ascii
        if name != "throughput":
            chart = by_name.get(_CHARTS.get(name, ""))
            if chart and name == "queues":
                chart = panels.with_present_backlog(chart, self.reading.value)
            return panels.chart_below(chart, width, height, ascii_only=plain)
        if "calls" in by_name:
            both = [by_name["calls"], by_name["duration"]]
            shown = both if height >= 16 else both[:1]
            return charts.stack(shown, width, height, ascii_only=plain)
        why = self._charts.error.message if self._charts.error else "the scheduler records it"
        return centered(f"no data yet; {why}", width, height) if self._charts.is_known else []

    def _update_titles(self, summary: Overview) -> None:
        failures = summary.failures
        notices = len(summary.findings) - summary.failures
        state = plural(failures, "problem") if failures else "no problems"
        problems = self.tile("problems")
        problems.title = [Span(state, Tone.BAD if failures else Tone.GOOD)]
        if notices:
            problems.title += [Span(f", {plural(notices, 'notice')}", Tone.WARN)]
        if self._searched:
            problems.title += [Span(" /"), Span(self._searched, Tone.MATCH)]

        key = self.key_of("look.open") if summary.findings else ""
        problems.note = [Span(key, Tone.KEY), Span(" shows the cause", Tone.DIM)] if key else []
        cuts = self._runs.value[1] if self._runs.is_known else ()
        parts = (Span(f", only {cut.part}", Tone.DIM) for cut in cuts)
        self.tile("runs").title = [Span("open and failed runs"), *parts]
        all_runs = self.key_of("view.runs")
        self.tile("runs").note = [Span(all_runs, Tone.KEY), Span(" all runs", Tone.DIM)]

        self.tile("networks").title = [Span(plural(len(summary.flows), _network_word(summary)))]
        running = sum(flow.running_concurrency for flow in summary.flows)
        desired = sum(flow.concurrency for flow in summary.flows)
        up = sum(agent.status is AgentStatus.RUNNING for agent in summary.agents)
        waiting = count_backlog(summary.queues)
        notes = {
            "networks": f"concurrency {running} of {desired}",
            "queues": f"{count(waiting)} waiting" if waiting else "",
            # The host of the database may be the one that is down.
            "hosts": f"{'?' if self._shown[1] else up} of {len(summary.agents)} up",
        }
        if len(summary.agents) > 1 and "usage" in (self._charts.value or ()):
            notes["hosts"] += f" · chart of {self._host}"
        for name, note in notes.items():
            self.tile(name).note = [Span(note, Tone.DIM)]

    def on_resize(self) -> None:
        """Draw for the new size; the first data may come before there is one."""
        self._draw()

    def staged_changed(self) -> None:
        """Show staged changes."""
        self._draw()

    def target(self) -> Target | None:
        """Return the object under the cursor."""
        item = self.outline.item
        if item is None or not item.kind:
            return None
        return Target(item.kind, item.name, item.network, item.document)

    def command(self) -> str:
        """Return the same as a command."""
        network = self.main_screen.network
        return line("flowctl", "status", *(["-n", network] if network else []))

    def memory(self) -> dict[str, Any]:
        """Keep the cursors."""
        return {**super().memory(), "keys": {name: o.key for name, o in self.outlines.items()}}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Put the cursors back."""
        super().recall(memory)
        for name, key in memory.get("keys", {}).items():
            self.outlines[name].remembered = key

    # Keys

    def tiles_changed(self) -> None:
        """Show the cursor only in the focused list."""
        for outline in self.outlines.values():
            outline.set_active(active=outline is self.outline)

    def _links(self) -> list[tuple[Tile, int, panels.Item]]:
        """Return the links of all lists, each with its number in its list."""
        return [
            (tile, number, item)
            for tile in self.regions
            for number, item in enumerate(self.outlines[tile.name].links)
        ]

    def _go(self, tile: Tile, number: int) -> None:
        self.focus_tile(tile)
        self.outline.move(number - self.outline.at)

    def _links_from_cursor(self, step: int) -> tuple[list[Any], list[Any]]:
        """Return the links after the cursor in a direction, and those up to it."""
        order = [*self.regions]
        links = self._links()[::step]
        here = order.index(self.focused_tile) * step, self.outline.at * step
        passed = sum((order.index(tile) * step, n * step) <= here for tile, n, _ in links)
        return links[passed:], links[:passed]

    def do_move(self, step: int) -> None:
        """Move the cursor; at the end of a list, to the next one."""
        for tile, number, _ in self._links_from_cursor(step)[0][:1]:
            self._go(tile, number)

    def do_edge(self, side: int) -> None:
        """Go to the first (`side` is -1) or the last (1) link of all lists."""
        for tile, number, _ in self._links()[::-side][:1]:
            self._go(tile, number)

    def do_fault(self, step: int) -> None:
        """Go to the next or previous problem."""
        ahead, behind = self._links_from_cursor(step)
        for tile, number, item in (*ahead, *behind):
            if item.is_fault:
                self._go(tile, number)
                return
        self.main_screen.show_message("no problems found", Tone.GOOD)

    def search(self, text: str) -> None:
        """Show only matching lines."""
        self._searched = text
        self._draw()
        if self.outline.item is None:
            self.do_edge(-1)
        self.main_screen.repaint_bars()

    def do_enter(self) -> None:
        """Open the cause of a problem, or else the object or the view of the line."""
        item = self.outline.item
        screen = self.main_screen
        name = self.focused_tile.name
        default_view = {"throughput": "calls", "runs": "runs"}.get(name, "")
        view = item.view if item else default_view
        if screen.stage or not (view or (item and item.processor)):
            super().do_enter()
        elif item and item.processor:
            location = ViewLocation("graph", Target("network", item.network), item.processor)
            screen.navigation.go(location, inside=True)
        else:
            screen.navigation.go(ViewLocation(view if view in screen.cockpit.views else "networks"))
