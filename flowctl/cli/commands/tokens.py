"""`token`: tokens of the HTTP API."""

from enum import StrEnum
from typing import Annotated

import typer

from flowctl.cli.frame import given_network
from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, print_message, show_document, show_done, show_table
from flowctl.cli.frame.parameters import CallerSockets
from flowctl.cli.frame.session import session_of
from flowctl.model.cluster.access import Role
from flowctl.output.presenters import wording
from flowctl.output.render.basics.table import VERSION, builtin
from flowctl.output.render.cluster.access import tokens as tokens_view
from flowctl.recipe.syntax.times import seconds
lazy from flowctl.services.access import tokens

app = command_app(group=True, scope=Scope.CLUSTER)


class TokenRole(StrEnum):
    """The roles of all but daemons."""

    VIEWER = Role.VIEWER
    APPROVER = Role.APPROVER
    APPLICATION = Role.APPLICATION
    OPERATOR = Role.OPERATOR
    DEVELOPER = Role.DEVELOPER
    ADMIN = Role.ADMIN
    CALLER = Role.CALLER
    METRICS = Role.METRICS


@app.command(
    "add",
    Changes.NEW,
    scope=Scope.LOGIN,
    epilog=(
        "flowctl token add webshop --role application --app shop --expires 90d\n"
        "flowctl token add checkout --task shop/price"
    ),
)
def add(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.VALUE, "NAME", "Name of the program or person.")],
    role: Annotated[
        TokenRole | None,
        typer.Option(
            "--role",
            help="viewer (default) reads; approver also decides approvals; application also "
            "calls tasks and cancels runs; operator also starts, stops and scales; "
            "developer also changes recipes; admin may do "
            "everything; caller only calls the tasks of --task and reads their results; "
            "metrics only reads /metrics.",
        ),
    ] = None,
    socket: CallerSockets = None,
    expires: Annotated[
        str,
        typer.Option(
            "--expires", metavar="TIME", help="Lifetime, such as 90d (default: unlimited)."
        ),
    ] = "",
) -> None:
    """Create a token and print it once; only its hash is stored.

    With --network it is valid for that network only, or for several: --app shop,orders.
    """
    session = session_of(ctx)
    networks = [name for name in session.flags.network.split(",") if name]
    with session.control() as control:
        chosen = Role(role or (Role.CALLER if socket else Role.VIEWER))
        token, secret = tokens.add(control, name, chosen, networks, seconds(expires), socket or ())
    given_network.check_caller(session, token.networks)
    if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE, OutputFormat.NAME):
        print_message(session.flags, f"{token.role} token {name}; it is not shown again:")
        emit(f"{secret}\n")
    else:
        document = {"version": VERSION, "kind": "token", **builtin(token), "token": secret}
        show_document(document, session.flags)


@app.command("ls", Changes.NOTHING, Prints.LISTING, epilog="flowctl token ls")
def ls(ctx: typer.Context) -> None:
    """List the tokens."""
    session = session_of(ctx)
    with session.control() as control:
        table = tokens_view(tokens.list_tokens(control), control.clock.now())
        show_table(wording.table(control, table), session.flags)


@app.command("rm", Changes.SELECTED, epilog="flowctl token rm webshop")
def rm(
    ctx: typer.Context,
    names: Annotated[list[str], argument(Names.VALUE, "NAME...", "Names of tokens.")],
) -> None:
    """Delete tokens; requests with them are refused at once."""
    session = session_of(ctx)
    with session.control() as control:

        def delete(name: str) -> None:
            tokens.delete(control, name)
            show_done(session.flags, "token", name, f"token {name} deleted", {"done": "deleted"})

        for_each(names, delete)
