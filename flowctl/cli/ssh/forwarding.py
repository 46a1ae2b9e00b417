"""Decides where a command runs in a context with `ssh`: on the host, here, or not at all."""

import os

import typer

from flowctl.cli.frame.effects import Changes
from flowctl.cli.frame.lazy import CheckedCommand
from flowctl.cli.frame.occurrences import given_options
from flowctl.cli.frame.session import session_of
from flowctl.cli.ssh import client
from flowctl.errors import InvalidInput

HERE = frozenset(
    [
        *("context", "config", "help", "completion", "version", "explain", "init", "import"),
        *("try", "run", "dev", "demo", "service", "resident", "ui --report"),
    ]
)
"""Commands, groups, and commands with an option, that do not use the selected cluster."""
UNAVAILABLE = frozenset(
    [
        *("up", "down", "serve", "host", "backup", "recover", "report", "run --here"),
        *("store set", "db dump", "db load"),
        *("edit", "task edit", "replay --edit", "errors retry --edit"),
        *("plan --against", "ui --serve", "user add --out", "user passwd --out"),
    ]
)
"""Those that start daemons, editors or functions, or handle large or secret files."""


def forward(ctx: typer.Context, words: list[str]) -> None:
    """Run a command on the host and exit with its exit code; return if it belongs here.

    Raises:
        InvalidInput: the command is not available over SSH.
    """
    session = session_of(ctx)
    command = ctx.command_path.partition(" ")[2]
    options = [name for given in given_options(ctx) for name in given.option.opts]
    forms = [command.partition(" ")[0], command, *(f"{command} {name}" for name in options)]

    if refused := next((form for form in forms if form in UNAVAILABLE), ""):
        raise InvalidInput(
            f"`flowctl {refused}` is not available over SSH ({session.settings.ssh})",
            remedy="run it on the host, or select another context",
        )
    if HERE.intersection(forms):
        return

    if command == "ui":
        if not all(map(os.isatty, (0, 1, 2))):
            return  # the command refuses
        raise typer.Exit(client.run_on_terminal(session, words))

    assert isinstance(ctx.command, CheckedCommand)
    changes = ctx.command.effect.changes is not Changes.NOTHING
    raise typer.Exit(client.run(session, words, changes=changes))
