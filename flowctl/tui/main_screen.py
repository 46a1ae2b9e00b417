"""The main screen: bars, a view, the prompt and a panel.

It knows neither kinds of objects nor keys: it looks up a key in the registry of actions and calls
the action's handler with the view or with one of its own parts.

Objects such as `Navigation` and `CommandLine` run the actions that work in any view. While a
`Panel` (a box over the view) or the prompt is open, it gets the keys.
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any

from textual import events
from textual.screen import Screen

from flowctl.features.editor.views.add_menu import AddMenu
from flowctl.features.editor.views.code_editor import CodeEditor
from flowctl.features.editor.views.draft_copies import DraftCopies
from flowctl.features.editor.views.library_saving import LibrarySaving
from flowctl.features.editor.views.message_sender import MessageSender
from flowctl.features.editor.views.network_editor import NetworkEditor
from flowctl.features.editor.views.plug_menu import PlugMenu
from flowctl.features.editor.views.processor_editor import ProcessorEditor
from flowctl.features.editor.views.settings_editor import SettingsEditor
from flowctl.features.editor.views.trial_runner import TrialRunner
from flowctl.features.monitoring.views.alert_notifier import AlertNotifier
from flowctl.model.local_run import Trial
from flowctl.model.networks.words import Words
from flowctl.output.render.basics.lines import Line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.editing.draft_store import DraftStore, folder_of
from flowctl.tui.commands import switch_context
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.commands.command_line import CommandLine
from flowctl.tui.commands.helping import no_use, tabs
from flowctl.tui.commands.navigation import Navigation
from flowctl.tui.commands.plugin_runner import PluginRunner
from flowctl.tui.commands.split_view import Panes, SplitView
from flowctl.tui.commands.tour import Tour
from flowctl.tui.core import bars, header
from flowctl.tui.core.actions import Action
from flowctl.tui.core.background_reads import ThreadPool
from flowctl.tui.core.confirmation import ActionState
from flowctl.tui.core.keymap import key_of
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.protocols import Application
from flowctl.tui.core.scale_staging import ScaleStaging
from flowctl.tui.core.targets import Target
from flowctl.tui.core.typeahead import TypeAhead
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import History, ViewLocation
from flowctl.tui.widgets.canvas import Bar, Canvas
from flowctl.tui.widgets.panels import Dialog, Panel
from flowctl.tui.widgets.prompt import Prompt, Question
from flowctl.tui.widgets.textual_internals import clear_style_caches, use_partial_compositor


class MainScreen(Screen[None], inherit_bindings=False):
    """The screen that contains everything else."""

    DEFAULT_CSS = """
    MainScreen { layers: base over message; layout: vertical; &:ansi { background: $background; } }
    #message { layer: message; position: absolute; display: none; }
    #offers { layer: over; position: absolute; display: none; }
    """

    _notice_before_panel: Notice | None = None
    """The message that was shown when the panel opened; only newer ones may cover the panel."""
    lasting: Notice | None = None
    """Shown whenever there is no recent message."""

    def __init__(self, cockpit: Application, first: ViewLocation, *, tour: bool = False) -> None:
        super().__init__()
        self.cockpit = cockpit
        use_partial_compositor(self)
        self.history = History(first)
        self.panes, self.split_view = Panes(), SplitView()

        self.action_runner = ActionRunner(self)
        self.navigation = Navigation(self, self.action_runner)
        self.command_line = CommandLine(self, self.navigation, self.action_runner)
        self.plugin_runner = PluginRunner(self)

        self.network_editor = NetworkEditor(self, self.action_runner)
        self.processor_editor = ProcessorEditor(self, self.network_editor)
        self.settings_editor = SettingsEditor(self, self.network_editor)
        editors = self.network_editor, self.processor_editor, self.settings_editor
        self.add_menu = AddMenu(self, *editors)
        self.trial_runner = TrialRunner(self, self.network_editor)
        self.message_sender = MessageSender(self, self.network_editor, self.action_runner)

        self.parts = (
            self.navigation,
            self.action_runner,
            self.command_line,
            self.split_view,
            self.settings_editor,
            self.add_menu,
            self.network_editor,
            self.plugin_runner,
            self.trial_runner,
            self.message_sender,
            DraftCopies(self, self.network_editor),
            PlugMenu(self, self.network_editor),
            CodeEditor(self, self.network_editor, self.processor_editor, self.action_runner),
            LibrarySaving(self, self.network_editor, self.action_runner),
        )
        """The receivers of handlers, beside the view and the screen."""

        self.alert_notifier, self.typeahead = AlertNotifier(self), TypeAhead(self)
        self.stage, self.drafts = ScaleStaging(), self._drafts()
        self.trials: dict[str, Trial] = {}

        self.top, self.bottom, self.message = Bar(id="top"), Bar(id="bottom"), Canvas(id="message")
        self.prompt, self.offers = Prompt(), Canvas(id="offers")
        self.message.over = self.offers.over = "bar"

        self._header: list[list[header.Label]] = []
        self._last_panel: Panel | None = None
        self.network, self._hides_bars = "", False
        self.notices: list[Notice] = []
        self._view: View | None = None
        self.tour = Tour(self) if tour else None

    def _drafts(self) -> DraftStore:
        """Return the drafts of the user; other persons in a browser must not leave files here."""
        return DraftStore(None if self.cockpit.is_remote else folder_of(self.cockpit.settings))

    @property
    def threads(self) -> ThreadPool:
        """The threads that read and change state."""
        return self.cockpit.threads

    @property
    def view(self) -> View:
        """The present view."""
        assert self._view is not None
        return self._view

    @property
    def words(self) -> Words:
        """The words for the selected network, or for all."""
        return self.alert_notifier.words

    @property
    def context(self) -> str:
        """The network that is shown, or a word for all."""
        return header.selection(self.network, self.words.network)

    def now(self) -> datetime:
        """Return the current time."""
        return self.cockpit.clock.now()

    def compose(self) -> Any:
        """Create the child widgets."""
        yield self.top
        with self.panes:
            yield self.split_view
        if self.tour is not None:
            yield self.tour
        yield self.bottom
        yield self.prompt
        yield self.offers
        yield self.message

    def on_mount(self) -> None:
        """Show the first view."""
        self.network = self.cockpit.settings.network
        self.navigation.show(self.history.here)
        self.alert_notifier.tick()
        if self.tour is not None:
            self.tour.offer()
        if self.cockpit.ticks:
            self.set_interval(1.0, self.tick)

    def begin_tour(self) -> None:
        """Show the tour of `flowctl demo`, or how to get to it."""
        if self.tour is None:
            self.show_message("the tour needs its example; run flowctl demo in a shell", Tone.WARN)
        else:
            self.tour.begin()

    def on_unmount(self) -> None:
        """End the functions that run on this machine."""
        self.trial_runner.cancel()

    def tick(self) -> None:
        """Update what depends on the time: the age of data, and messages."""
        view = self.view
        if not view.link().fresh and view.reading.at is not None:
            view.display_reading()
        self.alert_notifier.tick()
        if self.tour is not None:
            self.tour.tick()
        self.repaint_bars()

    # Views

    def mount_view(self, view: View) -> None:
        """Replace the present view."""
        old = self._view
        self._view = view
        self.cockpit.shows_past = view.is_past
        if old is not None:
            old.remove()
            clear_style_caches()
        self.panes.mount(view, before=self.split_view)
        self.repaint_bars()

    def reset(self) -> None:
        """Discard all state of the former cluster."""
        view_name = "" if self.view.tab.needs_object else self.view.view_name
        self.history = History(ViewLocation(view_name or next(iter(self.cockpit.views))))
        self.stage.take()
        self.drafts = self._drafts()
        self.trial_runner.cancel()
        self.trials = {}
        self.typeahead.clear()
        self.alert_notifier.forget()
        self.navigation.forget()
        self.command_line.forget()
        self.network = self.cockpit.settings.network
        self.navigation.show(self.history.here)

    # Bars

    def repaint_bars(self) -> None:
        """Paint the bars. Only changed cells are sent to the terminal."""
        view = self._view
        if view is None or not all(w.is_attached for w in (view, self.split_view, self.message)):
            return
        width = self.size.width
        self._header = header.rows(self._header_state(), width)
        self.top.styles.height = len(self._header)
        self.top.paint(header.lines(self._header, width))
        view.paint_frame()
        keys = self._hints()
        self.bottom.paint([bars.bottom(self.stage.spans() or view.staged_spans(), keys, width)])
        if self.tour is not None:
            self.tour.follow()
        self._paint_message()
        self.split_view.follow()

    def _hints(self) -> list[tuple[str, str]]:
        view = self.view
        target = self.view.target()
        useless = {"quit" if self.history.can_go_back else "back", f"look.{view.view_name}"}
        useless.add(f"view.{view.view_name}")
        useless |= self.cockpit.denied
        if "pick" not in view.scopes:
            useless |= {"beside", "look.open", "look.describe"}
        actions = [action for action in self.active() if action.id not in useless]
        return bars.hints(
            actions,
            self.cockpit.keymap,
            target,
            readonly=self.cockpit.readonly,
            first=view.first_hints,
        )

    def _environment_label(self) -> str:
        """Return the selected environment as the header shows it; empty for production."""
        environment = self.cockpit.settings.environment_name
        return environment and f"environment {environment}"

    def _header_state(self) -> header.State:
        cockpit = self.cockpit
        view = self.view
        trail = self.history.trail
        words = self.words
        return header.State(
            trail=[location.crumb_in(words) for location in trail],
            network=self.network or self._environment_label(),
            noun=words.network,
            tabs=tabs(cockpit, self.active(), cockpit.views[trail[0].view].view),
            readonly=cockpit.readonly,
            problems=self.alert_notifier.problems(),
            alerts=self.alert_notifier.count,
            link=view.link(),
            age=view.age(),
            cluster=cockpit.cluster,
            production=cockpit.settings.production,
            why=view.reading.error.message if view.reading.error else "",
        )

    def _paint_message(self) -> None:
        """Show the latest message on the lower edge of the view, so that the keys stay visible."""
        now = self.now()
        (width, height) = self.size
        notice = (
            self.action_runner.pending_changes.late_notice(now)
            or self.typeahead.late_notice(now)
            or bars.recent(self.notices, now)
            or self.lasting
        )
        covered = self.offers.display or (
            self.panel is not None and notice is self._notice_before_panel
        )
        lines = bars.message_lines(notice, width - 4) if notice and not covered else []
        bars_below = 1 + (len(self.tour.lines) if self.tour is not None else 0)
        self.message.show_at(2, height - bars_below - len(lines), lines)

    def show_message(self, text: str, tone: Tone = Tone.PLAIN, command: str = "") -> None:
        """Show a message for some seconds, and add it to the list of messages."""
        self.notices.append(Notice(self.now(), text, tone, self.in_shell(command)))
        del self.notices[:-500]
        self.repaint_bars()

    def report(self, text: str, tone: Tone, command: str = "") -> None:
        """Show a message from another thread, and refresh the view."""
        self.call_later(self._show_result, text, tone, command)

    def _show_result(self, text: str, tone: Tone, command: str) -> None:
        """Show the message of a thread, and refresh the view."""
        self.show_message(text, tone, command)
        self.view.read_again()
        self.alert_notifier.tick(at_once=True)

    # Keys

    @property
    def scopes(self) -> frozenset[str]:
        """The scopes whose keys are active."""
        return frozenset({"global", *self.view.active_scopes, *self.view.tab_scopes()})

    def active(self) -> list[Action]:
        """Return the actions that are available now."""
        target = self.view.target()
        return self.cockpit.registry.active(self.scopes, target.kind if target else "")

    def on_key(self, event: events.Key) -> None:
        """Handle a key from the terminal."""
        event.stop()
        event.prevent_default()
        if not self.is_attached:
            return  # typed on while the cockpit closes: it is meant for the shell
        self.take(name_of(event), event.character)

    def take(self, key: str, character: str | None) -> None:
        """Pass a key to the panel, the prompt or an action."""
        if key == "ctrl+c":
            self.cockpit.handle_interrupt()
        elif (panel := self.panel) is not None:
            panel.key(key, character)
        elif self.prompt.question is not None:
            self.prompt.key(key, character)
            self._show_offers()
        elif not self.typeahead.keep(key, character):
            self.press(key)

    def on_paste(self, event: events.Paste) -> None:
        """Pass pasted text to the panel or the prompt."""
        event.stop()
        if (panel := self.panel) is not None:
            panel.paste(event.text)
        elif self.prompt.question is not None:
            self.prompt.paste(event.text)

    def press(self, key: str) -> None:
        """Run the action of a key, or explain why it has none."""
        keymap = self.cockpit.keymap
        target = self.view.target()
        action = keymap.find(key, self.active(), target)
        if action is not None:
            self.run(action)
            return
        actions_of_key = [action for action in self.cockpit.registry if key in keymap.of(action)]
        self.show_message(no_use(key, actions_of_key, self.scopes, target, self.words), Tone.WARN)

    def run(self, action: Action) -> None:
        """Run an action on the selection."""
        if (handler := action.handler) is None:
            self.action_runner.start(action)
            return
        receivers = (self.view, *self.parts, self)
        handler.call(
            next(receiver for receiver in receivers if isinstance(receiver, handler.receiver))
        )

    def run_command(self, text: str) -> None:
        """Run a command line of the cockpit."""
        self.command_line.run(text)

    def on_bar_clicked(self, event: Bar.Clicked) -> None:
        """Run the action of the clicked text, unless that would lose the open prompt's text."""
        if self.prompt.question is not None:
            return
        self.typeahead.clear()
        if event.bar is self.top:
            click = header.clicked(self._header[event.y], event.x)
            if isinstance(click, int):
                self.navigation.out(click)
            elif click:
                self.run(self.cockpit.registry[click])
        elif key := bars.key_at(event.bar.lines[0].spans, event.x):
            if key[0] == ":" and key[1:]:
                self.run_command(key)
            else:
                self.press(key_of(key))

    def on_click(self, event: events.Click) -> None:
        """List all messages after a click on the latest."""
        if event.widget is self.message and self.prompt.question is None:
            self.navigation.do_messages()

    # Prompt and panels

    def open_prompt(self, question: Question) -> None:
        """Open the prompt, with the history of its sign."""
        answered = question.done
        history = self.cockpit.input_history

        def on_answer(text: str) -> None:
            history.add(question.sign, text)
            answered(text)

        question.done = on_answer
        question.past = history.of(question.sign)
        self.prompt.open(question)
        self.bottom.styles.display = "none"
        self._show_offers()

    def _show_offers(self) -> None:
        """Show the completions above the prompt; restore the bottom bar when the prompt closes."""
        if self.prompt.question is None:
            self.bottom.styles.display = "none" if self._hides_bars else "block"
        lines = self.prompt.offer_lines(8) if self.prompt.offers else []
        self.offers.show_at(1, self.size.height - 1 - len(lines), lines)
        self._paint_message()

    @property
    def panel(self) -> Panel | None:
        """The open panel."""
        return self._last_panel if self._last_panel is not None and self._last_panel.open else None

    def open_panel(self, panel: Panel) -> None:
        """Open a panel; an open one is closed first."""
        if self.panel is not None:
            self.panel.close()
        self._last_panel = panel
        self._notice_before_panel = bars.recent(self.notices, self.now())
        self._paint_message()
        self.mount(panel)
        panel.place(self.size)

    def confirm(
        self,
        lines: Sequence[Line],
        yes: Callable[[], None],
        name: str = "",
        title: str = "",
        commands: Sequence[str] = (),
    ) -> None:
        """Ask for confirmation with `y`, or by typing `name`.

        The equivalent `commands` can be copied.
        """
        self.open_panel(Dialog(lines, yes, name, title, commands, self.navigation.copy))

    def in_shell(self, command: str) -> str:
        """Return a command with the options that select the present cluster."""
        return switch_context.in_shell(command, self.cockpit.settings)

    def on_resize(self) -> None:
        """Adapt panel and bars to the new size."""
        if (panel := self.panel) is not None:
            panel.place(self.size)
        self.repaint_bars()

    def action_state(self, targets: Sequence[Target], hidden: Sequence[Target]) -> ActionState:
        """Return what decides whether an action is possible."""
        view = self.view
        return ActionState(
            targets,
            hidden,
            view.link(),
            view.reading.age(self.now()),
            self.cockpit.readonly,
            self.words,
        )

    def do_full(self) -> None:
        """Hide or show the bars."""
        self._hides_bars = not self._hides_bars
        for bar in (self.top, self.bottom):
            bar.styles.display = "none" if self._hides_bars else "block"


def name_of(event: events.Key) -> str:
    """Return a key as keymaps write it: a character or a name."""
    character = event.character
    if character and character.isprintable() and character != " ":
        return character
    return event.key
