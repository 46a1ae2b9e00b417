"""`tree`: objects and what they contain or what uses them, with current metrics."""

from typing import Annotated

import typer

from flowctl.cli.frame.completion import complete_address
from flowctl.cli.frame.effects import Changes, Names, Prints, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import show_table, warn_ignored
from flowctl.cli.frame.parameters import Watch
from flowctl.cli.frame.session import session_of
from flowctl.cli.frame.watch import watch
from flowctl.errors import NotFound
from flowctl.features.monitoring.text.trees import table
from flowctl.output.render.basics.kinds import kind_of
from flowctl.output.render.basics.table import Table
from flowctl.services.control import Control
from flowctl.services.object_names import refuse_unknown, scope, words
lazy from flowctl.features.monitoring.services import trees

app = command_app()


@app.command(
    "tree",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl tree shop\nflowctl tree task/price --users",
)
def tree(
    ctx: typer.Context,
    what: Annotated[
        str,
        argument(
            Names.NETWORK_OR_ADDRESS,
            "[APP|KIND/NAME]",
            "App or other object (default: all apps).",
            complete_address,
        ),
    ] = "",
    levels: Annotated[
        int, typer.Option("-L", "--levels", min=0, help="Maximum depth; 0 for all levels.")
    ] = 0,
    users: Annotated[
        bool,
        typer.Option(
            "--users", help="Show the objects that use this one instead of those it contains."
        ),
    ] = False,
    follow: Watch = False,
) -> None:
    """Show apps as trees of processors, tasks, workers and agents, with any plugs."""
    session = session_of(ctx)
    kind, slash, name = what.partition("/")
    kind, name = (kind_of(kind), name) if slash else ("network", what)
    if not name:
        warn_ignored(session.flags, {"--users": users}, "without a name")

    def look(control: Control) -> Table:
        if not name:
            return table(trees.network_tree(control), levels, words(control, scope(control)))
        read = trees.upstream_tree if users else trees.of
        try:
            roots = read(control, kind, name)
        except NotFound as error:
            if slash or error.near:
                raise
            remedy = f"for another kind of object: flowctl tree KIND/{name}"
            raise NotFound(kind, name, message=error.message, remedy=remedy) from error
        network = name if kind == "network" else next((root.network for root in roots), "")
        return table(roots, levels, words(control, network))

    with session.control() as control:
        refuse_unknown(control)
        if follow:
            watch(control, lambda: look(control), session.flags)
        else:
            show_table(look(control), session.flags)
