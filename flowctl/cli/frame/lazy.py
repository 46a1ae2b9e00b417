"""Command groups that import a command only when it is used, and the layout of help texts.

`--help` and completion of command names import no command.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from importlib import import_module
from itertools import zip_longest
from typing import Any, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup

from flowctl.base import exit_codes
from flowctl.cli.frame.effects import Changes, Effect, Prints, Scope
from flowctl.cli.frame.handled_options import WARNINGS
from flowctl.cli.frame.occurrences import note_words
from flowctl.cli.frame.streams import write_stderr
from flowctl.cli.frame.typer_internals import hide_type, type_label
lazy from flowctl.cli.frame.given_options import checked

_NUMBERS = frozenset({"<int>", "<int range>"})
_TEXTS = frozenset({"<str>", "<list[str]>"})
_TIMES = (
    "timeout",
    "backoff",
    "since",
    "until",
    "before",
    "interval",
    "every",
    "delay",
    "at",
    "max-wait",
)
_PLACEHOLDERS = dict.fromkeys(_TIMES, "TIME") | {
    "code": "FILE",
    "file": "FILE",
    "out": "FILE",
    "git": "URL",
    "grep": "REGEX",
    "jq": "PROGRAM",
    "payload": "JSON",
    "confirm": "NAME",
    "sort": "COLUMN",
    "description": "TEXT",
    "requirement": "PACKAGE",
    "for": "CONDITION",
    "final": "SOCKET",
    "home": "FOLDER",
    "path": "FOLDER",
    "state": "URL",
    "broker": "URL",
    "timezone": "ZONE",
}
"""Placeholders for option values in help; other options use their own name."""
_MEANT = {
    "retry": "errors retry",
    "requeue": "errors retry",
    "purge": "queue purge",
    "peek": "queue peek",
    "drain": "agent drain",
    "migrate": "db migrate",
    "backfill": "schedule backfill",
    "rollback": "restore",
    "deploy": "apply",
    "worker": "up",
}
"""What users mean by a word that is no command; similar spelling would suggest something else."""
_FURTHER_HELP = "flowctl help COMMAND shows its options; flowctl help --all lists all commands.\n"


class LazyCommand(NamedTuple):
    """The module of a command, and its entry in `flowctl help --all`."""

    module: str
    """`MODULE`, whose Typer is `app`, or `MODULE:ATTRIBUTE`."""
    help: str
    panel: str
    """The title of its section."""
    hidden: bool = False


class LazyGroup(TyperGroup):
    """A group that loads its commands from `places`, which subclasses set."""

    places: dict[str, LazyCommand] = {}
    daily: Sequence[Mapping[str, Mapping[str, str]]] = ()
    """The columns of the short help: sections, with a summary for each command."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        # Placeholders for completion and suggestions; `resolve_command` loads the real one.
        for name, place in self.places.items():
            self.commands[name] = TyperCommand(name, help=place.help, hidden=place.hidden)
        format_help(self)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the global options."""
        note_words(ctx, args)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Import the command that the command line names."""
        if args[0] in _MEANT and not ctx.resilient_parsing:
            ctx.fail(f"No such command {args[0]!r}. Did you mean {_MEANT[args[0]]!r}?")
        name, command, rest = super().resolve_command(ctx, args)
        if name in self.places:
            command = load(self.places[name], name)
        return name, command, rest

    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Write the short help, which has only the commands of daily use."""
        self.format_usage(ctx, formatter)
        rows = zip_longest(*map(_column, self.daily), fillvalue="")
        table = "".join(f"{left:<41}{right}".rstrip() + "\n" for left, right in rows)
        formatter.write(f"{self.help}\n\n{table}\n{_FURTHER_HELP}")

    def full_help(self, ctx: Any) -> str:
        """Return the help with all options and commands."""
        formatter = ctx.make_formatter()
        super().format_help(ctx, formatter)
        return str(formatter.getvalue().rstrip("\n"))

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the list of commands, one section per panel."""
        panels: dict[str, list[tuple[str, str]]] = {}
        for name, place in self.places.items():
            if not place.hidden:
                panels.setdefault(place.panel, []).append((name, place.help))
        for panel, rows in panels.items():
            with formatter.section(panel):
                formatter.write_dl(rows)


def _column(sections: Mapping[str, Mapping[str, str]]) -> list[str]:
    lines = []
    for title, summaries in sections.items():
        lines += ["", f"{title}:", *(f"  {name:<9}{text}" for name, text in summaries.items())]
    return lines[1:]


def load(place: LazyCommand, name: str) -> Any:
    """Import a command: the attribute `app` of its module, unless `place` names another."""
    module_name, _, attribute = place.module.partition(":")
    app = getattr(import_module(module_name), attribute or "app")
    command = typer.main.get_command(app)
    command.name = name
    command.help = command.help or place.help
    _accept_yes(command)
    return format_help(command)


def _accept_yes(command: Any) -> None:
    """Give `-y` to each command that changes something without a prompt, as scripts expect."""
    for subcommand in getattr(command, "commands", {}).values():
        _accept_yes(subcommand)
    changes = isinstance(command, CheckedCommand) and command.effect.changes is not Changes.NOTHING
    if changes and not any("--yes" in parameter.opts for parameter in command.params):
        command.params.append(_unused_yes())


@cache
def _unused_yes() -> Any:
    """Return an option `-y` whose value no command receives."""
    text = "Accepted as by other changes; there is no prompt."

    def declare(yes: bool = typer.Option(False, "-y", "--yes", help=text)) -> None:
        pass

    app = typer.Typer(add_completion=False, rich_markup_mode=None)
    app.command()(declare)
    (option,) = typer.main.get_command(app).params
    option.expose_value = False
    return option


def format_help(command: Any) -> Any:
    """Lay out the help of a command and its subcommands: placeholders, summaries and examples."""
    ctx = typer.Context(command)
    for parameter in command.params:
        if parameter.param_type_name == "option" and parameter.metavar is None:
            parameter.metavar = _placeholder(parameter, ctx)
        elif parameter.param_type_name == "argument" and parameter.metavar:
            # Typer would print {NAME} for a required argument.
            is_plain = parameter.required or parameter.metavar.startswith("[")
            usage = parameter.metavar if is_plain else f"[{parameter.metavar}]"
            parameter.get_usage_pieces = partial(_usage, usage)
            hide_type(parameter)

    subcommands = list(getattr(command, "commands", {}).values())
    for subcommand in subcommands:
        subcommand.short_help = subcommand.short_help or " ".join(
            (subcommand.help or "").partition("\n\n")[0].split()
        )
        format_help(subcommand)

    if not command.epilog:  # a group shows the first example of its first subcommands
        first = [
            subcommand.epilog.partition("\n")[0] for subcommand in subcommands if subcommand.epilog
        ]
        command.epilog = "\n".join(first[:2])
    command.format_epilog = partial(_write_examples, command.epilog)
    return command


def _usage(text: str, _ctx: Any) -> list[str]:
    """Return the part of the `Usage:` line for an argument."""
    return [text]


def _write_examples(examples: str, ctx: Any, formatter: Any) -> None:
    """Write the examples of a command, its `epilog`, and where to find the global options."""
    if examples:
        with formatter.section("Examples"):
            formatter.write("".join(f"  {line}\n" for line in examples.splitlines()))
    if ctx.parent is not None:
        formatter.write(
            "\nOptions for every command, such as -o json and -n APP: flowctl help --all\n"
        )


def _placeholder(option: Any, ctx: typer.Context) -> str | None:
    """Return the placeholder of an option's value in help; None if it takes no value."""
    if option.is_flag:
        return None
    label = type_label(option, ctx)
    if label in _NUMBERS:
        return "N"
    if label not in _TEXTS:  # choices are listed alike, also if the option can be repeated
        return re.sub(r"^<list\[(.*)\]>$", r"<\1>", label)
    name: str = max(option.opts, key=len).lstrip("-")
    return _PLACEHOLDERS.get(name, name.upper())


class HelpGroup(TyperGroup):
    """A group that prints its help, as an error, if no command is given."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the words after the name of the group."""
        if not args and not ctx.resilient_parsing:
            write_stderr(f"{ctx.get_help()}\n")
            raise typer.Exit(exit_codes.USAGE)
        return super().parse_args(ctx, args)


class ListGroup(TyperGroup):
    """A group whose default command is `ls`: `errors price` is `errors ls price`."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Insert `ls` unless the first word is a command."""
        if not args or (args[0] not in self.commands and args[0] not in ("-h", "--help")):
            args = ["ls", *args]
        return super().parse_args(ctx, args)


class CheckedCommand(TyperCommand):
    """A command on which each given option takes effect, or causes a warning or a refusal."""

    def __init__(self, *, effect: Effect, **attributes: Any) -> None:
        super().__init__(**attributes)
        self.effect = effect

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the words after the name of the command."""
        note_words(ctx, args)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: Any) -> Any:
        """Run the command."""
        WARNINGS.clear()
        with checked(ctx, self.effect):
            return super().invoke(ctx)


class CommandApp(typer.Typer):
    """A Typer whose commands declare their effects."""

    scope = Scope.NETWORK
    """That of the commands that declare none."""

    def command[Function: Callable[..., Any]](  # type: ignore[override]
        self,
        name: str,
        changes: Changes,
        prints: Prints = Prints.DOCUMENT,
        scope: Scope | None = None,
        **options: Any,
    ) -> Callable[[Function], Function]:
        """Declare a command; the option `epilog` holds its examples, one command line per line."""
        effect = Effect(changes, prints, scope or self.scope)
        options["cls"] = partial(options.get("cls", CheckedCommand), effect=effect)
        return super().command(name, **options)


def command_app(
    *, group: bool = False, cls: type[TyperGroup] | None = None, scope: Scope = Scope.NETWORK
) -> CommandApp:
    """Return a Typer for one command, for several with `group`, or for a group of a class."""
    app = CommandApp(
        cls=HelpGroup if group else cls,
        rich_markup_mode=None,
        pretty_exceptions_enable=False,
        add_completion=False,
    )
    app.scope = scope
    return app
