"""Charts of the metrics of one object, and of the numbers that its calls return or emit."""

from __future__ import annotations

from typing import Any, NamedTuple

from msgspec import structs

from flowctl.base.text.formatting import with_article
from flowctl.features.monitoring.services import chart_pages
from flowctl.features.monitoring.text import stats
from flowctl.features.monitoring.views import chart_grid
from flowctl.model.cluster.charts import CHARTS, Chart
from flowctl.model.networks.pages import Pin
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.networks import networks, pages
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import opens
from flowctl.tui.core.view_history import ViewLocation

MEASURED = frozenset(CHARTS) - {"cluster"}
"""The kinds of objects that have metrics."""


class _Reading(NamedTuple):
    charts: list[Chart]
    pin: Pin | None = None
    """Names the object; None if its charts cannot be pinned."""
    network: str = ""
    pages: pages.Pages = {}


class Stats(chart_grid.ChartGrid):
    """The charts of one object."""

    view_name = "stats"
    aliases = ("charts",)
    summary = "Charts of the metrics of one object"
    scopes = chart_grid.ChartGrid.scopes | {"object"}
    needs_object = True

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            Action(
                "look.stats",
                ("s",),
                "charts over time",
                Group.LOOK,
                "pick",
                MEASURED,
                handler=opens("stats"),
            ),
            *chart_grid.ACTIONS,
        )

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location, stats.SPANS[1])

    @property
    def about(self) -> Target:
        """The object."""
        assert self.location.about is not None
        return self.location.about

    def reader(self) -> Read:
        """Read its charts."""
        about = self.about
        minutes = self.minutes
        network = self.main_screen.network
        return lambda control: _read(control, about, minutes, network)

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the charts."""
        self.show_charts([*map(stats.titled, value.charts)])

    def command(self) -> str:
        """Return the same as a command."""
        about = self.about
        since = f"{self.minutes:g}m"
        return line("flowctl", "top", f"{about.kind}/{about.address}", "--since", since)

    def do_pin(self) -> None:
        """Pin the selected chart to a page."""
        reading: _Reading | None = self.reading.value
        if not reading or not reading.charts:
            why = "there is no chart to pin"
        elif reading.pin is None:
            noun = self.main_screen.words.of(self.about.kind)
            why = f"the charts of this {noun} cannot be pinned; pin those of a processor"
        elif not reading.network:
            owner = with_article(self.main_screen.words.network)
            why = f"pages belong to {owner}: choose one with {self.key_of('context')}"
        else:
            chart = reading.charts[self.cursor]
            pin = structs.replace(
                reading.pin, **{"value" if chart.is_value else "chart": chart.name}
            )
            self.choose_page(reading.network, reading.pages, pin)
            return
        self.main_screen.show_message(why, Tone.WARN)


def _read(control: Control, about: Target, minutes: float, chosen: str) -> _Reading:
    """Return the charts, and where they can be pinned.

    Those of a host are pinned in the chosen or the only network.
    """
    if about.kind not in MEASURED:
        return _Reading([])
    address = chart_pages.address_of(control, about.kind, about.address)
    charts = chart_pages.of_object(control, about.kind, address, minutes)
    if not (place := chart_pages.pin_of(control, about.kind, address)):
        return _Reading(charts)
    names = [network.name for network in networks.list_networks(control)]
    network = place[0] or chosen or (names[0] if len(names) == 1 else "")
    return _Reading(
        charts, place[1], network, pages.of(control, network) if network in names else {}
    )
