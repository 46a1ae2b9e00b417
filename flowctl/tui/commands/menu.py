"""The menu: views, recipes, dead letters, themes and help."""

from collections.abc import Callable
from functools import partial

from flowctl.output.render.basics.lines import line
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.commands.helping import (
    COMMON,
    Option,
    filter_options,
    object_options,
    view_options,
)
from flowctl.tui.core.screen_protocols import CommandScreen
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.panels import Chooser
from flowctl.tui.widgets.prompt import Question
from flowctl.tui.widgets.themes import THEMES


def options(screen: CommandScreen, text: str) -> list[Option]:
    """Return the matching entries of the menu."""
    views = view_options(screen, text)
    common = [views.pop(word) for word in COMMON]
    after_quitting = screen.cockpit.after_quitting
    leave = _option("", "quit", f"quit; {after_quitting}", screen.navigation.do_leave)
    return filter_options([*common, *_others(screen), *views.values(), leave], text)


class Menu(Chooser):
    """The menu."""

    most = 40

    def __init__(self, screen: CommandScreen) -> None:
        super().__init__("flowctl", lambda text: options(screen, text))


class ObjectMenu(Chooser):
    """The actions of the selected object."""

    most = 40

    def __init__(self, screen: CommandScreen) -> None:
        target = screen.view.target()
        title = f"Actions for {screen.words.of(target.kind)} {target.name}" if target else "Actions"
        super().__init__(title, lambda text: object_options(screen, text))


_ACTIONS = ("actions", "context", "messages", "help", "queue.requeue")
"""The actions that the menu contains or names."""


def _others(screen: CommandScreen) -> list[Option]:
    navigation = screen.navigation
    cockpit = screen.cockpit
    dead = ViewLocation("queues", filter="role=dead ready>0")
    readonly = "on until you quit" if cockpit.readonly else "off; Enter turns it on"

    key = {name: cockpit.key_label(name) for name in _ACTIONS}
    is_refused = cockpit.readonly or "queue.requeue" in cockpit.denied
    remedy = "" if is_refused else f"; {key['queue.requeue']} retries them"
    act = {name: partial(screen.run, cockpit.registry[name]) for name in _ACTIONS}
    # The command runs without a terminal, where `apply` does not prompt, with or without `-y`.
    apply = _option("", "apply", "apply a recipe", partial(_start_command, screen, "apply -y "))

    target = screen.view.target()
    selected = "the selected object"
    if target:  # the name of a socket names a task just as well
        selected = (
            target.name
            if target.kind == "socket"
            else f"{screen.words.of(target.kind)} {target.name}"
        )

    return [
        _option(
            key["actions"],
            "actions",
            f"all actions for {selected}; or right-click it",
            act["actions"],
        ),
        _option(
            "",
            "dead letters",
            f"messages that could not be processed{remedy}",
            partial(navigation.go, dead),
        ),
        _option(
            "", "plan", "show what a recipe would change", partial(_start_command, screen, "plan ")
        ),
        *([] if cockpit.readonly else [apply]),
        _option(key["context"], "context", f"cluster and app: {screen.context}", act["context"]),
        _option(
            "",
            "theme",
            f"{cockpit.color_theme.name}: {cockpit.color_theme.summary}",
            partial(themes, screen),
        ),
        _option("", "read-only", readonly, partial(screen.run_command, "readonly")),
        _option(
            key["messages"],
            "messages",
            "past messages with their times and commands",
            act["messages"],
        ),
        _option(key["help"], "help", "keys of this view", act["help"]),
    ]


def _option(key: str, word: str, summary: str, act: Callable[[], None]) -> Option:
    return line((f"{key:>6}  ", Tone.KEY), f"{word:<14}", (summary, Tone.DIM)), act


def _start_command(screen: CommandScreen, start: str) -> None:
    """Open the prompt with the beginning of a command."""
    screen.open_prompt(
        Question(sign=":", done=screen.run_command, start=start, hint="recipe file or directory")
    )


def themes(screen: CommandScreen) -> None:
    """Open the list of themes."""
    screen.open_panel(Themes(screen))


class Themes(Chooser):
    """The list of themes with a live preview; Esc restores the previous one."""

    foot = "Up, Down preview   Enter select   Esc cancel"

    def __init__(self, screen: CommandScreen) -> None:
        super().__init__("Choose a theme", self._theme_options)
        self._cockpit = screen.cockpit
        self._before = screen.cockpit.color_theme.name
        self._chosen = list(THEMES).index(self._before)

    def _theme_options(self, text: str) -> list[Option]:
        return [
            (
                line(f"{name:<12}", (color_theme.summary, Tone.DIM)),
                partial(self._cockpit.set_theme, name),
            )
            for name, color_theme in THEMES.items()
            if text.lower() in name
        ]

    def key(self, key: str, character: str | None) -> None:
        """Handle a key, and preview the selected theme."""
        super().key(key, character)
        if key == "escape":
            self._cockpit.set_theme(self._before)
        elif key != "enter" and (matching := self._theme_options(self.typed.text)):
            _, preview = matching[min(self._chosen, len(matching) - 1)]
            preview()
