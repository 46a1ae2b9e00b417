"""`help` and `completion`: how to find commands and their options."""

import sys
from typing import Annotated, cast

import typer

from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.lazy import LazyGroup, command_app
from flowctl.cli.frame.output import warn_ignored
from flowctl.cli.frame.session import session_of
from flowctl.cli.frame.typer_internals import completion_script
from flowctl.errors import InvalidInput

app = command_app()
completion_app = command_app()
SHELLS = ("bash", "zsh", "fish")


@app.command(
    "help",
    Changes.NOTHING,
    Prints.TEXT,
    Scope.CLUSTER,
    epilog="flowctl help errors retry\nflowctl help --all",
)
def show_help(
    ctx: typer.Context,
    words: Annotated[
        list[str] | None, argument(Names.VALUE, "[COMMAND]...", "Command to explain.")
    ] = None,
    every: Annotated[
        bool, typer.Option("--all", help="List all commands, and the options of every command.")
    ] = False,
) -> None:
    """Show the help of a command, or list all commands."""
    top = ctx.find_root()
    root = cast("LazyGroup", top.command)
    if every and not words:
        typer.echo(root.full_help(top))
        return
    warn_ignored(session_of(ctx).flags, {"--all": every}, "with a command")
    with root.make_context("flowctl", [*(words or ()), "--help"]) as inner:
        root.invoke(inner)


@completion_app.command(
    "completion", Changes.NOTHING, Prints.TEXT, Scope.CLUSTER, epilog="flowctl completion zsh"
)
def completion(
    shell: Annotated[str, argument(Names.VALUE, "[SHELL]", "bash, zsh or fish.")] = "bash",
) -> None:
    """Print the completion script of a shell; append it to the startup file, such as ~/.bashrc."""
    if shell not in SHELLS:
        raise InvalidInput(f'unsupported shell "{shell}"', remedy="use one of " + ", ".join(SHELLS))
    sys.stdout.write(completion_script("flowctl", "_FLOWCTL_COMPLETE", shell) + "\n")
