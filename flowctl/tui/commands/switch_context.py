"""Switch to another cluster or network, and name that cluster in commands for the shell."""

from collections.abc import Callable, Iterable
from functools import partial

from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import LINE, Settings
from flowctl.base.text.formatting import with_article
from flowctl.errors import FlowError
from flowctl.output.render.basics.lines import line
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.commands.helping import Option
from flowctl.tui.core.screen_protocols import CommandScreen
from flowctl.tui.widgets.panels import Chooser
lazy from flowctl.services.access import contexts


def choose(screen: CommandScreen, networks: Callable[[], Iterable[str]]) -> None:
    """Let the user choose the cluster, or one of the networks, to show."""
    try:
        cockpit = screen.cockpit
        known = [] if cockpit.is_remote else contexts.list_contexts(cockpit.settings)
    except FlowError as error:
        screen.show_message(f"{error.message}; {error.remedy}", Tone.BAD)
        return

    def options(text: str) -> list[Option]:
        named = [(context.name, _cluster(screen, context)) for context in known if len(known) > 1]
        named += [(name, _network(screen, name)) for name in ("", *networks())]
        typed = text.lower()
        if typed:  # options whose name matches come before those that match only otherwise
            named.sort(key=lambda pair: (pair[0].lower() != typed, typed not in pair[0].lower()))
        return [option for _, option in named if typed in option[0].text.lower()]

    title = f"Choose a cluster or {with_article(screen.words.network)}"
    screen.open_panel(Chooser(title, options))


def move(screen: CommandScreen, name: str) -> None:
    """Show another cluster, in the same view; staged changes are discarded."""
    cockpit = screen.cockpit
    if name == cockpit.settings.context:
        screen.show_message(f"{name} is already the current context")
        return
    dropped = bool(screen.stage)
    cockpit.move(name)
    screen.reset()
    suffix = "; staged changes were discarded" if dropped else ""
    screen.show_message(f"switched to {name}{suffix}", Tone.GOOD)


def _cluster(screen: CommandScreen, context: Context) -> Option:
    marks = [word for word in ("readonly", "production") if getattr(context, word)]
    note = ", ".join(marks).replace("readonly", "read-only")
    star = "*" if context.name == screen.cockpit.settings.context else " "
    shown = line(
        ("cluster  ", Tone.DIM),
        (star, Tone.GOOD),
        f" {context.name:<14} ",
        (f"{note}  " if note else "", Tone.WARN),
        (contexts.place(context), Tone.DIM),
    )
    return shown, partial(screen.run_command, f"ctx {context.name}")


def _network(screen: CommandScreen, name: str) -> Option:
    star = "*" if name == screen.network else " "
    noun = screen.words.network
    shown = line((f"{noun:<9}", Tone.DIM), (star, Tone.GOOD), " ", name or f"all {noun}s")
    return shown, partial(screen.navigation.set_network, name)


def in_shell(command: str, settings: Settings) -> str:
    """Return a command for the user's shell: with the present cluster, and confirmed if it asks."""
    head, space, rest = command.partition(" ")
    if head != "flowctl" or not space:
        return command
    if settings.production and rest.endswith(" -y"):
        rest = f"{rest.removesuffix('-y')}--confirm {settings.context}"
    if settings.environment_name:
        head = f"{head} --environment {settings.environment_name}"
    # A switch in the cockpit has the same origin as `--context`; the shell knows of neither.
    chosen_here = settings.origin.get("context") == LINE
    return f"{head} --context {settings.context} {rest}" if chosen_here else f"{head} {rest}"
