"""The graph of a network as a dashboard, with panels that follow the selection.

The graph and each panel are tiles of a `Dashboard`; tiles in the same region are tabs. This module
places them and decides when they read. `selection_panels.py` has their contents.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from textual.geometry import Region
from textual.timer import Timer

from flowctl.features.graph.drawing.cursor import Side
from flowctl.features.graph.views.drafted_view import DraftedView
from flowctl.features.graph.views.selection_panels import SelectionPanels
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.dashboard import PAUSE, Dashboard, Sheet, Tile, columns, rows
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.textual_internals import call_after

MEDIUM, LARGE = (110, 26), (170, 42)
"""The least columns and rows for three panels, and for the live log and the hosts."""
_LEAST_PANEL = 8
_LEAST_GRAPH = 7
"""The least rows of the graph, as `_LEAST_PANEL` is of a panel."""
_LOWEST = 9
"""The rows of the live log and the hosts, at the bottom of a large screen."""
_HANDFUL, _SQUEEZED_PANEL = 5, 6
"""On a small screen, the panel gives up rows for more processors, so that all show their state."""
_FEW = 8
"""Networks with more processors may take more of the screen."""
_OPENS = {"charts": "stats", "calls": "calls", "errors": "errors", "log": "logs"}
"""The view that Enter opens from a panel."""


class PanelledView(DraftedView, Dashboard):
    """The graph above panels about the selected processor, socket or plug."""

    scopes = DraftedView.scopes | {"dashboard"}

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.panels = SelectionPanels(self, self.key_of, self._redraw_panels)
        sheets = {name: Sheet(partial(self._content, name)) for name in self.panels.contents}
        self.set_tiles(Tile("graph", self.graph_widget), *(Tile(*item) for item in sheets.items()))
        self._sheets = sheets
        self._selected: tuple[Target | None, bool] = None, False
        """The selection, and whether it fails."""
        self._covered: Tile | None = None
        """The tab that was in front before a failing card was selected."""
        self._pause: Timer | None = None

    # Layout

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Give the graph the rows that it needs, and the panels the rest."""
        views = self.main_screen.cockpit.views
        names = ["charts", "calls", "errors", "log"] if not self.trial else []
        names = ["state", *(name for name in names if _OPENS[name] in views), "code"]
        if self.seen is None or not self.seen.topology.processors:
            names = ["state"]
        if area.height < _LEAST_PANEL + _LEAST_GRAPH:
            return dict.fromkeys(map(self.tile, ("graph", *names)), area)
        lowest: dict[str, Region] = {}
        if _has_room(area, LARGE) and "log" in names:
            area, below = rows(area, 1.0, _LOWEST)
            shares = (2.0, 1.0) if "hosts" in views else (1.0,)
            lowest = dict(zip(("live log", "hosts"), columns(below, *shares), strict=False))
        top, rest = rows(area, self._graph_rows(area), 1.0)
        parts = columns(rest, *[1.0] * (min(3, len(names)) if _has_room(area, MEDIUM) else 1))
        panel_regions = {name: parts[min(n, len(parts) - 1)] for n, name in enumerate(names)}
        return {
            self.tile(name): at for name, at in {"graph": top, **panel_regions, **lowest}.items()
        }

    def _graph_rows(self, area: Region) -> int:
        cards = len(self.seen.topology.processors) if self.seen else 0
        if self.seen and self.seen.sketch.graph.of_tasks:
            cards = len(self.seen.topology.sockets)
        is_large = cards > _FEW
        most = min(area.height - _LEAST_PANEL, round(area.height * (0.7 if is_large else 0.55)))
        if self.trial or area.height < MEDIUM[1]:
            most = area.height - _LEAST_PANEL
        if area.height < MEDIUM[1] and cards > _HANDFUL:
            most = area.height - _SQUEEZED_PANEL
        return max(_LEAST_GRAPH, self.graph_widget.rows_needed(area.width - 4, most - 2) + 2)

    # Following the selection

    def _content(self, name: str, width: int, height: int) -> Sequence[Line]:
        feed = self.panels.feeds.get(name)
        if feed and name != "state" and feed.error:
            return centered(feed.error.message, width, height, Tone.BAD)
        if self.seen is None or (feed and name != "state" and not feed.is_known):
            return []
        return self.panels.contents[name](width, height)

    def _redraw_panels(self, *names: str) -> None:
        for name in names or self._sheets:
            self._sheets[name].draw()
        self.draw_frames()

    def paint_frame(self) -> None:
        """Follow the selection; called whenever it, or anything else here, may have changed."""
        if self.seen is not None and self.is_attached:
            target = self.target()
            selected = target, bool(target and target.is_failing and not self.trial)
            self.lay_out()
            if self.regions and selected != self._selected:
                self._select(*selected)
            self._update_titles(target)
            self._sheets["state"].draw()
        super().paint_frame()

    def _select(self, target: Target | None, fails: bool) -> None:
        before, failed = self._selected
        self._selected = target, fails
        errors = self.tile("errors")
        if fails and not failed and errors in self.regions:
            self._covered = next((tab for tab in self.tabs(errors) if tab in self.shown), None)
            self.bring_to_front(errors)
        elif failed and not fails and self._covered and errors in self.shown:
            self.bring_to_front(self._covered)
        if target != before:
            if self._pause:
                self._pause.stop()
            self._pause = call_after(self, PAUSE, self._follow) if before else None
            if before is None:
                self._follow()

    def _follow(self) -> None:
        self._pause = None
        self.panels.select(self.target())
        for sheet in self._sheets.values():
            sheet.top = 0
        self._sheets["code"].draw()
        self._poll()

    def _update_titles(self, target: Target | None) -> None:
        graph = self.tile("graph")
        state = self.tile("state")
        graph.title = self.heading()
        graph.note = self.totals()
        state.title = [Span(self.panels.title(target))]
        has_tabs = state in self.regions and len(self.tabs(state)) > 1
        named = [Span(state.title[0].text, Tone.NAME)] if has_tabs or self.enlarged else []
        for name in (*_OPENS, "code"):
            self.tile(name).note = named
        state.note = list(named) if has_tabs else []
        self.tile("charts").note = named or self.panels.chart_span()

    def totals(self) -> list[Span]:
        """Return the note of the graph's frame."""
        return []

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the graph, and update the panels whose data may have changed."""
        before = self.seen
        super().show(value, stale=stale)
        is_same = before and (before.reading, before.topology) == (value.reading, value.topology)
        # A large network costs more to read.
        at_rest = min(6.0, 2.0 + len(value.topology.processors) / 50)
        self.pace(has_changed=not is_same, at_rest=at_rest)
        # The errors name the number of dead letters, and a slow read must not leave those of
        # another object.
        self._redraw_panels("errors", *(n for n, f in self.panels.feeds.items() if not f.is_known))
        if not is_same:  # the charts end at the counts of the card
            self._sheets["charts"].draw()
        if not stale:
            self._poll(ticks=1)

    def tiles_changed(self) -> None:
        """Read the data of panels that became visible."""
        self._poll()

    def _poll(self, ticks: int = 0) -> None:
        if self._pause is None and self._selected[0] is not None:
            self.panels.poll([tile.name for tile in self.shown], ticks)

    def staged_changed(self) -> None:
        """Show the code of the draft, too."""
        super().staged_changed()
        self._sheets["code"].draw()

    def read_again(self) -> None:
        """Read the graph again, and then the panels."""
        self.pace(has_changed=True)
        super().read_again()
        for feed in self.panels.feeds.values():
            feed.expire()

    # Keys

    def _sheet(self) -> Sheet | None:
        return self._sheets.get(self.focused_tile.name)

    def do_walk(self, side: Side) -> None:
        """Scroll the focused panel up or down; otherwise select the next item."""
        if (sheet := self._sheet()) and side in (Side.UP, Side.DOWN):
            sheet.move(1 if side == Side.DOWN else -1)
        else:
            super().do_walk(side)

    def do_page(self, part: float) -> None:
        """Move by a part of the focused panel."""
        (Dashboard if self._sheet() else DraftedView).do_page(self, part)

    def do_edge(self, side: int) -> None:
        """Go to the beginning or the end of the focused panel."""
        (Dashboard if self._sheet() else DraftedView).do_edge(self, side)

    def do_open(self, view_name: str) -> None:
        """Open a view; the failures of a card are shown in their panel, enlarged."""
        errors = self.tile("errors")
        if view_name == "errors" and errors in self.regions and self.focused_tile is not errors:
            self.show_only(errors)
        else:
            super().do_open(view_name)

    def show_details(self) -> None:
        """Enlarge the failures of the selection, or its state if it has none."""
        target = self.target()
        errors = self.tile("errors")
        fails = target is not None and target.is_failing and errors in self.regions
        self.show_only(errors if fails else self.tile("state"))

    def explain(self) -> None:
        """Show the state of the selection with its advice."""
        self.paint_frame()  # a failing card brings its errors to the front first
        self.enlarged = False
        state = self.tile("state")
        is_covered = self.regions.get(state) == self.regions.get(self.tile("graph"))
        self.bring_to_front(state)
        self.focus_tile(state if is_covered else self.tile("graph"))

    def open_tile(self) -> bool:
        """Open the full view of what the focused panel shows; return whether there is one."""
        name = self.focused_tile.name
        screen = self.main_screen
        subject = self.panels.subject
        target = self.target()
        if name == "graph" or target is None or screen.stage:
            return False
        if target.kind == "plug" and name in ("calls", "errors", "log"):
            target = Target("socket", subject.socket, subject.network)
        if name == "code":
            screen.run(screen.cockpit.registry["draft.code" if self.draft else "look.edit"])
        elif name in ("live log", "hosts"):
            screen.navigation.go(ViewLocation("logs" if name != "hosts" else name), inside=True)
        else:
            about = Target(target.kind, target.name, target.network)
            screen.navigation.go(ViewLocation(_OPENS.get(name, "describe"), about), inside=True)
        return True

    def memory(self) -> dict[str, Any]:
        """Keep the selection and the panels."""
        return super().memory() | Dashboard.memory(self)

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        super().recall(memory)
        Dashboard.recall(self, memory)

    def clear(self) -> bool:
        """Return to the graph among all panels, before anything in it is cleared."""
        if self._sheet() is None:
            return super().clear()
        self.enlarged = False
        self.focus_tile(self.tile("graph"))
        return True


def _has_room(area: Region, least: tuple[int, int]) -> bool:
    return area.width >= least[0] and area.height >= least[1]
