"""The charts of a whole network, and the pages of charts that users pinned in it."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

from textual import events
from textual.geometry import Region

from flowctl.features.monitoring.services import chart_pages
from flowctl.features.monitoring.services.metrics import SampleCache
from flowctl.features.monitoring.text import stats
from flowctl.features.monitoring.views.chart_grid import ChartGrid
from flowctl.model.addresses import split_name
from flowctl.model.cluster.charts import CHARTS, Chart
from flowctl.model.networks.pages import Pin
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.networks import networks, pages
from flowctl.tui.core.actions import Action, Group, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.dashboard import Sheet, Tile, rows
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import opens
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.prompt import Question

_ALL = "all charts"
"""The first page, which every network has; no other page can have this name."""
_OF_PROCESSORS = CHARTS["processor"]
_LEAST_READ = 9


class _Reading(NamedTuple):
    network: str
    pages: pages.Pages
    """`_ALL` and the pinned ones."""
    charts: Mapping[Pin, Chart | None]
    """The visible charts."""


class Monitor(ChartGrid):
    """A row of page names, and the charts of the present page."""

    view_name = "monitor"
    aliases = ("pages",)
    summary = "Charts of an app or network, and its pinned pages"
    key = "%"
    accepts_object = shows_one_network = True
    empty = "No networks yet."

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            Action(
                "monitor.open",
                ("enter", "s"),
                "all charts of the object of the chart",
                Group.LOOK,
                "monitor",
                handler=opens("stats"),
            ),
            Action(
                "monitor.metric",
                ("c",),
                f"chart of each processor: {', '.join(_OF_PROCESSORS)}",
                Group.LOOK,
                "monitor",
                handler=on(Monitor, lambda view: view.do_metric()),
            ),
            Action(
                "page.next",
                (">",),
                "next page of charts",
                Group.MOVE,
                "monitor",
                handler=on(Monitor, lambda view: view.do_next_page(1)),
            ),
            Action(
                "page.previous",
                ("<",),
                "previous page of charts",
                Group.MOVE,
                "monitor",
                handler=on(Monitor, lambda view: view.do_next_page(-1)),
            ),
            Action(
                "page.unpin",
                ("X",),
                "remove the chart from the page",
                Group.CHANGE,
                "monitor",
                handler=on(Monitor, lambda view: view.do_unpin()),
            ),
            Action(
                "page.rename",
                ("M",),
                "rename the page",
                Group.CHANGE,
                "monitor",
                handler=on(Monitor, lambda view: view.do_rename_page()),
            ),
            Action(
                "page.delete",
                ("D",),
                "delete the page",
                Group.CHANGE,
                "monitor",
                handler=on(Monitor, lambda view: view.do_delete_page()),
            ),
        )

    def __init__(self, location: ViewLocation) -> None:
        self._strip = Sheet(self._page_names)
        self._names = Tile("pages", self._strip)
        super().__init__(location, stats.SPANS[0], self._names)
        self._page = _ALL
        self._metric = _OF_PROCESSORS[0]
        self._found = _Reading("", {_ALL: ()}, {})
        self._sought = location.filter or (location.about.name if location.about else "")
        """The processor to select when the data arrives."""

    @property
    def _pins(self) -> tuple[Pin, ...]:
        return self._found.pages[self._page]

    def reader(self) -> Read:
        """Read the pages, and the charts that are visible."""
        about = self.location.about
        named = about and (about.name if about.kind == "network" else split_name(about.address)[0])
        # Before the first data, and on a new page, it is not known yet how many fit.
        visible = slice(self.first, self.first + max(self.visible_count, _LEAST_READ))
        network = named or self.main_screen.network
        return partial(
            _read, network, self._page, self._metric, visible, self.minutes, SampleCache()
        )

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the present page.

        If it is gone, show the one in its place, which may be itself with a new name.
        """
        before = self._found
        self._found = value
        if self._page not in value.pages:
            is_renamed = len(before.pages) == len(value.pages)
            self._turn_to([*value.pages][[*before.pages].index(self._page)] if is_renamed else _ALL)
        if sought := [
            n for n, pin in enumerate(self._pins) if pin.name and pin.name == self._sought
        ]:
            self.cursor = sought[0]
        self._sought = ""
        self._show_page()

    def _show_page(self) -> None:
        network, _, charts = self._found
        self.show_charts([stats.pinned(pin, network, charts.get(pin)) for pin in self._pins])
        self._strip.draw()

    def _turn_to(self, page: str) -> None:
        self._page = page
        self.cursor = 0
        self.first = 0
        self.read_again()

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Put the names of the pages above the charts."""
        top, rest = rows(area, 3, 1.0)
        self._names.title = [Span(f"{self._found.network} pages".strip())]
        return {**super().place_tiles(rest), self._names: top}

    def scrolled(self) -> None:
        """Read the charts that are visible now."""
        super().scrolled()
        self.read_again()

    def _visible_names(self, width: int) -> list[str]:
        """Return the names of the pages; the first are dropped until the present one fits."""
        names = [*self._found.pages]
        while (
            names[0] != self._page
            and sum(len(n) + 2 for n in names[: names.index(self._page) + 1]) > width
        ):
            del names[0]
        return names

    def _page_names(self, width: int, _height: int) -> list[Line]:
        """Return the names of the pages and, at the right, the keys for this one."""
        spans = [
            Span(f"[{name}]", Tone.HERE) if name == self._page else Span(f" {name} ")
            for name in self._visible_names(width)
        ]
        offered = {"page.unpin": "unpin", "page.rename": "rename", "page.delete": "delete page"}
        if self._page == _ALL:
            offered = {"monitor.metric": "next metric", "charts.pin": "pin to a page"}
        if len(self._found.pages) > 1:
            offered = {"page.next": "next page", **offered}
        keys = [
            span
            for name, label in offered.items()
            if (key := self.key_of(name))
            for span in (Span(f"  {key}", Tone.KEY), Span(f" {label}", Tone.DIM))
        ]
        room = width - sum(len(span.text) for span in spans + keys)
        return [Line((*spans, Span(" " * room), *keys) if room >= 0 else tuple(spans))]

    def on_click(self, event: events.Click) -> None:
        """Show the page whose name is under the pointer."""
        region = self._strip.region
        if self._strip.display and region.contains_point(event.screen_offset):
            x = event.screen_x - region.x
            for step, name in enumerate(names := self._visible_names(region.width)):
                if (x := x - len(name) - 2) < 0:
                    self.do_next_page(step - names.index(self._page))
                    break

    def target(self) -> Target | None:
        """Return the object of the selected chart."""
        if self.cursor >= len(self._pins):
            return self.location.about
        pin = self._pins[self.cursor]
        network = self._found.network
        return Target(pin.kind, pin.name or network, network if pin.name else "")

    def command(self) -> str:
        """Return the same as a command."""
        network = self._found.network
        page = self._page
        address = f"network/{network}" if page == _ALL else f"page/{network}/{page}"
        return line("flowctl", "top", address, "--since", f"{self.minutes:g}m") if network else ""

    def memory(self) -> dict[str, Any]:
        """Keep the page and the chart of processors."""
        return {**super().memory(), "page": (self._page, self._metric, self._found)}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        super().recall(memory)
        if "page" in memory:
            self._page, self._metric, self._found = memory["page"]
            self._sought = ""

    def do_metric(self) -> None:
        """Show the next chart of each processor."""
        self._metric = _OF_PROCESSORS[
            (_OF_PROCESSORS.index(self._metric) + 1) % len(_OF_PROCESSORS)
        ]
        if self._page != _ALL:
            self._turn_to(_ALL)
        self.cursor = max(self.cursor, len(CHARTS["network"]))
        self.read_again()

    def do_next_page(self, step: int) -> None:
        """Show another page."""
        names = [*self._found.pages]
        self._turn_to(names[(names.index(self._page) + step) % len(names)])
        self._show_page()

    def do_pin(self) -> None:
        """Pin the selected chart to a page."""
        if self._pins:
            known = {name: pins for name, pins in self._found.pages.items() if name != _ALL}
            self.choose_page(self._found.network, known, self._pins[self.cursor])

    def _is_pinned(self) -> bool:
        """Return whether the present page can be changed; if not, show why."""
        if self._page == _ALL:
            self.main_screen.show_message("only pages of pinned charts can be changed", Tone.WARN)
        return self._page != _ALL

    def do_unpin(self) -> None:
        """Remove the selected chart from the page."""
        if self._is_pinned():
            self._change("unpin", pages.unpin, chart=self._pins[self.cursor])

    def do_delete_page(self) -> None:
        """Delete the page after a confirmation."""
        if self._is_pinned():
            self._change("delete", pages.delete)

    def do_rename_page(self) -> None:
        """Request a new name for the page."""

        def done(text: str) -> None:
            if text.strip() not in ("", self._page):
                self._change("rename", pages.rename, new=text.strip())

        if self._is_pinned():
            self.main_screen.open_prompt(Question(f"rename page {self._page} to: ", done))

    def _change(self, verb: str, service: Any, **more: object) -> None:
        network = self._found.network
        page = self._page
        self.change_page(verb, network, page, partial(service, network=network, page=page, **more))


def _read(
    network: str,
    page: str,
    metric: str,
    visible: slice,
    minutes: float,
    samples: SampleCache,
    control: Control,
) -> _Reading:
    """Return the pages of a network, or of the first one, with one page's visible charts."""
    network = network or next((record.name for record in networks.list_networks(control)), "")
    if not network:
        return _Reading("", {_ALL: ()}, {})
    all_pages = {
        _ALL: chart_pages.of_network(control, network, metric),
        **pages.of(control, network),
    }
    pins = all_pages.get(page, ())[visible]
    return _Reading(network, all_pages, chart_pages.read(control, network, pins, minutes, samples))
