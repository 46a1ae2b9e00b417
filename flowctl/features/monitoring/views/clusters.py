"""All clusters.

Each is read by separate threads, so one that does not respond does not delay the others.
"""

from collections.abc import Mapping
from functools import partial

from flowctl.errors import FlowError
from flowctl.features.monitoring.text.clusters import Cluster, clusters
from flowctl.output.render.basics.listing import board
from flowctl.tui.core.background_reads import FeedReading, Link, PeriodicReader, ThreadPool
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.features.monitoring.services import overview
lazy from flowctl.services.access import contexts

_DRAWING_DELAY = 0.2
"""Seconds for which readings are collected, because each drawing renders all clusters."""


class Clusters(ListView):
    """A row for each context; Enter switches to it."""

    empty_text = "no contexts; `flowctl context add NAME` adds one"
    kind = "cluster"
    keeps_data = False

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self._readings: dict[str, FeedReading] = {}
        self._locations: Mapping[str, str] = {}
        self._pools: list[ThreadPool] = []
        self._feeds: list[PeriodicReader] = []
        self._is_drawing_due = False

    def listen(self) -> None:
        """Read all clusters instead of the current one."""
        cockpit = self.main_screen.cockpit
        try:
            known = contexts.list_contexts(cockpit.settings)
        except FlowError as error:
            self._deliver(FeedReading(error=error))
            return
        self._locations = {context.name: contexts.place(context) for context in known}
        for name in self._locations:
            self._readings[name] = FeedReading()
            self._watch(name)
        self._draw()

    def _watch(self, name: str) -> None:
        try:
            threads = self.main_screen.cockpit.threads_of(name)
        except FlowError as error:
            self._readings[name] = FeedReading(error=error)
            return
        self._pools.append(threads)
        deliver = partial(self.call_later, self._take, name)
        self._feeds.append(PeriodicReader(threads, overview.read, 2.0, deliver))

    def _take(self, cluster: str, now: FeedReading) -> None:
        """Show a new reading; the last known values stay if a cluster is lost."""
        before = self._readings[cluster]
        kept = now if now.value is not None else FeedReading(before.value, before.at, now.error)
        self._readings[cluster] = kept

        if not self._is_drawing_due:
            self._is_drawing_due = True
            self.set_timer(_DRAWING_DELAY, self._draw)

    def _draw(self) -> None:
        self._is_drawing_due = False
        rows = [
            Cluster(
                name,
                self._locations[name],
                reading.value,
                reading.error.message if reading.error else "",
            )
            for name, reading in self._readings.items()
        ]
        now = self.main_screen.now()
        self.reading = FeedReading(board(clusters(rows, now)), now)
        self.display_reading()

    def link(self) -> Link:
        """Always connected: each row shows the state of its own connection."""
        return Link.CONNECTED

    def read_again(self) -> None:
        """Read all of them now."""
        for feed in self._feeds:
            feed.refresh()

    def on_unmount(self) -> None:
        """Stop reading, without waiting for responses."""
        for feed in self._feeds:
            feed.stop()
        for threads in self._pools:
            threads.shutdown()

    def command(self) -> str:
        """Return the listing as a command."""
        return "flowctl context ls"

    def do_enter(self) -> None:
        """Switch to the selected cluster."""
        if self.grid.row is not None:
            self.main_screen.navigation.move(self.grid.row.name)
