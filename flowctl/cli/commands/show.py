"""`ls`, `show` and `get`: list objects of a kind, or show objects in detail."""

from collections.abc import Callable
from functools import partial
from itertools import chain
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.config import toml_source
from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, Scope
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    is_for_programs,
    is_given,
    is_whole,
    print_message,
    show_object,
    show_sheet,
    show_table,
    show_whole,
    warn_ignored,
)
from flowctl.cli.frame.output_filters import row_filter
from flowctl.cli.frame.parameters import OfTask, RanBy, Since, Tagged, Targets, Watch
from flowctl.cli.frame.session import Session, session_of
from flowctl.cli.frame.watch import watch
from flowctl.errors import InvalidInput
from flowctl.model.networks.naming import nearest
from flowctl.model.states import ACTIVE, CallStatus
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import KINDS_OF_OPTION, Selection
from flowctl.output.render.basics.columns import pick_columns, sort_table
from flowctl.output.render.basics.kinds import address, plural_of
from flowctl.output.render.basics.layouts import FILE as LAYOUTS
from flowctl.output.render.basics.layouts import Layouts, layouts_of
from flowctl.output.render.basics.table import Table
from flowctl.output.render.networks import flow_tables as flow_views
from flowctl.services.control import Control
lazy from flowctl.cli.frame import given_network
lazy from flowctl.model.calls.call_queries import CallFilter
lazy from flowctl.output.presenters import empty_listing
lazy from flowctl.output.render.networks import network_tree
lazy from flowctl.recipe.syntax.times import moment
lazy from flowctl.services.networks import networks, sockets
lazy from flowctl.services.records.call_selectors import selecting

ls_app = command_app()
show_app = command_app()
get_app = command_app()

Page = Annotated[int, typer.Option("-p", "--page", min=1, help="calls, schedules: page to show.")]
Rows = Annotated[
    int,
    typer.Option(
        "-r",
        "--rows",
        min=1,
        max=10_000,
        help="calls, runs, events, changes, versions: number of rows.",
    ),
]
Unfinished = Annotated[
    bool, typer.Option("-u", "--unfinished", help="calls, runs: only unfinished ones.")
]
Ascending = Annotated[bool, typer.Option("-a", "--ascending", help="calls: oldest first.")]
Status = Annotated[
    list[str] | None,
    typer.Option(
        "--status", help="calls, runs: only with this status, such as failed (repeatable)."
    ),
]
Waits = Annotated[
    list[str] | None,
    typer.Option(
        "--waits",
        help="runs: only those that wait for an approval, repair, worker, retry, limit, delay, "
        "event, join or queue, or are a kept event: kept (repeatable).",
    ),
]
Before = Annotated[
    str, typer.Option("--before", help="calls, runs: only older ones, such as 1h."), Purpose.NARROWS
]
Run = Annotated[str, typer.Option("-t", "--run", help="calls: only those of this run."), Names.CALL]
InputText = Annotated[
    str,
    typer.Option(
        "--input", metavar="TEXT", help="calls: only recent ones whose input contains this text."
    ),
]
Processor = Annotated[
    str,
    typer.Option("--processor", help="Only objects of this processor."),
    Names.OBJECT,
    Purpose.NARROWS,
]
All = Annotated[
    bool, typer.Option("--all", help="queues: include the trash and empty dead-letter queues.")
]
Agent = Annotated[str, typer.Option("--agent", help="Only objects on this agent.")]

_UNFINISHED = (*ACTIVE, CallStatus.WAITING)
_ON_NAMED = "on a named object"
_REMEDY_OF_OPTION = {
    "page": "omit it; for runs, changes and versions, --rows lists more",
    "rows": "omit it",
    "ascending": "use --sort COLUMN, which works for every kind",
    "everything": "omit it",
}
"""The remedies for those of these options that do not filter."""
_MORE_ROWS = {
    "call": "-r or --page shows more",
    "join": "--filter searches all, and -o json lists all",
    "approval": "--page lists the next",
    "schedule": "for others: flowctl ls schedules --task, --tag or --page",
}
"""How `ls` lists the rows beyond the limit, where that is not `-r`."""


@ls_app.command(
    "ls",
    Changes.NOTHING,
    Prints.LISTING,
    Scope.NETWORKS,
    epilog=(
        "flowctl ls runs --waits approval\n"
        "flowctl ls calls --status failed --since 1h --tag country=CH"
    ),
)
def ls(
    ctx: typer.Context,
    what: Targets,
    page: Page = 1,
    rows: Rows = 10,
    unfinished: Unfinished = False,
    ascending: Ascending = False,
    status: Status = None,
    waits: Waits = None,
    run: Run = "",
    socket: OfTask = "",
    processor: Processor = "",
    agent: Agent = "",
    since: Since = "",
    before: Before = "",
    tag: Tagged = None,
    ran_by: RanBy = "",
    input_text: InputText = "",
    everything: All = False,
    follow: Watch = False,
) -> None:
    """List apps, tasks, runs, calls or other objects; `ls app NAME` draws an app as a tree."""
    session = session_of(ctx)
    targets = _listed(session, what)
    for kind in {kind for kind, name in targets if not name}:
        _check_options(ctx, kind)
    if all(name for _, name in targets):
        given = {_option(name): is_given(ctx, name) for name in KINDS_OF_OPTION}
        warn_ignored(session.flags, given | {"--watch": follow}, _ON_NAMED)
    with session.control() as control:
        call_filter = CallFilter(
            run_id=run,
            socket=socket,
            processor=processor,
            since=moment(since, control.clock.now()),
            until=moment(before, control.clock.now()),
            ascending=ascending,
            input_text=input_text,
        )
        selection = Selection(
            processor=processor,
            agent=agent,
            trash=everything,
            calls=_selected(control, call_filter, tag, ran_by),
            run_waits=tuple(waits or ()),
            page=page,
            rows=rows,
        )
        selection = _with_statuses(session, selection, targets, status or [], unfinished=unfinished)
        is_page = not is_whole(ctx, session.flags, "page", "rows")

        def show_target(kind: str, name: str) -> None:
            if name:
                _show_one(session, control, kind, name)
            elif follow:
                watch(control, partial(_listing, session, control, kind, selection), session.flags)
            else:
                list_kind(session, control, kind, selection, is_page=is_page)

        _for_each_target(session, targets, show_target)


def _listed(session: Session, what: list[str]) -> list[tuple[str, str]]:
    """Return the kinds and names to list; `-n` does not limit the list of networks."""
    targets = address(what)
    if session.flags.network and targets == [("network", "")]:
        given_network.ignore(session, "on networks")
    return targets


def _selected(
    control: Control, base: CallFilter, tags: list[str] | None, ran_by: str
) -> CallFilter:
    if not (tags or ran_by):
        return base

    return selecting(control, base, tags, ran_by)


def _check_options(ctx: typer.Context, kind: str) -> None:
    """Reject an option that does not apply to a kind, since it would not filter the listing."""
    for name, accepted in KINDS_OF_OPTION.items():
        if kind not in accepted and is_given(ctx, name):
            accepted_plurals = ", ".join(plural_of(accepted_kind) for accepted_kind in accepted)
            raise InvalidInput(
                f"{_option(name)} is for {accepted_plurals}, not for {plural_of(kind)}",
                remedy=_REMEDY_OF_OPTION.get(name, "use --filter, which works for every kind"),
            )


def _option(parameter: str) -> str:
    other_names = {"everything": "all", "socket": "task", "input_text": "input"}
    return f"--{other_names.get(parameter, parameter).replace('_', '-')}"


def _for_each_target(
    session: Session, targets: list[tuple[str, str]], act: Callable[[str, str], None]
) -> None:
    """Call `act` with the kind and name of each target, as `for_each` does."""
    pairs = {f"{kind}/{name}": (kind, name) for kind, name in targets}
    for_each(list(pairs), lambda target: act(*pairs[target]))


def list_kind(
    session: Session,
    control: Control,
    kind: str,
    selection: Selection | None = None,
    *,
    is_page: bool = False,
) -> None:
    """Show the listing of a kind; all commands that list objects use it.

    Tables contain one page, other formats everything, unless `is_page` is set.

    Raises:
        NotFound: it is empty because an object named in its filters does not exist.
    """
    selection = selection or Selection()
    if is_for_programs(session.flags) and not is_page:
        _list_all_pages(session, control, kind, selection)
        return
    table = _listing(session, control, kind, selection)
    if not table.rows:
        _refuse_unknown(control, kind, selection)
    more = _MORE_ROWS.get(kind, "-r shows more")
    if session.flags.sort and kind != "call":
        more = f"--sort orders only these; {more}"
    show_table(table, session.flags, more)
    if selection.calls.input_text and is_for_programs(session.flags) and table.footer:
        print_message(session.flags, table.footer)


def _refuse_unknown(control: Control, kind: str, selection: Selection) -> None:
    empty_listing.check(control, kind, selection)


def _layouts(session: Session) -> Layouts:
    return layouts_of(toml_source.read(session.settings.paths.config.parent / LAYOUTS))


def _list_all_pages(session: Session, control: Control, kind: str, selection: Selection) -> None:
    flags = session.flags
    listing = f"ls.{plural_of(kind)}"
    layouts = _layouts(session)
    layout = layouts.of(listing)

    sort = flags.sort or ("" if flags.columns else layout.sort)
    if kind == "call":  # the database sorts them
        selection = _with_sort(selection, flags.sort or layout.sort)
        sort = ""

    needs_cells = bool(flags.filter or sort or flags.columns or layout.columns)
    tables = kinds.whole(control, kind, replace(selection, needs_cells=needs_cells))
    if selection.calls.input_text:
        first = next(tables)
        if first.footer:
            print_message(flags, first.footer)  # how far the search has read
        tables = chain([first], tables)

    if not flags.columns:
        tables = (
            pick_columns(table, layout.columns)
            if layouts.check_layout(listing, table).columns
            else table
            for table in tables
        )

    flags = replace(flags, sort=sort)
    show_whole(tables, flags, lambda: _refuse_unknown(control, kind, selection))


def _listing(
    session: Session, control: Control, kind: str, selection: Selection | None = None
) -> Table:
    """Return a page of a listing, in the layout of the command line or of `views.toml`."""
    layouts = _layouts(session)
    listing = f"ls.{plural_of(kind)}"
    flags = session.flags
    selection = selection or Selection()
    if kind == "call":  # calls are paged: sort all of them, not one page
        selection = _with_sort(selection, flags.sort or layouts.of(listing).sort)
    results = is_for_programs(flags) or "result" in flags.columns.split(",")
    is_for_people = not (is_for_programs(flags) or flags.filter or selection.trash)
    selection = replace(
        selection, results=results, is_for_people=is_for_people, matching=row_filter(flags)
    )
    table = kinds.page(control, kind, selection)
    if flags.output is OutputFormat.WIDE or flags.columns:
        return table
    layout = layouts.check_layout(listing, table)
    if layout.sort and not flags.sort:
        table = sort_table(table, layout.sort)
    return pick_columns(table, layout.columns) if layout.columns else table


def _with_sort(selection: Selection, sort: str) -> Selection:
    return replace(selection, calls=replace(selection.calls, sort=sort))


def _with_statuses(
    session: Session,
    selection: Selection,
    targets: list[tuple[str, str]],
    names: list[str],
    *,
    unfinished: bool,
) -> Selection:
    """Return a selection with these statuses, which are different ones for runs and calls."""
    listed = {kind for kind, name in targets if not name}
    if "run" in listed:
        warn_ignored(session.flags, {"--unfinished": unfinished and bool(names)}, "with --status")
        of_runs = tuple(names or (["open"] if unfinished else []))
        selection = replace(selection, run_statuses=of_runs)
    if listed == {"run"}:
        return selection
    statuses = _statuses(session, names, unfinished=unfinished)
    return replace(selection, calls=replace(selection.calls, status=statuses))


def _statuses(session: Session, names: list[str], *, unfinished: bool) -> tuple[CallStatus, ...]:
    status_by_name = {status.value: status for status in CallStatus}
    for name in names:
        if name not in status_by_name:
            nearest_name = nearest(name, status_by_name)
            hint = f' (did you mean "{nearest_name}"?)' if nearest_name else ""
            raise InvalidInput(
                f'invalid call status "{name}"{hint}', remedy="one of " + ", ".join(status_by_name)
            )
    chosen = tuple(status_by_name[name] for name in names)
    if not unfinished:
        return chosen
    ended = {f"--status {status}": status not in _UNFINISHED for status in chosen}
    warn_ignored(session.flags, ended, "with --unfinished")
    return tuple(status for status in chosen if status in _UNFINISHED) or _UNFINISHED


def _show_one(session: Session, control: Control, kind: str, name: str) -> None:
    if kind == "network":
        _tree(session, control, name)
    else:
        show_sheet(kinds.sheet(control, kind, name), session.flags)


def _tree(session: Session, control: Control, name: str) -> None:
    topology = networks.topology(control, name)
    if not is_for_programs(session.flags):
        emit(network_tree.tree(topology, networks.hosts(control, name)))
    else:
        shown = [sockets.as_shown(control, socket) for socket in topology.sockets]
        show_object("network", flow_views.document_of(topology, shown), session.flags, [name])


@show_app.command(
    "show", Changes.NOTHING, epilog="flowctl show task price\nflowctl show agent/host1 -o yaml"
)
def show(ctx: typer.Context, what: Targets) -> None:
    """Show the details of one or more objects."""
    session = session_of(ctx)
    targets = address(what)
    for kind, name in targets:
        if not name:
            raise InvalidInput(
                f"which {kind}?", remedy=f"flowctl ls {kind}, or flowctl show {kind} NAME"
            )
    with session.control() as control:

        def show_target(kind: str, name: str) -> None:
            sheet = kinds.sheet(control, kind, name)
            if (kind, name) != targets[0] and session.flags.output is OutputFormat.TABLE:
                emit("\n")
            show_sheet(sheet, session.flags)

        _for_each_target(session, targets, show_target)


@get_app.command(
    "get",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl get processors\nflowctl get processor price",
)
def get(ctx: typer.Context, what: Targets, follow: Watch = False) -> None:
    """List objects of a kind, or show the named ones."""
    session = session_of(ctx)
    targets = _listed(session, what)
    if all(name for _, name in targets):
        warn_ignored(session.flags, {"--watch": follow}, _ON_NAMED)
    with session.control() as control:

        def show_target(kind: str, name: str) -> None:
            if name:
                show_sheet(kinds.sheet(control, kind, name), session.flags)
            elif follow:
                watch(control, partial(_listing, session, control, kind), session.flags)
            else:
                list_kind(session, control, kind)

        _for_each_target(session, targets, show_target)
