"""Run commands typed after `:`.

`commands.py` parses a line. The cockpit itself opens views and makes the changes for which it has
actions. Other commands of flowctl run in a process, and a view shows their output.
"""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

from flowctl.base.text.formatting import with_article
from flowctl.errors import Denied, FlowError, InvalidInput
from flowctl.model.addresses import Address, split_address, split_name
from flowctl.output.presenters.kinds import names as names_of
from flowctl.output.render.basics.lines import line as text_line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.commands import commands, exporting, menu, switch_context
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.commands.helping import every_key, object_options, option_lines
from flowctl.tui.commands.navigation import Navigation
from flowctl.tui.core import keymap
from flowctl.tui.core.actions import Action
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.programs import Execution, shell
from flowctl.tui.core.screen_protocols import CommandScreen
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import RENAMED, ViewLocation
from flowctl.tui.core.view_tabs import About
from flowctl.tui.widgets.panels import Chooser, TextSheet
from flowctl.tui.widgets.prompt import Question
from flowctl.tui.widgets.themes import THEMES
lazy from flowctl.services.access import contexts
lazy from flowctl.services.networks import task_names

NAMED = ("network", "processor", "socket", "plug", "queue", "agent", "worker", "task")
"""Kinds whose names are completed."""


class Names(Mapping[str, Iterable[str]]):
    """Names of objects for completion, by kind."""

    def __init__(self) -> None:
        self._known: dict[str, list[str]] = {kind: [] for kind in (*NAMED, "context")}
        self._known["theme"] = list(THEMES)
        self._short_names: dict[Address, str] = {}

    def __getitem__(self, kind: str) -> Iterable[str]:
        """Return the names of a kind."""
        return self._known[kind]

    def __iter__(self) -> Iterator[str]:
        """Iterate over the kinds."""
        return iter(self._known)

    def __len__(self) -> int:
        """Return the number of kinds."""
        return len(self._known)

    def of(self, kind: str) -> list[str]:
        """Return the names of a kind."""
        return self._known[kind]

    def full_name(self, network: str, task: str) -> str:
        """Return `tasks.price` for `price`; any other name is unchanged."""
        addresses = [address for address, name in self._short_names.items() if name == task]
        names = {name for home, name in map(split_address, addresses) if network in ("", home)}
        return names.pop() if len(names) == 1 else task

    def read(self, control: Control) -> None:
        """Read all names; keep the former ones if that fails."""
        try:
            self._known["context"] = [] if control.token else contexts.names(control.settings)
            for kind in NAMED:
                with suppress(Denied):  # names that the user may not see
                    self._known[kind] = names_of(control, kind)
            self._short_names = task_names.short_names(control)
        except FlowError:
            return


class CommandLine:
    """Runs commands, and opens the menus from which they can be chosen."""

    def __init__(
        self, screen: CommandScreen, navigation: Navigation, action_runner: ActionRunner
    ) -> None:
        self._screen = screen
        self._navigation = navigation
        self._action_runner = action_runner
        self._names = Names()

    @property
    def command_names(self) -> commands.CommandNames:
        """All words that a command may begin with."""
        cockpit = self._screen.cockpit
        tabs = {
            word: cockpit.views[name]
            for word in (*cockpit.views, *RENAMED)
            if (name := RENAMED.get(word, word)) in cockpit.views and word != "find"  # takes tags
        }
        verbs: dict[str, frozenset[str]] = {}
        for action in cockpit.registry:
            if action.effect:
                verb = action.effect.verb
                verbs[verb] = verbs.get(verb, frozenset()) | action.kinds
        return commands.CommandNames(
            views={word: tab.name for word, tab in tabs.items() if not tab.needs_object},
            looks=frozenset(word for word, tab in tabs.items() if tab.about is not About.NEVER),
            verbs=verbs,
            shell=frozenset(cockpit.shell),
        )

    def forget(self) -> None:
        """Discard the names of the former cluster."""
        self._names = Names()

    def _read_names(self) -> None:
        """Read the names of objects in a thread, and show them in the open panel."""

        def job(control: Control) -> None:
            self._names.read(control)
            self._screen.call_later(redraw)

        def redraw() -> None:
            if (panel := self._screen.panel) is not None:
                panel.draw()

        self._screen.threads.submit(job)

    def do_menu(self) -> None:
        """Open the menu."""
        self._screen.open_panel(menu.Menu(self._screen))

    def do_palette(self) -> None:
        """Open the list of all actions and views."""
        self._screen.open_panel(Chooser("Actions", lambda text: option_lines(self._screen, text)))

    def do_actions(self) -> None:
        """Open the list of the actions of the selected object."""
        if object_options(self._screen, ""):
            self._screen.open_panel(menu.ObjectMenu(self._screen))
        else:
            self._screen.show_message("nothing is selected", Tone.WARN)

    def do_context(self) -> None:
        """Let the user choose the cluster, or one of the networks, to show."""
        self._read_names()
        switch_context.choose(self._screen, lambda: self._names.of("network"))

    def do_prompt(self) -> None:
        """Open the prompt for a command."""
        screen = self._screen
        words = self.command_names
        self._read_names()
        screen.open_prompt(
            Question(
                sign=":",
                done=self.run,
                complete=lambda text: commands.complete(text, words, self._names),
                hint="queues /dead   scale parse=4   describe proc/parse   any flowctl command",
            )
        )

    def run(self, text: str, *, reopened: bool = False) -> None:
        """Run a command; if `reopened`, open only its view."""
        text = text.strip().removeprefix(":")

        def act() -> None:
            meaning = commands.parse(text, self.command_names, self._names)
            if reopened and commands.is_act(meaning):
                self._screen.show_message(f"not run again: {text}", Tone.WARN)
            elif not (
                commands.needs_cursor(meaning) and self._screen.typeahead.defer(f":{text}", retry)
            ):
                self._carry_out(meaning)

        # Before the first data, a view has no cursor; `defer` runs `retry` when it has one.
        retry = partial(self._attempt, act)

        if text:
            self._attempt(act)

    def _attempt(self, act: Callable[[], None]) -> None:
        try:
            act()
        except FlowError as error:
            self._screen.show_message(sentence(error), Tone.WARN)

    def _carry_out(self, meaning: commands.Meaning) -> None:
        navigation = self._navigation
        match meaning:
            case commands.Open(view, filter_text, network):
                if network:
                    self._screen.network = "" if network == "all" else network
                navigation.go(ViewLocation(view, filter=filter_text))
            case commands.Look(view, _, ""):
                navigation.do_open(view)
            case commands.Look(view, kind, name):
                navigation.go(ViewLocation(view, self._target(kind, name)), inside=True)
            case commands.ChangeCommand():
                self._change(meaning)
            case commands.CockpitCommand(word, rest):
                self._own(word, rest)
            case commands.Shell(words):
                self._confirm_or_execute(words)

    def _confirm_or_execute(self, words: Sequence[str]) -> None:
        if not commands.needs_confirmation(words):
            self._execute(words)
            return

        screen = self._screen
        question = [text_line(("This command can run functions again.", Tone.STRONG))]
        execute = partial(self._attempt, partial(self._execute, words))
        shown = screen.in_shell(line("flowctl", *words))
        screen.confirm(question, execute, screen.cockpit.guard, commands=[shown])

    def _execute(self, words: Sequence[str]) -> None:
        """Run a command of flowctl and show its output."""
        cockpit = self._screen.cockpit
        cockpit.refuse_remote(f"flowctl {words[0]}")
        work = partial(
            shell,
            cockpit.settings,
            words,
            readonly=cockpit.readonly,
            width=self._screen.size.width,
            in_shell=self._screen.in_shell(line("flowctl", *words)),
        )
        location = ViewLocation(
            "output",
            Target("command", shlex.join(words)),
            execution=Execution(work, cockpit.clock.now),
        )
        self._navigation.go(location, inside=True)

    def _target(self, kind: str, name: str) -> Target:
        network, name = split_name(name)
        network = network or self._screen.network
        if kind == "socket":
            name = self._names.full_name(network, name)
        return Target(kind, name, network)

    def _change(self, change: commands.ChangeCommand) -> None:
        screen = self._screen
        actions_with_verb = [
            a for a in screen.cockpit.registry if a.effect and a.effect.verb == change.verb
        ]

        if not change.names:
            here = screen.view.target()
            fitting = [a for a in actions_with_verb if here and a.applies(here.kind)]
            if not fitting:
                raise InvalidInput(f"{change.verb}: no object given", remedy=f"{change.verb} NAME")
            self._action_runner.start(fitting[0])
            return

        for kind, _name in change.names:
            fitting = [a for a in actions_with_verb if not kind or a.applies(kind)]
            if not fitting:
                noun = with_article(screen.words.of(kind))
                raise InvalidInput(f"{change.verb} does not apply to {noun}")

        kinds = {kind for kind, _ in change.names if kind}
        action = next(a for a in actions_with_verb if not kinds or a.applies(next(iter(kinds))))
        targets = [
            self._target(kind or self._kind(action, name), name) for kind, name in change.names
        ]
        self._action_runner.command(action, targets, change.argument)

    def _kind(self, action: Action, name: str) -> str:
        """Return the kind of an object given by its name only."""
        kinds = sorted(action.kinds)
        matching_kinds = [kind for kind in kinds if name in self._names.get(kind, ())]
        if matching_kinds:
            return matching_kinds[0]
        return "socket" if "socket" in kinds else kinds[0]

    def _own(self, word: str, rest: str) -> None:
        """Run a command of the cockpit itself."""
        navigation = self._navigation
        {
            "quit": self._screen.app.exit if rest == commands.NOW else navigation.do_end,
            "help": navigation.do_help,
            "messages": navigation.do_messages,
            "ctx": lambda: self._context(rest),
            "theme": lambda: self._theme(rest),
            "readonly": self._only_look,
            "reload": self._reload,
            "write": lambda: self.do_export(rest),
            "keymap": self._show_keymap,
            "tour": self._screen.begin_tour,
        }[word]()

    def _only_look(self) -> None:
        self._screen.cockpit.session_readonly = True
        self._screen.show_message("read-only mode is on until you quit")

    def _reload(self) -> None:
        screen = self._screen
        screen.cockpit.reload()
        screen.view.apply_user_config()
        screen.show_message(
            f"keys, columns and plugins reloaded from {screen.cockpit.folder}", Tone.GOOD
        )

    def _show_keymap(self) -> None:
        cockpit = self._screen.cockpit
        lines = every_key(
            cockpit.registry, cockpit.keymap, cockpit.folder / keymap.FILE, self._screen.words
        )
        self._screen.open_panel(TextSheet("All actions with their IDs and keys", lines))

    def _context(self, name: str) -> None:
        if name:
            switch_context.move(self._screen, name)
        else:
            self.do_context()

    def do_export(self, name: str = "") -> None:
        """Write the view to a file; ask for the name if it is empty."""
        if name:
            # The prompt is still on the screen, and must not be in the picture.
            self._screen.call_after_refresh(self._attempt, partial(self._write, name))
            return

        def on_answer(text: str) -> None:
            if text.strip():
                self.run(f"write {text}")

        hint = "file name with the extension csv, json, txt, ansi or svg"
        self._screen.open_prompt(Question(sign="write to: ", done=on_answer, hint=hint))

    def _write(self, name: str) -> None:
        self._screen.cockpit.refuse_remote("writing files")
        file = exporting.export(self._screen.app.screen, self._screen.view, name)
        self._screen.show_message(f"written: {file}", Tone.GOOD)

    def _theme(self, name: str) -> None:
        if name not in THEMES:
            raise InvalidInput(f'unknown theme "{name}"', remedy=", ".join(THEMES))
        self._screen.cockpit.set_theme(name)
