"""Navigate between views, and run the actions that change nothing: search, help, copy.

`screen.stage` holds the changes of concurrency that wait for Enter, and is false if there are none.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from flowctl.output.render.basics.lines import line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.commands.clipboard import for_terminal, hand_over, keep, native
from flowctl.tui.commands.helping import KEY_WIDTH, help_lines
from flowctl.tui.core import messages
from flowctl.tui.core.background_reads import FeedReading
from flowctl.tui.core.screen_protocols import NavigationScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import FORMER_LIFE, ViewLocation, Visit, location_of, view_name
from flowctl.tui.widgets.panels import TextSheet
from flowctl.tui.widgets.prompt import Question

INTO = {
    "network": "processors",
    "agent": "workers",
    "processor": "workers",
    "run": "trace",
    "schedule": "periods",
}
"""The view that Enter opens, by kind; `describe` for any other."""
_KEPT = 4
"""The number of views whose last data is kept."""
_SEARCHED = frozenset({"text", "picture"})
"""The scopes of views that are searched; others are filtered."""


class Navigation:
    """Opens views and remembers how they were left."""

    def __init__(self, screen: NavigationScreen, action_runner: ActionRunner) -> None:
        self.screen = screen
        self._action_runner = action_runner
        self._read: dict[tuple[ViewLocation, str], FeedReading] = {}
        """The data of the last views, shown at once when the user returns."""
        self._network = ""
        """The network that the view was opened for."""

    # Places

    def go(self, location: ViewLocation, *, inside: bool = False) -> None:
        """Open a view; another tab about the same object replaces the present one."""
        screen = self.screen
        if location.view not in screen.cockpit.views:
            screen.show_message(f'unknown view "{location.view}"', Tone.WARN)
            return
        self._leave()
        if location.about and location in screen.view.tab_locations():
            self.show(screen.history.turn(location))
        else:
            self.show(screen.history.go(location, inside=inside))

    def show(self, visit: Visit) -> None:
        """Show a view as it was left."""
        view = self.screen.cockpit.views[visit.location.view].widget(visit.location)
        view.recall(visit.memory)
        self._network = self.screen.network
        if view.keeps_data:
            view.reading = self._read.get((visit.location, self.screen.network), view.reading)
        self.screen.mount_view(view)

    def _leave(self) -> None:
        """Remember the state of the present view, and the data of the last few."""
        screen = self.screen
        screen.history.here.memory = screen.view.memory()
        if screen.view.keeps_data and screen.view.reading.error is None:
            self._read.pop(key := (screen.view.location, self._network), None)
            self._read[key] = screen.view.reading
        for key in [*self._read][:-_KEPT]:
            del self._read[key]

    def forget(self) -> None:
        """Discard data of the former cluster."""
        self._read.clear()

    def _jump(self, step: Callable[[], Visit | None], message_at_end: str) -> None:
        screen = self.screen
        self._leave()
        visit = step()
        if visit is None:
            screen.show_message(message_at_end)
        else:
            self.show(visit)

    def do_history(self, step: int) -> None:
        """Go back or forward in the history."""
        self._jump(lambda: self.screen.history.step(step), "no more views in the history")

    def do_last(self) -> None:
        """Return to the previous view."""
        self._jump(self.screen.history.last, "no previous view")

    def do_view(self, name: str) -> None:
        """Open a view; a view of a single network shows that of the selected object."""
        views = self.screen.cockpit.views
        target = self.screen.view.target()
        if target is None or name not in views or not views[name].widget.shows_one_network:
            self.go(ViewLocation(name))
            return
        is_in_graph = (
            target.kind in ("processor", "plug") and not self.screen.view.shows_one_network
        )
        about = Target("network", target.home) if target.home else None
        # A graph takes the filter of its location as the name of the item to select.
        self.go(ViewLocation(name, about, target.name if is_in_graph else ""))

    def do_enter(self) -> None:
        """Apply staged changes, or open the object under the cursor."""
        screen = self.screen
        target = self.screen.view.target()
        if screen.stage:
            self._action_runner.apply_staged()
        elif target is not None:
            into = INTO.get(target.kind, "")
            view = into if into in screen.cockpit.views else "describe"
            self.go(location_of(view, target), inside=True)

    def do_open(self, name: str) -> None:
        """Open a view about the object under the cursor."""
        target = self.screen.view.target()
        if target is None:
            self.screen.show_message("nothing is selected", Tone.WARN)
        else:
            self.go(location_of(name, target), inside=True)

    def do_former(self) -> None:
        """Open the logs at the end of the previous worker."""
        target = self.screen.view.target()
        if target is not None:
            self.go(replace(location_of("logs", target), filter=FORMER_LIFE), inside=True)

    def do_escape(self) -> None:
        """Discard staged changes, the filter or the marks; else go up or back one view."""
        if self.screen.stage:
            self.screen.stage.take()
            self.screen.view.staged_changed()
            self.screen.repaint_bars()
        elif not self.screen.view.clear() and not self.out(1):
            cockpit = self.screen.cockpit
            key = cockpit.key_label("quit") or ":quit"
            self._jump(lambda: self.screen.history.step(-1), f"this is the first view; {key} quits")

    def do_quit(self) -> None:
        """Go to the parent view; at the top, quit after a confirmation."""
        if not self.out(1):
            self.do_leave()

    def out(self, steps: int) -> bool:
        """Go up some levels; return whether there were any."""
        screen = self.screen
        self._leave()
        visits = [visit for _ in range(steps) if (visit := screen.history.out())]
        if visits:
            self.show(visits[-1])
        return bool(visits)

    # Asking

    def do_search(self) -> None:
        """Filter or search while the user types; Enter keeps it, Esc clears it.

        A filter is continued, and a search begins with an empty text.
        """
        view = self.screen.view
        before = "" if view.scopes & _SEARCHED else view.search_start()
        if before and "list" in view.scopes:
            before += " "  # what the user types is a further term
        hint = (
            "text  !not  ~fuzzy  key=value  ready>10" if "list" in view.scopes else "text or regex"
        )
        self.screen.open_prompt(
            Question(
                sign="/",
                done=view.search,
                changed=view.search,
                dropped=lambda: view.search(""),
                start=before,
                hint=view.filter_hint or hint,
            )
        )

    def move(self, cluster: str) -> None:
        """Connect to another cluster and show its overview."""
        self.screen.run_command(f"ctx {cluster}")
        self.go(ViewLocation("overview"))

    def set_network(self, name: str) -> None:
        """Show only this network; an empty name means all. A view of another network is left."""
        screen = self.screen
        screen.network = name
        about = screen.view.location.about
        shown = about and about.home
        if not name or not shown or shown == name:
            self.show(screen.history.here)
            return
        words = (location.view for location in reversed(screen.history.trail))
        self.go(
            ViewLocation(
                next((w for w in words if not screen.cockpit.views[w].needs_object), "overview")
            )
        )

    def do_leave(self) -> None:
        """Quit after a confirmation."""
        screen = self.screen
        question = [line(f"Quit the cockpit? {screen.cockpit.after_quitting.capitalize()}.")]
        if staged := screen.stage.all():
            chips = ", ".join(f"{change.target.address} {change.text}" for change in staged)
            question.append(
                line((f"Staged changes are not applied and will be lost: {chips}", Tone.WARN))
            )
        screen.confirm(
            [*question, *self._action_runner.pending_changes.quit_warnings()], screen.app.exit
        )

    def do_end(self) -> None:
        """Quit; ask for confirmation if changes are staged or pending."""
        if self.screen.stage or self._action_runner.pending_changes.all:
            self.do_leave()
        else:
            self.screen.app.exit()

    def do_help(self) -> None:
        """Show the active keys."""
        screen = self.screen
        lines = help_lines(
            screen.active(), screen.cockpit.keymap, screen.view, readonly=screen.cockpit.readonly
        )
        foot = "j k PgDn G scroll   / search   Esc close"
        title = f"Keys in {view_name(screen.view.view_name, screen.words)}"
        screen.open_panel(TextSheet(title, lines, foot, indent=KEY_WIDTH))

    def do_messages(self) -> None:
        """Show all messages, the newest last."""
        shown = messages.lines(self.screen.notices)
        self.screen.open_panel(
            TextSheet("Messages", shown, "$ equivalent shell command   / search", end=True)
        )

    # Copying

    def copy(self, text: str, what: str = "") -> None:
        """Copy a text to the clipboard and to a file, as not every terminal supports copying."""
        cockpit = self.screen.cockpit
        self.screen.app.copy_to_clipboard(for_terminal(text))
        shown = what or text.splitlines()[0]
        if cockpit.is_remote:
            self.screen.show_message(f"copied: {shown}", Tone.GOOD)
            return
        for words in native(cockpit.environ):
            self.screen.threads.submit(partial(_hand_over, words, text))
        try:
            file = keep(cockpit.settings.paths.cache, text)
        except OSError as error:
            self.screen.show_message(
                f"copied, but not saved to a file: {error.strerror}", Tone.WARN
            )
        else:
            self.screen.show_message(f"copied: {shown}   (also in {file})", Tone.GOOD)

    def do_copy_command(self) -> None:
        """Copy the equivalent command."""
        command = self.screen.view.command()
        if command:
            self.copy(self.screen.in_shell(command))
        else:
            self.screen.show_message("no single command shows this view")

    def do_copy_name(self) -> None:
        """Copy the names of the selection."""
        names = [target.address for target in self.screen.view.targets()]
        if names:
            self.copy("\n".join(names))


def _hand_over(words: Sequence[str], text: str, _control: Control) -> None:
    hand_over(words, text)
