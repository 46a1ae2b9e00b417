"""`top`: current resource usage, once or live, and charts."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Annotated

import typer

from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, argument
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit_styled,
    show_lines,
    show_names,
    show_object,
    show_rows,
    show_table,
)
from flowctl.cli.frame.output_filters import shape_table
from flowctl.cli.frame.parameters import RanBy, Watch
from flowctl.cli.frame.session import session_of
from flowctl.cli.frame.watch import text, watch_all
from flowctl.errors import InvalidInput
from flowctl.features.monitoring.pages.hosts import read_host_table
from flowctl.features.monitoring.pages.task_loads import TaskTable
from flowctl.features.monitoring.text.queue_rates import levels
from flowctl.features.monitoring.text.top import loads
from flowctl.model.summaries import QueueRates
from flowctl.output.presenters import wording
from flowctl.output.render.basics.columns import sort_table
from flowctl.output.render.basics.table import Table
from flowctl.services.control import Control
from flowctl.services.object_names import refuse_unknown
lazy from flowctl.features.monitoring.commands.charts import show_charts
lazy from flowctl.features.monitoring.services import queue_rates, resource_usage, usage_watch

app = command_app()

USUAL = ("hosts", "processors", "queues")
"""The tables without an argument."""
TABLES = (*USUAL, "tasks")


@app.command(
    "top",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl top tasks --watch\nflowctl top processor/price --since 1h",
)
def top(
    ctx: typer.Context,
    what: Annotated[
        str,
        argument(
            Names.ADDRESS,
            "[hosts|processors|queues|tasks|KIND/NAME]",
            "Table to show (default: all but tasks), "
            "or the object or page/APP/NAME to show charts of.",
        ),
    ] = "",
    follow: Watch = False,
    since: Annotated[
        str,
        typer.Option("--since", help="Start time of charts, such as 1h (default: 15m)."),
        Purpose.NARROWS,
    ] = "",
    ran_by: RanBy = "",
) -> None:
    """Show resource usage of hosts, processors, queues and tasks, or charts of one object."""
    if ran_by and what:
        raise InvalidInput("give an object or --ran-by, not both")
    what = f"version/{ran_by}" if ran_by else what
    if "/" in what:
        with session_of(ctx).control() as control:
            show_charts(control, what, since, session_of(ctx).flags, follow=follow)
        return
    if what and what not in TABLES:
        known = ", ".join(TABLES)
        raise InvalidInput(f'invalid table "{what}"', remedy=f"use one of {known}, or KIND/NAME")
    if since:
        raise InvalidInput("--since needs an object", remedy="flowctl top app/NAME --since 1h")
    flags = session_of(ctx).flags
    if not what and (flags.columns or flags.sort):
        raise InvalidInput(
            "--columns and --sort need a table", remedy="flowctl top processors --columns ..."
        )
    with session_of(ctx).control() as control:
        refuse_unknown(control)
        read_tables = _reader(control, what)
        if follow:
            watch_all(control, partial(_read_watched, control, read_tables), flags)
        elif what:
            show_table(read_tables()[0], flags)
        else:
            _show([shape_table(table, flags) for table in read_tables()], flags)


def _tables(control: Control, names: Iterable[str]) -> list[Table]:
    """Return the selected tables, the busiest objects first; shared data is read once."""
    rates = queue_rates.list_rates(control)
    return [wording.table(control, _table(control, name, rates)) for name in names]


def _read_watched(control: Control, read_tables: Callable[[], list[Table]]) -> list[Table]:
    usage_watch.renew(control)
    return read_tables()


def _reader(control: Control, what: str) -> Callable[[], list[Table]]:
    """Return a function that reads one table, or the usual ones."""
    if what == "tasks":
        table = TaskTable()
        return lambda: [wording.table(control, table.read(control))]
    return partial(_tables, control, [what] if what else USUAL)


def _table(control: Control, name: str, rates: Sequence[QueueRates]) -> Table:
    now = control.clock.now()
    if name == "hosts":
        return sort_table(read_host_table(control), "-cpu_percent")
    if name == "processors":
        return loads(resource_usage.loads(control, rates), now)
    shown = [queue for queue in rates if queue.total or queue.in_rate]
    return levels(shown, now)


def _show(tables: Sequence[Table], flags: Flags) -> None:
    if flags.output in (OutputFormat.TABLE, OutputFormat.WIDE):
        emit_styled(text(tables, flags))
    elif flags.output in (OutputFormat.JSONL, OutputFormat.CSV):
        show = show_lines if flags.output is OutputFormat.JSONL else show_rows
        show([{"table": table.kind, **row} for table in tables for row in table.items], flags)
    elif flags.output is OutputFormat.NAME:
        show_names(name for table in tables for name in table.names)
    else:
        rows_by_kind = {table.kind: list(table.items) for table in tables}
        show_object("top", rows_by_kind, flags)
