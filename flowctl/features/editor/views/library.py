"""The library: its entries, each with description, parameters and code."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from flowctl.model.networks.library import LibraryEntry
from flowctl.output.render.basics.lines import Line, wrap_words
from flowctl.output.render.basics.listing import Row, board
from flowctl.output.render.networks import library as shown
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.browser import Browser
from flowctl.tui.core.detailed_list import RowPanel
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.services.editing import library
lazy from flowctl.services.networks import networks


def _wrapped(lines: Sequence[Line], width: int, _height: int) -> list[Line]:
    return [piece for row in lines for piece in wrap_words(row, width)]


class LibraryView(Browser):
    """The newest version of each entry."""

    kind = "entry"
    nouns = "entries"
    shows_one_network = True
    period = 5.0

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self._entries: dict[str, LibraryEntry] = {}
        self.networks: Sequence[str] = ()
        """The networks that an entry may be added to."""

    @property
    def entry(self) -> LibraryEntry | None:
        """The selected entry."""
        return self._entries.get(self.grid.row.name) if self.grid.row else None

    def panels(self) -> Sequence[RowPanel]:
        """Return the parameters, the code and the recipe of the selected entry."""
        return (
            RowPanel("parameters", partial(self._text_reader, shown.about_lines), _wrapped),
            RowPanel("code", partial(self._text_reader, shown.code_lines)),
            RowPanel("recipe", partial(self._text_reader, shown.recipe_lines)),
        )

    def _text_reader(self, lines: Callable[[LibraryEntry], list[Line]], row: Row) -> Read:
        entry = self._entries[row.name]
        return lambda _control: lines(entry)

    def reader(self) -> Read:
        """Read the entries and the names of the networks."""

        def read(control: Control) -> tuple[list[LibraryEntry], list[str]]:
            names = [network.name for network in networks.list_networks(control)]
            return library.list_entries(control), names

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the entries."""
        entries, names = value
        about = self.location.about
        screen = self.main_screen
        chosen = (about.network or about.name) if about else screen.network
        self.networks = [chosen] if chosen else sorted({*names, *screen.drafts.all()})
        self._entries = {entry.name: entry for entry in entries}
        super().show(board(shown.short_entries(entries, screen.now())), stale=stale)

    def target(self) -> Target | None:
        """Return nothing: entries are no objects of a network."""
        return None

    def do_enter(self) -> None:
        """Add the selected entry to a draft."""
        self.main_screen.run(self.main_screen.cockpit.registry["library.insert"])

    def command(self) -> str:
        """Return the selected entry as a command."""
        return line("flowctl", "library", *(["show", self.entry.name] if self.entry else ["ls"]))
