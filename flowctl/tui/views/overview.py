"""The overview of the cluster; each line links to its object."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from flowctl.model.summaries import Overview
from flowctl.render.basics.lines import Span
from flowctl.render.basics.tones import Tone
from flowctl.render.cluster.overview import filter_items, items, summary
from flowctl.services.monitoring import overview
from flowctl.tui.commands.navigation import LIMITED, Navigation
from flowctl.tui.core.actions import Action, Group, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import View, moves
from flowctl.tui.core.view_history import ViewPlace
from flowctl.tui.views.outline import Outline


class OverviewView(View):
    """Problems, load, networks, queues and hosts."""

    word, also = "overview", ("pulse",)
    words = "Overview: problems and causes, load, queues, hosts"
    key = "1"
    scopes = frozenset({"object", "pick", "outline"})
    period = 2.0
    lasting = True

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            *moves("outline", Group.MOVE, "first item", "last item"),
            Action("outline.next-fault", ("n",), "next problem", Group.MOVE, "outline", handler=on(OverviewView, lambda view: view.do_fault(1))),
            Action("outline.last-fault", ("N",), "previous problem", Group.MOVE, "outline", handler=on(OverviewView, lambda view: view.do_fault(-1))),
            Action("outline.limit", ("b",), "bottleneck: show what limits the network", Group.LOOK, "outline", LIMITED, handler=on(Navigation, lambda navigation: navigation.do_limit())),
        )  # fmt: skip

    def __init__(self, place: ViewPlace) -> None:
        super().__init__(place)
        self.body = self.outline = Outline()
        self._searched = ""

    def reader(self) -> Read:
        """Read the overview of the selected network, or of all."""
        network = self.main_screen.network
        return lambda control: overview.read(control, network)

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the lines."""
        assert isinstance(value, Overview)
        staged = [(change.target.address, change.text) for change in self.main_screen.stage.all()]
        found = items(
            value, self.size.width - 3, staged, self._requeue_key(), hosts=self._shows_hosts
        )
        self.outline.set_items(filter_items(found, self._searched), stale=stale)

    @property
    def _shows_hosts(self) -> bool:
        return "hosts" in self.main_screen.cockpit.views

    def _requeue_key(self) -> str:
        """Return the key that requeues dead letters; empty in read-only mode."""
        cockpit = self.main_screen.cockpit
        key = cockpit.keymap.key_label(cockpit.registry["queue.requeue"])
        return "" if cockpit.readonly else key

    def staged_changed(self) -> None:
        """Show staged changes."""
        if self.reading.value is not None:
            self.display_reading()

    def target(self) -> Target | None:
        """Return the object under the cursor."""
        item = self.outline.item
        if item is None or not item.kind:
            return None
        return Target(item.kind, item.name, item.network, item.document)

    def heading(self) -> list[Span]:
        """Show the summary."""
        summary_lines = summary(self.reading.value, hosts=self._shows_hosts)
        found = [Span(summary_lines, Tone.BAD if self.reading.value.failures else Tone.GOOD)]
        if self._searched:
            found += [Span("  /"), Span(self._searched, Tone.MATCH)]
        if self.outline.goes_on:
            found.append(Span("  ↓ more", Tone.DIM))
        return found

    def command(self) -> str:
        """Return the same as a command."""
        network = self.main_screen.network
        return line("flowctl", "status", *(["-n", network] if network else []))

    def memory(self) -> dict[str, Any]:
        """Keep the cursor."""
        return {"key": self.outline.key}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Put the cursor back."""
        self.outline.remembered = memory.get("key", "")

    def search_start(self) -> str:
        """Go on with the filter as it is."""
        return self._searched

    def search(self, text: str) -> None:
        """Show only matching lines."""
        self._searched = text
        self.staged_changed()
        self.main_screen.repaint_bars()

    def clear(self) -> bool:
        """Show all lines again."""
        had = bool(self._searched)
        self.search("")
        return had

    def on_resize(self) -> None:
        """Lay the lines out for the new width."""
        self.staged_changed()

    def do_enter(self) -> None:
        """Open the object or the view of the line."""
        item = self.outline.item
        if item is not None and item.view and not self.main_screen.stage:
            known = item.view in self.main_screen.cockpit.views
            self.main_screen.navigation.go(ViewPlace(item.view if known else "flows"))
        else:
            super().do_enter()

    def do_fault(self, step: int) -> None:
        """Go to the next or previous problem."""
        if not self.outline.move_to_fault(step):
            self.main_screen.show_message("no problems found", Tone.GOOD)
