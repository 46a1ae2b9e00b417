"""`periods`: the grid of a task."""

from typing import Annotated
lazy from shutil import get_terminal_size

import typer

from flowctl.cli.frame.completion import complete_socket
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import is_for_programs, print_message, show_object, show_rows
from flowctl.cli.frame.session import session_of
lazy from flowctl.cli.frame.styled_lines import emit_lines
lazy from flowctl.output.render.networks import period_grid
lazy from flowctl.services.calls import period_grids

app = command_app()


@app.command(
    "periods",
    Changes.NOTHING,
    epilog="flowctl periods daily\nflowctl periods daily --from 2026-12-01 --to 2026-12-31 -o json",
)
def periods(
    ctx: typer.Context,
    task: Annotated[str, argument(Names.OBJECT, "TASK", "Task with a schedule.", complete_socket)],
    start: Annotated[
        str,
        typer.Option(
            "--from", help="First period, such as 2026-12-01 or 7d (default: the latest)."
        ),
    ] = "",
    end: Annotated[str, typer.Option("--to", help="Last period, included (default: now).")] = "",
) -> None:
    """Show the periods of a task as a grid, with their steps and their time of work."""
    session = session_of(ctx)
    flags = session.flags
    with session.control() as control:
        grid = period_grids.read(control, task, start, end)

    if flags.output is OutputFormat.CSV and not flags.jq:
        show_rows(map(period_grid.period_document, grid.periods), flags)
    elif is_for_programs(flags):
        labels = [state.label for state in grid.periods]
        show_object("periods", period_grid.grid_document(grid), flags, labels)
    elif grid.periods:
        emit_lines(period_grid.grid_lines(grid, get_terminal_size().columns), flags)
    else:
        print_message(flags, f"{grid.task} has no due time in this range")
