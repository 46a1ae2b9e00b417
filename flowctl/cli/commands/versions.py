"""`versions` and `restore`: the earlier recipes of networks and processors."""

from typing import Annotated

import typer

from flowctl.cli.commands.recipe import Comment, Force, carry_out, confirm, show_plans
from flowctl.cli.frame.completion import complete_network, complete_version
from flowctl.cli.frame.effects import Changes, Names, Prints, UnusedWith, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import is_whole, show_pages, show_table
from flowctl.cli.frame.output_filters import row_filter
from flowctl.cli.frame.parameters import Timeout, Wait, Yes
from flowctl.cli.frame.session import session_of
from flowctl.output.presenters import wording
from flowctl.output.presenters.history import version_table
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.table import tables
from flowctl.output.render.networks import versions as view
from flowctl.recipe.syntax.times import seconds
from flowctl.services.object_names import refuse_unknown
lazy from flowctl.services.networks import recipes, release_checks, restoring
lazy from flowctl.services.networks import versions as service

versions_app = command_app()
restore_app = command_app()


@versions_app.command(
    "versions",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl versions shop\nflowctl versions shop/price --limit 100",
)
def versions(
    ctx: typer.Context,
    name: Annotated[
        str,
        argument(
            Names.NETWORK,
            "[APP[/PROCESSOR]]",
            "App, or processor such as shop/tasks (default: the only app).",
            complete_network,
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
    "restore",
    Changes.SELECTED,
    epilog="flowctl restore shop@12 --wait\nflowctl restore shop/price@12 --dry-run",
)
def restore(
    ctx: typer.Context,
    version: Annotated[
        str,
        argument(
            Names.NETWORK, "VERSION", "Version, such as shop@12 or shop/price@12.", complete_version
        ),
    ],
    comment: Annotated[Comment, UnusedWith("--dry-run")] = "",
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="Show what would be changed, without doing it."),
    ] = False,
    force: Force = False,
    yes: Yes = False,
    wait: Annotated[Wait, UnusedWith("--dry-run")] = False,
    timeout: Annotated[Timeout, UnusedWith("--dry-run")] = "",
) -> None:
    """Make an earlier version of an app or processor current again.

    The recipe returns to that version, with the variables that it needs. If that undoes a release,
    options that were set since with commands such as `scale` stay. This also works after the app
    was deleted. To revert a single change and keep later ones, use `flowctl undo`.
    To restore a backup, use `flowctl recover`.
    """
    session = session_of(ctx)
    limit = seconds(timeout)

    with session.control() as control:
        plans = [restoring.plan(control, version, force=force)]
        if dry_run:
            show_plans(session, [recipes.with_affected(control, planned) for planned in plans])
            return
        release_checks.enforce(control, plans[0])
        confirm(session, control, plans, f"Restore {version}?", yes=yes)
        acting = restoring.with_restore_comment(control, version, comment)
        carry_out(session, acting, plans, wait=wait, limit=limit, action="restore")
