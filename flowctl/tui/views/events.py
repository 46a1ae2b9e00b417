"""The feeds of events and of changes."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from flowctl.output.presenters import wording
from flowctl.output.presenters.history import change_table
from flowctl.output.presenters.records import event_table
from flowctl.output.render.basics.kinds import is_kind
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.lines import line as words_line
from flowctl.output.render.basics.listing import Board, board
from flowctl.output.render.basics.searches import RowFilter, reverse
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.cluster.event_feed import feed
from flowctl.services.control import Control
from flowctl.tui.core.actions import Action, Binder, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.services.networks import undo
lazy from flowctl.services.records import events

_ROWS = 500
_CHANGE = frozenset({"change"})


class EventList(ListView):
    """A table with the newest row first; while following, the cursor stays there."""

    scopes = ListView.scopes | {"feed"}

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.following = True

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the rows, and select the newest while following."""
        super().show(value, stale=stale)
        if self.following:
            self.grid.at = 0
            self.grid.draw()

    def heading(self) -> list[Span]:
        """Show whether new entries are followed."""
        return [
            *super().heading(),
            Span("  following", Tone.GOOD)
            if self.following
            else Span("  paused: s follows", Tone.WARN),
        ]

    @property
    def streams(self) -> bool:
        """Whether new entries are followed."""
        return self.following

    def memory(self) -> dict[str, Any]:
        """Keep whether new entries are followed."""
        return {**super().memory(), "following": self.following}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore the state."""
        super().recall(memory)
        self.following = memory.get("following", True)

    def do_other(self) -> None:
        """Switch between events and changes."""
        self.main_screen.navigation.do_view("history" if self.kind == "event" else "events")

    def do_follow(self) -> None:
        """Follow new entries, or pause."""
        self.following = not self.following
        if self.following:
            self.do_edge(-1)
        self.main_screen.repaint_bars()

    def do_move(self, step: int) -> None:
        """Move the cursor; leaving the newest row pauses."""
        super().do_move(step)
        self.following = self.grid.at == 0 and self.following
        self.main_screen.repaint_bars()

    def do_page(self, part: float) -> None:
        """Move by a part of the page."""
        super().do_page(part)
        self.following = self.grid.at == 0 and self.following
        self.main_screen.repaint_bars()


class Events(EventList):
    """A row for each event; Enter opens its object."""

    kind = "event"
    empty_text = "no events; daemons record here what they start, stop and notice"

    def reader(self) -> Read:
        """Read the newest events, of one object or of all."""
        about = self.location.about
        scope = self.main_screen.network
        if about is None:
            query = events.EventQuery(network=scope)
        elif about.kind == "network":
            query = events.EventQuery(network=about.name)
        else:
            query = events.EventQuery(kind=about.kind, object=about.name, network=about.network)
        return partial(_events, query, self.row_search())

    def listing_command(self) -> str:
        """Return the command without following."""
        return self.command().replace(" -f", "", 1)

    def do_enter(self) -> None:
        """Open the object of the event."""
        row = self.grid.row
        if self.main_screen.stage or row is None:
            super().do_enter()
            return
        kind = str(row.document["kind"])
        name = str(row.document["object"])
        if is_kind(kind):
            about = Target(kind, name, str(row.document.get("network") or ""))
            self.main_screen.navigation.go(ViewLocation("describe", about), inside=True)
        else:
            self.main_screen.navigation.do_open("describe")

    def command(self) -> str:
        """Return the same as a command."""
        scope = self.selection().network
        follow = ["-f"] if self.following else []
        return line("flowctl", "events", *follow, *(["-n", scope] if scope else []))


def _events(which: events.EventQuery, matching: RowFilter | None, control: Control) -> Board:
    worded = wording.row_filter(control, matching, which.network)
    newest_first = reverse(event_table(control, which, _ROWS, worded, feed))
    return board(wording.table(control, newest_first, which.network))


class History(EventList):
    """A row for each change with its command."""

    kind = "change"
    shell_command = "history"
    empty_text = "no changes; every change of a user is listed here with its command"

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        feed = Binder(EventList, Group.LOOK, "feed")
        turn = Binder(EventList, Group.VIEWS, "feed", switches_view=True)
        bind = Binder(History, Group.LOOK, "history")
        entries = _CHANGE | {"event"}

        return (
            feed("feed.follow", "s", "follow new entries, or pause", EventList.do_follow, entries),
            turn("feed.other", "tab", "switch between events and changes", EventList.do_other),
            bind(
                "journal.command",
                "e",
                "copy the command of the change",
                History.do_copy_entry,
                _CHANGE,
            ),
        )

    def reader(self) -> Read:
        """Read the newest changes."""
        network = self.selection().network
        matching = self.row_search()

        def read(control: Control) -> Board:
            worded = wording.row_filter(control, matching, network)
            return board(
                wording.table(control, change_table(control, network, _ROWS, worded), network)
            )

        return read

    def do_copy_entry(self) -> None:
        """Copy the command that made the change."""
        if self.grid.row is not None:
            self.main_screen.navigation.copy(str(self.grid.row.document["command"]))

    def do_undo(self) -> None:
        """Undo the selected change."""
        self._shift("undo")

    def do_redo(self) -> None:
        """Redo the selected change."""
        self._shift("redo")

    def _shift(self, verb: str) -> None:
        row = self.grid.row
        runner = self.main_screen.action_runner
        why = runner.reversal_refusal(verb) if row else "there is nothing to undo"
        if row is None or why:
            self.main_screen.show_message(why, Tone.WARN)
            return
        number = int(str(row.document["id"]))
        command = f"flowctl {verb} {number}"
        act = partial(undo.undo if verb == "undo" else undo.redo, number=number)
        question = [
            words_line((f"{verb.capitalize()} change {number}?", Tone.STRONG)),
            words_line((str(row.document["result"]), Tone.DIM)),
            words_line(("$ ", Tone.DIM), (command, Tone.NOTE)),
        ]
        guard = self.main_screen.cockpit.guard
        self.main_screen.confirm(question, lambda: runner.shift(verb, command, act), guard)
