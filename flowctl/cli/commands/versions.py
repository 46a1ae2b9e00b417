"""`versions` and `restore`: the earlier recipes of networks and processors."""

import re
from pathlib import Path
from typing import Annotated

import typer

from flowctl.base.system import ssh_calls
from flowctl.cli.commands.recipe import Comment, carry_out, confirm, show_plans
from flowctl.cli.frame import given_network
from flowctl.cli.frame.completion import complete_network, complete_version
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import is_whole, show_pages, show_table
from flowctl.cli.frame.output_filters import row_filter
from flowctl.cli.frame.parameters import Timeout, Wait, Yes
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput
from flowctl.output.presenters import wording
from flowctl.output.presenters.history import version_table
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.table import tables
from flowctl.output.render.networks import versions as view
from flowctl.recipe.syntax.times import seconds
from flowctl.services.object_names import refuse_unknown
lazy from flowctl.features.backup.commands.backup import recover
lazy from flowctl.services.networks import recipes
lazy from flowctl.services.networks import versions as service

versions_app = command_app()
restore_app = command_app()
_VERSION = re.compile(r"[^./@\s]+(/[^./@\s]+)?(@((?P<number>\d+)|\S*))?")
"""A version of an app or processor, possibly without its number."""


@versions_app.command(
    name="versions", epilog="flowctl versions shop\nflowctl versions shop/price --limit 100"
)
def versions(
    ctx: typer.Context,
    name: Annotated[
        str,
        typer.Argument(
            metavar="[APP[/PROCESSOR]]",
            help="App, or processor such as shop/tasks (default: the only app).",
            autocompletion=complete_network,
        ),
    ] = "",
    limit: Annotated[
        int, typer.Option("--limit", min=1, max=10_000, help="Maximum number of versions.")
    ] = 20,
) -> None:
    """List the versions of an app or processor, newest first.

    Every change of a recipe makes a version, whichever command made it. `flowctl diff shop@12`
    shows what was changed since version 12, `flowctl export shop@12` prints it, and
    `flowctl restore shop@12` makes it current again. `flowctl history` also lists other changes,
    such as pauses and purges.
    """
    session = session_of(ctx)

    with session.control() as control:
        place = service.address(control, name)
        now = control.clock.now()
        if not service.list_versions(control, place.network, place.processor, 1):
            refuse_unknown(control, place.network)

        if is_whole(ctx, session.flags, "limit"):
            pages = service.pages(control, place.network, place.processor)
            show_pages(
                tables(pages, lambda page: view.versions(page, now, place.processor)), session.flags
            )
        else:
            selection = Selection(network=place.network, processor=place.processor)
            matching = wording.row_filter(control, row_filter(session.flags), place.network)
            table = version_table(control, selection, limit, matching)
            show_table(wording.table(control, table, place.network), session.flags)


@restore_app.command(
    name="restore",
    epilog="flowctl restore shop@12 --wait\nflowctl restore shop/price@12 --dry-run",
)
def restore(
    ctx: typer.Context,
    version: Annotated[
        str,
        typer.Argument(
            metavar="VERSION",
            help="Version, such as shop@12 or shop/price@12.",
            autocompletion=complete_version,
        ),
    ],
    comment: Comment = "",
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="Show what would be changed, without doing it."),
    ] = False,
    replace: Annotated[
        bool,
        typer.Option("--replace", hidden=True, help="With a backup, as in `flowctl recover`."),
    ] = False,
    yes: Yes = False,
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Make an earlier version of an app or processor current again.

    Everything in the recipe returns to that version, as if it was applied again. This also works
    after the app was deleted. To revert a single change and keep later ones, use
    `flowctl undo`.
    To restore a backup, use `flowctl recover`.
    """
    session = session_of(ctx)
    limit = seconds(timeout)
    if _is_backup(version):  # the earlier form of `recover`
        if ssh_calls.is_host():
            raise InvalidInput(
                f"{version} is not a version, and backups are not available over SSH",
                remedy="write APP@NUMBER, or run `flowctl recover` on the host",
            )
        if comment or wait or timeout:
            raise InvalidInput("a backup takes only --dry-run, --replace and -y")
        if not dry_run:
            given_network.refuse_for_all(session, "restore")
        else:
            given_network.warn_of_others(session, ["all networks"])
        recover(ctx, version, dry_run=dry_run, replace=replace, yes=yes)
        return
    if replace:
        raise InvalidInput(f"--replace is for backups, {version} is a version")
    with session.control() as control:
        plans = [service.plan(control, version)]
        if dry_run:
            show_plans(session, [recipes.with_affected(control, planned) for planned in plans])
            return
        confirm(session, control, plans, f"Restore {version}?", yes=yes)
        acting = service.with_restore_comment(control, version, comment)
        carry_out(session, acting, plans, wait=wait, limit=limit, action="restore")


def _is_backup(text: str) -> bool:
    """Return whether this is the name of a backup; a complete version never is.

    >>> _is_backup("shop@12"), _is_backup("shop/price@new")
    (False, False)
    >>> _is_backup("-"), _is_backup("./shop@12")
    (True, True)
    """
    match = _VERSION.fullmatch(text)
    return text == "-" or not match or (not match["number"] and Path(text).is_file())
