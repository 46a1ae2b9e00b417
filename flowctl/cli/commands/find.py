"""`find`: search runs by their tags and idempotency keys."""

from typing import Annotated

import typer

from flowctl.cli.frame.effects import Changes, Names, Prints, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import is_whole, show_pages, show_table
from flowctl.cli.frame.output_filters import row_filter
from flowctl.cli.frame.session import session_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.tags import selector
from flowctl.output.presenters import wording
from flowctl.output.render.basics import searches
from flowctl.output.render.calls.found_runs import found_table
from flowctl.services.records.call_selectors import no_match
from flowctl.services.runs import found_runs as search

app = command_app()


@app.command(
    "find",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl find 4711\nflowctl find order=4711 shop=ch -o json",
)
def find(
    ctx: typer.Context,
    terms: Annotated[
        list[str],
        argument(
            Names.VALUE,
            "[NAME=]VALUE...",
            "A tag, or the value of any tag or an idempotency key; a run must match all. "
            "A value that contains = needs its NAME.",
        ),
    ],
    rows: Annotated[
        int, typer.Option("-r", "--rows", min=1, max=1000, help="Number of runs.")
    ] = search.ROWS,
) -> None:
    """Find runs by tags and idempotency keys, and show where each is now.

    Senders give tags with --tag, and the key `tags` of a task takes them from inputs. Values must
    match exactly. Runs that are still queued or delayed are found, too. Without a match, the exit
    code is 4.
    """
    session = session_of(ctx)
    chosen = selector(terms)
    with session.control() as control:
        runs = search.find(control, chosen, rows)
        if not runs.rows:
            raise no_match(control, CallFilter(tags=chosen))

        now = control.clock.now()
        table = found_table(runs, now)
        matching = wording.row_filter(control, row_filter(session.flags))
        if matching and any(cut.is_limit for cut in runs.cuts):
            pages = (found_table(page, now) for page in search.pages(control, chosen))
            if is_whole(ctx, session.flags, "rows"):
                show_pages(pages, session.flags)
                return
            table = searches.search(pages, matching, rows)

        show_table(wording.table(control, table), session.flags, "-r shows more")
