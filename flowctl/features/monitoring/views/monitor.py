"""Pages of charts: those of a whole network, and those that users pinned in it.

Opened as `stats` for an object, the view has a further, first page with the charts of this object.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from msgspec import structs
from textual import events
from textual.geometry import Region

from flowctl.base.text.formatting import plural, with_article
from flowctl.features.monitoring.services.metrics import SampleCache
from flowctl.features.monitoring.text import stats
from flowctl.features.monitoring.views import chart_grid
from flowctl.model.addresses import split_name
from flowctl.model.cluster.charts import CHARTS, Chart
from flowctl.model.cuts import Cut
from flowctl.model.networks.pages import Pin
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.lines import line as text_line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.networks import pages
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action, Binder, Effect, Group, command, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.dashboard import Sheet, Tile, rows
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import opens
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.panels import Chooser
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.features.monitoring.services import chart_pages
lazy from flowctl.services.networks import networks

_ALL = "all charts"
"""The first page, which every network has; no other page can have this name."""
_OF_OBJECT = ""
"""The page with the charts of the object."""
_FIRST_PINNED = "main"
_MEASURED = frozenset(CHARTS) - {"cluster"}
"""The kinds of objects that have metrics."""
_OF_PROCESSORS = CHARTS["processor"]
_LEAST_READ = 9
_NO_METRICS = "No metrics yet. The scheduler records them while it runs."


class _Reading(NamedTuple):
    network: str
    pages: pages.Pages
    """`_ALL` and the pinned ones."""
    charts: Mapping[Pin, Chart | None]
    """The visible charts."""
    of_object: tuple[Chart, ...] = ()
    object_pin: Pin | None = None
    """Names the object; None if its charts cannot be pinned."""
    cuts: tuple[Cut, ...] = ()
    """Why `of_object` lacks charts."""


class Monitor(chart_grid.ChartGrid):
    """A row of page names, and the charts of the present page."""

    shows_one_network = True

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        move = Binder(Monitor, Group.MOVE, "grid")
        edit = Binder(Monitor, Group.CHANGE, "monitor")

        return (
            *chart_grid.ACTIONS,
            Action(
                "look.stats",
                ("s",),
                "charts over time",
                Group.LOOK,
                "pick",
                _MEASURED,
                handler=opens("stats"),
            ),
            Action(
                "charts.pin",
                ("A",),
                "add the chart to a page, which is stored with the network",
                Group.CHANGE,
                "grid",
                frozenset(CHARTS),
                handler=on(Monitor, Monitor.do_pin),
            ),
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
                handler=on(Monitor, Monitor.do_metric),
            ),
            move("page.next", ">", "next page of charts", lambda view: view.do_next_page(1)),
            move(
                "page.previous", "<", "previous page of charts", lambda view: view.do_next_page(-1)
            ),
            edit("page.unpin", "D", "delete the chart from the page", Monitor.do_unpin),
            edit("page.rename", "M", "move the page to a new name: rename", Monitor.do_rename_page),
            edit("page.delete", "", "delete the page", Monitor.do_delete_page),
        )

    def __init__(self, location: ViewLocation) -> None:
        self._strip = Sheet(self._page_names)
        self._names = Tile("pages", self._strip)
        self._object = location.about if location.view == "stats" else None
        super().__init__(location, stats.SPANS[1 if self._object else 0], self._names)
        self._set_page(_OF_OBJECT if self._object else _ALL)
        self._metric = _OF_PROCESSORS[0]
        self._found = _Reading("", {_ALL: ()}, {})
        self._sought = location.filter or (location.about.name if location.about else "")
        """The processor to select when the data arrives."""

    def _set_page(self, page: str) -> None:
        """Choose a page. On that of the object, the keys act on the object instead of the page."""
        self._page = page
        self.view_name = "stats" if page == _OF_OBJECT else "monitor"
        self.empty = _NO_METRICS if page == _OF_OBJECT else "No networks yet."

    @property
    def _page_order(self) -> list[str]:
        return [*([_OF_OBJECT] if self._object else []), *self._found.pages]

    @property
    def _pins(self) -> tuple[Pin, ...]:
        return self._found.pages.get(self._page, ())

    def reader(self) -> Read:
        """Read the pages, and the charts that are visible."""
        if self._object and self._page == _OF_OBJECT:
            return partial(_read_object, self._object, self.minutes, self.main_screen.network)

        about = self.location.about
        named = about and (about.name if about.kind == "network" else split_name(about.address)[0])
        if self._object:
            named = self._found.network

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
        if self._page not in self._page_order:
            is_renamed = len(before.pages) == len(value.pages)
            self._turn_to([*value.pages][[*before.pages].index(self._page)] if is_renamed else _ALL)
        if sought := [
            n for n, pin in enumerate(self._pins) if pin.name and pin.name == self._sought
        ]:
            self.cursor = sought[0]
        self._sought = ""
        self._show_page()

    def _show_page(self) -> None:
        network, _, charts, of_object, *_ = self._found
        if self._page == _OF_OBJECT:
            self.show_charts([*map(stats.titled, of_object)])
        else:
            self.show_charts([stats.pinned(pin, network, charts.get(pin)) for pin in self._pins])

        self._strip.draw()

    def _turn_to(self, page: str) -> None:
        self._set_page(page)
        self.cursor = 0
        self.first = 0
        self.read_again()

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Put the names of the pages above the charts, except in a split view."""
        if self.is_beside:
            return super().place_tiles(area)

        top, rest = rows(area, 3, 1.0)
        self._names.title = [Span(f"{self._found.network} pages".strip())]
        self._names.title += [Span(f"; {cut.note}", Tone.WARN) for cut in self._found.cuts]
        return {**super().place_tiles(rest), self._names: top}

    def scrolled(self) -> None:
        """Read the charts that are visible now."""
        super().scrolled()
        if self._page != _OF_OBJECT:
            self.read_again()

    def tab_locations(self) -> list[ViewLocation]:
        """Return none: the pages take the place of tabs."""
        return []

    def _label(self, page: str) -> str:
        about = self._object
        return (
            f"{self.main_screen.words.of(about.kind)} {about.name}" if about and not page else page
        )

    def _visible_names(self, width: int) -> list[str]:
        """Return the names of the pages; the first are dropped until the present one fits."""
        names = self._page_order
        while (
            names[0] != self._page
            and sum(len(self._label(n)) + 2 for n in names[: names.index(self._page) + 1]) > width
        ):
            del names[0]
        return names

    def _page_names(self, width: int, _height: int) -> list[Line]:
        """Return the names of the pages and, at the right, the keys for this one."""
        spans = [
            Span(f"[{self._label(name)}]", Tone.HERE)
            if name == self._page
            else Span(f" {self._label(name)} ")
            for name in self._visible_names(width)
        ]

        offered = {"page.unpin": "unpin", "page.rename": "rename"}
        if self._page == _ALL:
            offered = {"monitor.metric": "next metric", "charts.pin": "pin to a page"}
        if self._page == _OF_OBJECT:
            offered = {"charts.pin": "pin to a page"}
        if len(self._page_order) > 1:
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
                if (x := x - len(self._label(name)) - 2) < 0:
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
        since = "--since", f"{self.minutes:g}m"
        if self._object and self._page == _OF_OBJECT:
            return line("flowctl", "top", f"{self._object.kind}/{self._object.address}", *since)

        network = self._found.network
        page = self._page
        address = f"network/{network}" if page == _ALL else f"page/{network}/{page}"
        return line("flowctl", "top", address, *since) if network else ""

    def memory(self) -> dict[str, Any]:
        """Keep the page and the chart of processors."""
        return {**super().memory(), "page": (self._page, self._metric, self._found)}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        super().recall(memory)
        if "page" in memory:
            page, self._metric, self._found = memory["page"]
            self._set_page(page)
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
        names = self._page_order
        self._turn_to(names[(names.index(self._page) + step) % len(names)])
        self._show_page()

    def do_pin(self) -> None:
        """Pin the selected chart to a page."""
        if not self.charts:
            self.main_screen.show_message("there is no chart to pin", Tone.WARN)
        elif self._page == _OF_OBJECT:
            self._pin_of_object(self._found.of_object[self.cursor])
        else:
            self._choose_page(self._pins[self.cursor])

    def _pin_of_object(self, chart: Chart) -> None:
        screen = self.main_screen
        pin = self._found.object_pin
        if pin is None:
            noun = self._object and screen.words.of(self._object.kind)
            why = f"the charts of this {noun} cannot be pinned; pin those of a processor"
            screen.show_message(why, Tone.WARN)
        elif not self._found.network:
            owner = with_article(screen.words.network)
            why = f"pages belong to {owner}: choose one with {self.key_of('context')}"
            screen.show_message(why, Tone.WARN)
        else:
            field = "value" if chart.is_value else "chart"
            self._choose_page(structs.replace(pin, **{field: chart.name}))

    def _choose_page(self, pin: Pin) -> None:
        """Pin a chart to the page that the user selects or names."""
        known = {name: pins for name, pins in self._found.pages.items() if name != _ALL}

        def option(page: str) -> tuple[Line, Callable[[], None]]:
            note = plural(len(known[page]), "chart") if page in known else "new page"
            shown = text_line((page, Tone.NAME), (f"  {note}", Tone.DIM))
            return shown, partial(self._change, "pin", page, pages.pin, chart=pin)

        def options(text: str) -> list[tuple[Line, Callable[[], None]]]:
            typed = text.strip() or ("" if known else _FIRST_PINNED)
            matches = [page for page in known if typed.lower() in page.lower()]
            matches.sort(key=lambda page: page != typed)
            return [*map(option, matches if not typed or typed in known else [*matches, typed])]

        chooser = Chooser(f"Pin the chart to a page of {self._found.network}", options)
        chooser.foot = "type a name for a new page   Enter pin   Esc close"
        chooser.most = 6
        self.main_screen.open_panel(chooser)

    def _is_pinned(self) -> bool:
        """Return whether the present page can be changed; if not, show why."""
        if self._page == _ALL:
            self.main_screen.show_message("only pages of pinned charts can be changed", Tone.WARN)
        return self._page != _ALL

    def do_unpin(self) -> None:
        """Remove the selected chart from the page."""
        if self._is_pinned():
            self._change("unpin", self._page, pages.unpin, chart=self._pins[self.cursor])

    def do_delete_page(self) -> None:
        """Delete the page after a confirmation."""
        if self._is_pinned():
            self._change("delete", self._page, pages.delete)

    def do_rename_page(self) -> None:
        """Request a new name for the page."""

        def done(text: str) -> None:
            if text.strip() not in ("", self._page):
                self._change("rename", self._page, pages.rename, new=text.strip())

        if self._is_pinned():
            self.main_screen.open_prompt(Question(f"rename page {self._page} to: ", done))

    def _change(self, verb: str, page: str, service: Callable[..., str], **more: object) -> None:
        """Change a page, with the checks, the confirmation and the undo of all changes."""
        network = self._found.network

        def act(control: Control, _target: Target, _argument: str) -> str:
            return service(control, network=network, page=page, **more)

        effect = Effect(command("edit network", lambda *_: [network]), act, verb, is_atomic=True)
        danger = Danger.MODERATE if verb == "delete" else Danger.MILD
        description = f"{verb} the page of charts"
        action = Action(f"page.{verb}", (), description, Group.CHANGE, danger=danger, effect=effect)
        self.main_screen.action_runner.start_with(action, [Target("page", page, network)])


def _read_object(about: Target, minutes: float, chosen: str, control: Control) -> _Reading:
    """Return the charts of an object, with the pages of its network.

    For a host, that is the chosen or the only network.
    """
    if about.kind not in _MEASURED:
        return _Reading("", {_ALL: ()}, {})

    address = chart_pages.address_of(control, about.kind, about.address)
    charts, cuts = chart_pages.of_object(control, about.kind, address, minutes)
    own_network, pin = chart_pages.pin_of(control, about.kind, address) or (about.network, None)

    names = [network.name for network in networks.list_networks(control)]
    network = own_network or chosen or (names[0] if len(names) == 1 else "")
    pinned = pages.of(control, network) if network in names else {}
    return _Reading(network, {_ALL: (), **pinned}, {}, tuple(charts), pin, cuts)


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
