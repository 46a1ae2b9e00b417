"""`context`: manage named clusters and select the current one."""

import sys
from typing import Annotated

import typer
from msgspec import structs

from flowctl.base.config.contexts import DEFAULT, Context
from flowctl.base.config.paths import expand
from flowctl.base.config.settings import load, redact
from flowctl.cli.frame.completion import complete_context
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.handled_options import note_handled
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, show_sheet, show_table
from flowctl.cli.frame.session import Session, read_text, session_of
from flowctl.errors import InvalidInput
from flowctl.output.render.basics.table import Column, Sheet, Table
lazy from flowctl.base.text import texts
lazy from flowctl.services.access import account_files, contexts

app = command_app(group=True)

Name = Annotated[str, argument(Names.VALUE, "NAME", "Name of the context.", complete_context)]


@app.command("ls", Changes.NOTHING, Prints.LISTING, Scope.CLUSTER, epilog="flowctl context ls")
def ls(ctx: typer.Context) -> None:
    """List the contexts; a star marks the current one."""
    session = session_of(ctx)
    note_handled("--context")
    known_contexts = contexts.list_contexts(session.own_settings)
    current = session.own_settings.context

    rows = tuple(
        (
            "*" if context.name == current else "",
            context.name,
            contexts.place(context),
            context.network or "-",
            "yes" if context.readonly else "-",
            "yes" if context.production else "-",
        )
        for context in known_contexts
    )

    columns = (
        Column("", key="current"),
        Column("NAME", key="name"),
        Column("PLACE"),
        Column("NETWORK", key="network"),
        Column("READ-ONLY", key="readonly"),
        Column("PRODUCTION", key="production"),
    )
    items = tuple(
        contexts.document(context) | {"current": context.name == current}
        for context in known_contexts
    )

    table = Table(
        "contexts", columns, rows, items, tuple(context.name for context in known_contexts)
    )
    show_table(table, session.flags)


@app.command("show", Changes.NOTHING, scope=Scope.CLUSTER, epilog="flowctl context show prod")
def show(
    ctx: typer.Context,
    name: Annotated[
        str,
        argument(
            Names.VALUE,
            "[NAME]",
            "Name of the context (default: the current one).",
            complete_context,
        ),
    ] = "",
) -> None:
    """Show a context, or the current one and where it was selected."""
    session = session_of(ctx)
    settings = session.own_settings
    if not name:
        note_handled("--context")
    context = contexts.find(settings, name or settings.context)
    document = contexts.document(context) | {"current": context.name == settings.context}
    chosen = {} if name else {"chosen": settings.origin["context"]}
    details = {**document, **chosen, "place": contexts.place(context)}
    pairs = tuple((key.replace("_", " "), _word(value)) for key, value in details.items() if value)
    show_sheet(Sheet("context", context.name, pairs, {**document, **chosen}), session.flags)


def _word(value: object) -> str:
    """Return a property of a context as text."""
    return "yes" if value is True else str(value)


@app.command("use", Changes.SELECTED, scope=Scope.ANYWHERE, epilog="flowctl context use prod")
def use(ctx: typer.Context, name: Name) -> None:
    """Set the default context; --context and FLOWCTL_CONTEXT override it."""
    session = session_of(ctx)
    contexts.use(session.own_settings, name)
    show_done(session.flags, "context", name, f"switched to context {name}", {})
    _report_other_selection(session, name)


def _report_other_selection(session: Session, name: str) -> None:
    now = load(uses_host=False)
    if now.context != name:
        print_message(session.flags, f"{now.origin['context']} still selects {now.context} here")


@app.command(
    "add",
    Changes.NEW,
    scope=Scope.CONTEXT,
    epilog=(
        "flowctl context add prod --ssh deploy@h1 --production\n"
        "flowctl context add prod --state @/run/secrets/state "
        "--broker @/run/secrets/broker --production"
    ),
)
def add(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.VALUE, "NAME", "Name of the context.")],
    home: Annotated[str, typer.Option("--home", help="Home folder of a local cluster.")] = "",
    state: Annotated[
        str, typer.Option("--state", help="Database URL; @FILE or - reads it from a file or stdin.")
    ] = "",
    broker: Annotated[
        str, typer.Option("--broker", help="Broker URL; @FILE or - reads it from a file or stdin.")
    ] = "",
    ssh: Annotated[
        str,
        typer.Option(
            "--ssh",
            metavar="ADDRESS",
            help="Run commands on this host: [USER@]HOST[:PORT][/PATH/OF/flowctl].",
        ),
    ] = "",
    readonly: Annotated[
        bool, typer.Option("--readonly", help="Reject all changes to the cluster.")
    ] = False,
    production: Annotated[
        bool,
        typer.Option(
            "--production", help="Confirm destructive changes by typing the name of the context."
        ),
    ] = False,
    theme: Annotated[
        str, typer.Option("--theme", help="Theme of the cockpit in this context.")
    ] = "",
    replace: Annotated[
        bool, typer.Option("--replace", help="Overwrite an existing context.")
    ] = False,
) -> None:
    """Add a context to the configuration file; -n sets its default network.

    URLs with passwords must be read from a file or stdin.
    """
    session = session_of(ctx)
    if state == broker == "-":
        raise InvalidInput("only one URL can be read from stdin", remedy="use @FILE for the other")

    context = Context(
        name=name,
        home=_absolute(home),
        state=_check_url(state, "state"),
        broker=_check_url(broker, "broker"),
        network=session.flags.network,
        readonly=readonly,
        production=production,
        theme=theme,
        ssh=ssh,
    )

    contexts.add(session.own_settings, context, replace=replace)
    show_done(session.flags, "context", name, f"context {name}: {contexts.place(context)}", {})
    print_message(
        session.flags, f"to use it: flowctl context use {name}, or flowctl --context {name} ..."
    )


@app.command(
    "import",
    Changes.NEW,
    scope=Scope.ANYWHERE,
    epilog="flowctl context import\nflowctl context import ana.toml --name prod --use",
)
def import_(
    ctx: typer.Context,
    file: Annotated[
        str, argument(Names.PATH, "[FILE]", "File with the context; - reads stdin.")
    ] = "-",
    name: Annotated[str, typer.Option("--name", help="Name for the context on this machine.")] = "",
    replace: Annotated[
        bool, typer.Option("--replace", help="Overwrite the context of this account or name.")
    ] = False,
    is_used: Annotated[
        bool, typer.Option("--use", help="Also make it the default context.")
    ] = False,
) -> None:
    """Import a context that `flowctl user add` printed, with the certificates in it."""
    session = session_of(ctx)
    if file == "-" and sys.stdin.isatty():
        print_message(session.flags, "paste the context, then press Enter and Ctrl-D")
        text = sys.stdin.read()
    else:
        text = read_text(file)
    account_file = account_files.read(text, "stdin" if file == "-" else file)
    imported = account_file.contexts
    if (name or is_used) and len(imported) > 1:
        option = "--name" if name else "--use"
        raise InvalidInput(f"{option} needs a single context, but {len(imported)} were given")
    settings = session.own_settings
    for context in imported:
        usual = account_files.replaced_name(settings, context) if replace else context.name
        named = structs.replace(context, name=name or usual)
        added = account_files.add_context(
            settings, named, account_file.certificates, replace=replace
        )
        sentence = f"context {added.name}: {contexts.place(added)}"
        show_done(session.flags, "context", added.name, sentence, {})
        for path in account_files.missing_files(added):
            print_message(session.flags, f"warning: its URLs name {path}, which this machine lacks")

        if is_used:
            contexts.use(settings, added.name)
            print_message(session.flags, f"switched to context {added.name}")
            _report_other_selection(session, added.name)
        else:
            print_message(session.flags, f"to use it: flowctl context use {added.name}")


@app.command("rm", Changes.SELECTED, scope=Scope.ANYWHERE, epilog="flowctl context rm test")
def rm(ctx: typer.Context, name: Name) -> None:
    """Remove a context from the configuration file; its cluster is not changed."""
    session = session_of(ctx)
    contexts.remove(session.own_settings, name)
    sentence = f"context {name} removed; without a selection, {DEFAULT} is used"
    show_done(session.flags, "context", name, sentence, {"done": "deleted"})


def _absolute(home: str) -> str:
    return str(expand(home).absolute()) if home else ""


def _check_url(url: str, what: str) -> str:
    """Return a URL; reject one with a password, since other users can read command lines."""
    if url == "-":
        return next(texts.lines(sys.stdin.buffer, texts.STDIN), "").strip()
    if redact(url) != url:
        raise InvalidInput(
            f"the {what} URL contains a password, which other users can see on a command line",
            remedy=f"use --{what} - to read it from stdin, "
            f"or --{what} @FILE to read it from a file",
        )
    return url
