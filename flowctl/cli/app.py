"""The root of the command line: global options and the handler of all errors."""

import os
import sys
from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any, NoReturn

import typer

from flowctl.base import exit_codes
from flowctl.base.config.settings import CLIENT_CONTEXT
from flowctl.base.system import ssh_calls
from flowctl.base.system.terminal import is_closed_pipe
from flowctl.cli.command_list import COMMANDS, DAILY
from flowctl.cli.frame.effects import Purpose
from flowctl.cli.frame.flags import Color, Flags, OutputFormat, hoist
from flowctl.cli.frame.interrupts import reliable_interrupts
from flowctl.cli.frame.lazy import LazyGroup
from flowctl.cli.frame.occurrences import note_line
from flowctl.cli.frame.report import out_of_memory, report_crash, report_error, report_usage
from flowctl.cli.frame.session import BEFORE_COMMAND, Session, session_of
from flowctl.cli.frame.streams import is_unwritable, mute, open_all
from flowctl.errors import FlowError
lazy from flowctl import __version__
lazy from flowctl.cli.frame.completion import complete_context
lazy from flowctl.cli.ssh import forwarding, host


class Root(LazyGroup):
    """The commands of flowctl."""

    places = COMMANDS
    daily = DAILY


app = typer.Typer(
    cls=Root,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    add_completion=True,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)


def _contexts(incomplete: str) -> list[str]:
    return complete_context(incomplete)


Network = Annotated[
    str,
    typer.Option(
        "-n",
        "--app",
        "--network",
        metavar="APP",
        help="App or network to use (default: that of the context).",
    ),
    Purpose.NARROWS,
]
Context = Annotated[
    str,
    typer.Option(
        "--context",
        help="Cluster to use (see `flowctl context ls`).",
        autocompletion=_contexts,
    ),
    Purpose.NARROWS,
]
Environment = Annotated[
    str,
    typer.Option(
        "--environment",
        metavar="NAME",
        help="Use the copies of apps in this environment, such as staging "
        "(default: FLOWCTL_ENVIRONMENT, or production).",
    ),
    Purpose.SELECTS,
]
Confirm = Annotated[
    str,
    typer.Option(
        "--confirm", help="Name of the context: confirms a change in a production context."
    ),
]
Columns = Annotated[
    str, typer.Option("--columns", help="Columns to show, such as name,status,labels.zone.")
]
Sort = Annotated[
    str, typer.Option("--sort", help="Sort by this column; -COLUMN for descending order.")
]
Filter = Annotated[
    str,
    typer.Option("--filter", help='Show only matching rows, such as "error !lost ready>2".'),
    Purpose.NARROWS,
]


@app.callback(
    help="Deploy an app of Python tasks on many hosts, and follow its runs and calls.",
    epilog="flowctl demo\nflowctl up -d\nflowctl apply shop:app --wait",
)
def root(
    ctx: typer.Context,
    output: Annotated[
        OutputFormat, typer.Option("-o", "--output", help="Output format.")
    ] = OutputFormat.TABLE,
    network: Network = "",
    environment: Environment = "",
    context: Context = "",
    confirm: Confirm = "",
    quiet: Annotated[
        bool, typer.Option("-q", "--quiet", help="Suppress messages on stderr.")
    ] = False,
    debug: Annotated[bool, typer.Option("--debug", help="Show tracebacks of errors.")] = False,
    no_input: Annotated[
        bool,
        typer.Option("--no-input", help="Never prompt; fail where a confirmation is required."),
    ] = False,
    color: Annotated[
        Color, typer.Option("--color", help="Use colors; auto: only on a terminal.")
    ] = Color.AUTO,
    no_headers: Annotated[bool, typer.Option("--no-headers", help="Omit the header row.")] = False,
    columns: Columns = "",
    sort: Sort = "",
    filter_: Filter = "",
    jq: Annotated[
        str, typer.Option("--jq", help="Filter JSON output with this jq expression.")
    ] = "",
    version: Annotated[bool, typer.Option("--version", help="Print the version and exit.")] = False,
) -> None:
    """Read the global options, which are accepted anywhere on the command line."""
    if jq and output not in (OutputFormat.JSON, OutputFormat.JSONL, OutputFormat.YAML):
        output = OutputFormat.JSON
    flags = Flags(
        output,
        network,
        quiet,
        debug,
        not no_input,
        color,
        headers=not no_headers,
        columns=columns,
        sort=sort,
        filter=filter_,
        jq=jq,
        context=context,
        environment=environment,
        confirm=confirm,
    )
    ctx.obj = Session(flags)
    if version:
        typer.echo(f"flowctl {__version__}")
        raise typer.Exit
    if ctx.invoked_subcommand is None:
        typer.echo(ctx.get_help())
        raise typer.Exit


def run(line: Sequence[str] | None = None) -> NoReturn:
    """Run a command line and exit with its exit code."""
    open_all()
    words = list(sys.argv[1:] if line is None else line)
    command = typer.main.get_command(app)
    if "_FLOWCTL_COMPLETE" in os.environ:
        command.main(words, prog_name="flowctl", complete_var="_FLOWCTL_COMPLETE")
    if words[:1] == [ssh_calls.OPTION]:
        sys.exit(host.serve(words[1:], lambda line: _leave(_run_guarded(command, line))))
    sys.exit(_leave(_run_guarded(command, words)))


def _choose_machine(words: list[str], ctx: typer.Context) -> None:
    """In a context with `ssh`, run the command on its host instead of here."""
    session = session_of(ctx)
    if CLIENT_CONTEXT in os.environ:
        host.begin(session)
        return
    try:
        settings = session.own_settings
    except FlowError:  # reported by the commands that need the settings
        return
    if settings.ssh:
        forwarding.forward(ctx, words)


def _run_guarded(command: Any, words: list[str]) -> int:
    try:
        with reliable_interrupts(), command.make_context("flowctl", hoist(words)) as ctx:
            note_line(ctx, words)
            ctx.meta[BEFORE_COMMAND] = partial(_choose_machine, words)
            command.invoke(ctx)
        sys.stdout.flush()
    except KeyboardInterrupt:
        # `python -m` remembers an interrupt inside exec(), which imports of dataclasses use, until
        # the next exec(), and would then exit by the signal instead of with this exit code.
        exec("")
        return exit_codes.INTERRUPTED
    except Exception as error:  # noqa: BLE001 - every error becomes a message and an exit code
        return _report_error(error, words)
    return exit_codes.OK


def _report_error(error: Exception, words: list[str]) -> int:
    match error:
        case typer.Exit():
            code = error.exit_code
        case typer.Abort():
            code = exit_codes.INTERRUPTED
        case OSError() if is_closed_pipe(error):
            code = exit_codes.CLOSED_PIPE
        case OSError() if is_unwritable(error):
            code = report_error(FlowError(f"cannot write to stdout: {error.strerror}"), words)
        case MemoryError():
            code = report_error(out_of_memory(words), words)
        case FlowError():
            code = report_error(error, words)
        case typer.TyperException():
            code = report_usage(error, words)
        case _:
            code = report_crash(error, words)
    return code


def _leave(code: int) -> int:
    """Flush stdout; if its reader closed the pipe, only the exit code reports it."""
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        code = exit_codes.CLOSED_PIPE
    except OSError:
        code = code or exit_codes.FAILED
        mute(sys.stdout)
    if code == exit_codes.CLOSED_PIPE:
        mute(sys.stdout)
    return code
