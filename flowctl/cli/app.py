"""The root of the command line: commands, global options and the handler of all errors.

Annotations are not postponed here: typer would evaluate their text four times at each start.
"""

import os
import sys
from collections.abc import Sequence
from typing import Annotated, Any, NoReturn

import typer

from flowctl import exit_codes
from flowctl.cli.frame.flags import Color, Flags, OutputFormat, hoist, rewrite_help_command
from flowctl.cli.frame.interrupts import reliable_interrupts
from flowctl.cli.frame.lazy import CommandPlace, LazyGroup
from flowctl.cli.frame.report import report_crash, report_error, report_usage
from flowctl.cli.frame.session import Session
from flowctl.cli.frame.streams import is_unwritable, mute, open_all
from flowctl.errors import FlowError

RECIPES = "Recipes"
INSPECT = "Inspect"
CHANGE = "Change"
DATA = "Calls and messages"
OPERATE = "Administration"

COMMANDS = {
    "run": CommandPlace(
        "flowctl.cli.commands.run", "Run a recipe locally, print its results and stop.", RECIPES
    ),
    "try": CommandPlace(
        "flowctl.cli.commands.trial", "Run a recipe locally and show what each call did.", RECIPES
    ),
    "plan": CommandPlace(
        "flowctl.cli.commands.recipe:plan_app", "Show what applying a recipe would change.", RECIPES
    ),
    "apply": CommandPlace(
        "flowctl.cli.commands.recipe:apply_app", "Make networks match their recipes.", RECIPES
    ),
    "diff": CommandPlace(
        "flowctl.cli.commands.recipe:diff_app", "Compare a recipe with the live network.", RECIPES
    ),
    "export": CommandPlace(
        "flowctl.cli.commands.recipe:export_app", "Print the recipe of a network.", RECIPES
    ),
    "import": CommandPlace(
        "flowctl.cli.commands.import_recipe",
        "Convert a file of PYFI, the predecessor of flowctl.",
        RECIPES,
    ),
    "versions": CommandPlace(
        "flowctl.cli.commands.versions:versions_app",
        "List the versions of a network or processor.",
        RECIPES,
    ),
    "restore": CommandPlace(
        "flowctl.cli.commands.versions:restore_app",
        "Make an earlier version current again, or restore a backup.",
        RECIPES,
    ),
    "library": CommandPlace(
        "flowctl.cli.commands.library", "Save processors and insert them into networks.", RECIPES
    ),
    "explain": CommandPlace(
        "flowctl.cli.commands.explain", "Explain recipe keys, exit codes and object kinds.", RECIPES
    ),
    "ls": CommandPlace("flowctl.cli.commands.show:ls_app", "List objects of a kind.", INSPECT),
    "show": CommandPlace(
        "flowctl.cli.commands.show:show_app", "Show the details of objects.", INSPECT
    ),
    "get": CommandPlace(
        "flowctl.cli.commands.show:get_app",
        "List objects of a kind, or show one by name.",
        INSPECT,
        True,
    ),
    "describe": CommandPlace(
        "flowctl.cli.commands.show:show_app",
        "Show the details of objects (alias of show).",
        INSPECT,
        True,
    ),
    "status": CommandPlace(
        "flowctl.cli.commands.health:status_app",
        "Show an overview of the cluster and its problems.",
        INSPECT,
    ),
    "ui": CommandPlace(
        "flowctl.cli.commands.ui", "Open the cockpit, the full-screen interface.", INSPECT
    ),
    "demo": CommandPlace(
        "flowctl.cli.commands.ui:demo_app", "Explore a running example in the cockpit.", INSPECT
    ),
    "top": CommandPlace(
        "flowctl.cli.commands.top", "Show resource usage of hosts, processors and queues.", INSPECT
    ),
    "graph": CommandPlace("flowctl.cli.commands.graph", "Draw a network as a graph.", INSPECT),
    "tree": CommandPlace(
        "flowctl.cli.commands.tree", "Show networks, processors and workers as a tree.", INSPECT
    ),
    "alerts": CommandPlace(
        "flowctl.cli.commands.alerts", "List active alerts and manage the alert rules.", INSPECT
    ),
    "why": CommandPlace(
        "flowctl.cli.commands.health:why_app", "Explain the state of a processor.", INSPECT
    ),
    "logs": CommandPlace(
        "flowctl.cli.commands.logs", "Show logs of daemons, workers and calls.", INSPECT
    ),
    "events": CommandPlace(
        "flowctl.cli.commands.events:events_app", "Show recent events.", INSPECT
    ),
    "listen": CommandPlace(
        "flowctl.cli.commands.events:listen_app", "Stream events as they happen.", INSPECT
    ),
    "errors": CommandPlace(
        "flowctl.cli.commands.repeats", "List failed calls and retry them.", INSPECT
    ),
    "history": CommandPlace(
        "flowctl.cli.commands.history:history_app", "Show who changed what, and when.", INSPECT
    ),
    "trace": CommandPlace(
        "flowctl.cli.commands.calls:trace_app",
        "Show the calls of a run as a tree, with timings.",
        INSPECT,
    ),
    "add": CommandPlace(
        "flowctl.cli.commands.add", "Add a processor, socket, plug, deployment or network.", CHANGE
    ),
    "update": CommandPlace(
        "flowctl.cli.commands.update", "Change a processor, socket, plug or task.", CHANGE
    ),
    "edit": CommandPlace("flowctl.cli.commands.edit", "Edit a live object in $EDITOR.", CHANGE),
    "copy": CommandPlace("flowctl.cli.commands.copies", "Copy a processor or a network.", CHANGE),
    "rename": CommandPlace(
        "flowctl.cli.commands.rename", "Rename a processor or a network.", CHANGE
    ),
    "delete": CommandPlace("flowctl.cli.commands.delete", "Delete objects.", CHANGE),
    "start": CommandPlace("flowctl.cli.commands.lifecycle:start_app", "Start processors.", CHANGE),
    "stop": CommandPlace(
        "flowctl.cli.commands.lifecycle:stop_app",
        "Stop processors; their queues keep incoming messages.",
        CHANGE,
    ),
    "pause": CommandPlace(
        "flowctl.cli.commands.lifecycle:pause_app",
        "Pause processors; their workers keep running.",
        CHANGE,
    ),
    "resume": CommandPlace(
        "flowctl.cli.commands.lifecycle:resume_app", "Resume paused processors.", CHANGE
    ),
    "restart": CommandPlace(
        "flowctl.cli.commands.lifecycle:restart_app", "Restart the workers of processors.", CHANGE
    ),
    "gate": CommandPlace(
        "flowctl.cli.commands.gates_and_data:gate_app", "Hold or release messages at gates.", CHANGE
    ),
    "lock": CommandPlace(
        "flowctl.cli.commands.locks:lock_app",
        "Lock processors or networks against changes by others.",
        CHANGE,
    ),
    "unlock": CommandPlace(
        "flowctl.cli.commands.locks:unlock_app", "Unlock processors or networks.", CHANGE
    ),
    "schedule": CommandPlace(
        "flowctl.cli.commands.schedules", "Manage the schedules of sockets.", CHANGE
    ),
    "task": CommandPlace(
        "flowctl.cli.commands.task", "Show and override the code of tasks.", CHANGE
    ),
    "scale": CommandPlace(
        "flowctl.cli.commands.lifecycle:scale_app", "Set the concurrency of processors.", CHANGE
    ),
    "kill": CommandPlace(
        "flowctl.cli.commands.lifecycle:kill_app",
        "Kill workers; their agents start replacements.",
        CHANGE,
    ),
    "undo": CommandPlace(
        "flowctl.cli.commands.history:undo_app", "Undo the latest change.", CHANGE
    ),
    "redo": CommandPlace(
        "flowctl.cli.commands.history:redo_app", "Redo the latest undone change.", CHANGE
    ),
    "agent": CommandPlace(
        "flowctl.cli.commands.agents", "Drain, resume, stop or remove agents.", CHANGE
    ),
    "call": CommandPlace(
        "flowctl.cli.commands.calls:call_app", "Call a socket and print its result.", DATA
    ),
    "send": CommandPlace(
        "flowctl.cli.commands.calls:send_app",
        "Send data to a socket without waiting for the result.",
        DATA,
    ),
    "replay": CommandPlace(
        "flowctl.cli.commands.repeats:replay_app", "Run calls again as new runs.", DATA
    ),
    "result": CommandPlace(
        "flowctl.cli.commands.calls:result_app", "Print the result of a call.", DATA
    ),
    "cancel": CommandPlace("flowctl.cli.commands.cancel", "Cancel calls or whole runs.", DATA),
    "data": CommandPlace(
        "flowctl.cli.commands.gates_and_data:data_app", "Send the values of data processors.", DATA
    ),
    "queue": CommandPlace(
        "flowctl.cli.commands.queues", "Inspect queues and manage their messages.", DATA
    ),
    "wait": CommandPlace("flowctl.cli.commands.wait", "Wait for a condition on an object.", DATA),
    "up": CommandPlace(
        "flowctl.cli.commands.cluster:up_app",
        "Start a scheduler and agents on this machine.",
        OPERATE,
    ),
    "down": CommandPlace(
        "flowctl.cli.commands.cluster:down_app",
        "Stop the daemons started by `flowctl up`.",
        OPERATE,
    ),
    "doctor": CommandPlace(
        "flowctl.cli.commands.health:doctor_app", "Check this installation.", OPERATE
    ),
    "report": CommandPlace(
        "flowctl.cli.commands.incident",
        "Write an incident report for a colleague or maintainer.",
        OPERATE,
    ),
    "backup": CommandPlace(
        "flowctl.cli.commands.backup", "Back up the database and the messages in queues.", OPERATE
    ),
    "db": CommandPlace(
        "flowctl.cli.commands.db", "Create, migrate, check, dump or drop the database.", OPERATE
    ),
    "gc": CommandPlace("flowctl.cli.commands.retention", "Remove expired records.", OPERATE),
    "config": CommandPlace(
        "flowctl.cli.commands.config", "Show the settings and their sources.", OPERATE
    ),
    "context": CommandPlace(
        "flowctl.cli.commands.contexts", "Manage contexts, which name clusters.", OPERATE
    ),
    "host": CommandPlace(
        "flowctl.cli.commands.host", "Install and upgrade flowctl on other hosts over SSH.", OPERATE
    ),
    "resident": CommandPlace(
        "flowctl.cli.commands.resident",
        "Run the internal commands of `flowctl host`.",
        OPERATE,
        True,
    ),
    "serve": CommandPlace("flowctl.cli.commands.serve", "Serve the HTTP API.", OPERATE),
    "secret": CommandPlace(
        "flowctl.cli.commands.secret", "Manage the secrets that functions receive.", OPERATE
    ),
    "token": CommandPlace(
        "flowctl.cli.commands.tokens", "Manage the tokens of the HTTP API.", OPERATE
    ),
    "user": CommandPlace(
        "flowctl.cli.commands.users", "Manage the accounts of people and daemons.", OPERATE
    ),
    "whoami": CommandPlace(
        "flowctl.cli.commands.users:whoami_app",
        "Show your account, its rights and the context.",
        OPERATE,
    ),
    "service": CommandPlace(
        "flowctl.cli.commands.service", "Manage the daemons as systemd services.", OPERATE
    ),
    "info": CommandPlace(
        "flowctl.cli.commands.config:info_app", "Show the paths and addresses in use.", OPERATE
    ),
    "completion": CommandPlace(
        "flowctl.cli.frame.completion", "Print a shell completion script.", OPERATE
    ),
    "version": CommandPlace(
        "flowctl.cli.commands.config:version_app", "Print the version.", OPERATE
    ),
}
"""Every command, with its module and its line in `flowctl --help`."""


class Root(LazyGroup):
    """The commands of flowctl."""

    places = COMMANDS


app = typer.Typer(
    cls=Root,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    add_completion=True,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)


def _contexts(incomplete: str) -> list[str]:
    from flowctl.cli.frame.completion import complete_context

    return complete_context(incomplete)


Network = Annotated[
    str, typer.Option("-n", "--network", help="Network to use (default: that of the context).")
]
Context = Annotated[
    str,
    typer.Option(
        "--context",
        help="Cluster to use (see `flowctl context ls`).",
        autocompletion=_contexts,
    ),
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
    str, typer.Option("--filter", help='Show only matching rows, such as "error !lost ready>2".')
]


@app.callback(
    help="Run Python functions as distributed data flows and operate them from a terminal.",
    epilog="flowctl up -d\nflowctl apply recipe.yaml --wait",
)
def root(
    ctx: typer.Context,
    output: Annotated[
        OutputFormat, typer.Option("-o", "--output", help="Output format.")
    ] = OutputFormat.TABLE,
    network: Network = "",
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
    if jq and output in (
        OutputFormat.TABLE,
        OutputFormat.WIDE,
        OutputFormat.NAME,
        OutputFormat.CSV,
    ):
        output = OutputFormat.JSON
    ctx.obj = Session(
        Flags(
            output, network, quiet, debug, not no_input, color, headers=not no_headers,
            columns=columns, sort=sort, filter=filter_, jq=jq, context=context, confirm=confirm,
        )
    )  # fmt: skip
    if version:
        from flowctl import __version__

        typer.echo(f"flowctl {__version__}")
        raise typer.Exit
    if ctx.invoked_subcommand is None:
        typer.echo(ctx.get_help())
        raise typer.Exit


def run(line: Sequence[str] | None = None) -> NoReturn:
    """Run a command line and exit with its exit code."""
    open_all()
    words = rewrite_help_command(list(sys.argv[1:] if line is None else line))
    command = typer.main.get_command(app)
    if "_FLOWCTL_COMPLETE" in os.environ:
        command.main(words, prog_name="flowctl", complete_var="_FLOWCTL_COMPLETE")
    sys.exit(_leave(_run_guarded(command, words)))


def _run_guarded(command: Any, words: list[str]) -> int:
    try:
        with reliable_interrupts(), command.make_context("flowctl", hoist(words)) as ctx:
            command.invoke(ctx)
        sys.stdout.flush()
    except KeyboardInterrupt:
        # `python -m` remembers an interrupt inside exec(), which imports of dataclasses use, until the
        # next exec(), and would then exit by the signal instead of with this exit code.
        exec("")
        return exit_codes.INTERRUPTED
    except Exception as error:  # noqa: BLE001 - every error becomes a message and an exit code
        return _report_error(error, words)
    return exit_codes.OK


def _report_error(error: Exception, words: list[str]) -> int:
    match error:
        case typer.Exit():
            code = error.exit_code
        # Before Python 3.12, an interrupt while an import creates a class arrives as a RuntimeError.
        case typer.Abort() | RuntimeError(__cause__=KeyboardInterrupt()):
            code = exit_codes.INTERRUPTED
        case BrokenPipeError():
            code = exit_codes.CLOSED_PIPE
        case OSError() if is_unwritable(error):
            code = report_error(FlowError(f"cannot write to stdout: {error.strerror}"), words)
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
