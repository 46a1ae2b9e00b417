"""`history`, `undo` and `redo`: the change log, and how to revert changes."""

from functools import partial
from typing import Annotated

import typer

from flowctl.cli.frame.effects import Changes, Names, Prints
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    is_given,
    is_whole,
    print_message,
    show_object,
    show_pages,
    show_sheet,
    show_table,
    warn_ignored,
)
from flowctl.cli.frame.output_filters import row_filter
from flowctl.cli.frame.session import Session, session_of
from flowctl.model.cluster.journal import Entry
from flowctl.output.presenters import kinds, wording
from flowctl.output.presenters.history import change_table
from flowctl.output.render.basics.table import builtin, tables
from flowctl.output.render.networks.history import history as history_view
from flowctl.services.control import Control
lazy from flowctl.services import change_log, object_names
lazy from flowctl.services.cluster import fleet
lazy from flowctl.services.networks import undo as service

history_app = command_app()
undo_app = command_app()
redo_app = command_app()

Number = Annotated[
    int,
    typer.Argument(
        metavar="[ID]", min=0, help="ID of a change, from `flowctl history`.", show_default=False
    ),
    Names.CHANGE,
]
Force = Annotated[
    bool,
    typer.Option("--force", help="Continue even if messages lose their task, or their order."),
]


@history_app.command(
    "history", Changes.NOTHING, Prints.LISTING, epilog="flowctl history --mine\nflowctl history 42"
)
def history(
    ctx: typer.Context,
    number: Number = 0,
    mine: Annotated[bool, typer.Option("--mine", help="Show only my changes.")] = False,
    limit: Annotated[
        int, typer.Option("--limit", min=1, max=10_000, help="Maximum number of changes.")
    ] = 20,
) -> None:
    """Show changes, newest first, with their author, time, command and result."""
    session = session_of(ctx)
    with session.control() as control:
        now = control.clock.now()
        if number:
            for_lists = {"--mine": mine, "--limit": is_given(ctx, "limit")}
            warn_ignored(session.flags, for_lists, "with an ID")
            show_sheet(kinds.sheet(control, "change", str(number)), session.flags)
            return
        who = control.who if mine else ""
        if is_whole(ctx, session.flags, "limit"):
            pages = change_log.pages(control, who=who)
            show_pages(tables(pages, lambda page: history_view(page, now)), session.flags)
            return

        matching = wording.row_filter(control, row_filter(session.flags))
        table = change_table(control, "", limit, matching, who)
        show_table(wording.table(control, table), session.flags)


@undo_app.command("undo", Changes.SELECTED, epilog="flowctl undo\nflowctl undo 42")
def undo(ctx: typer.Context, number: Number = 0, force: Force = False) -> None:
    """Undo your latest change, or the one with the given ID; later changes are kept."""
    session = session_of(ctx)
    with session.control() as control:
        report = partial(print_message, session.flags)
        entries = service.undo(control, number, force=force, report=report)
        _show_entries(session, control, entries, "undone")


@redo_app.command("redo", Changes.SELECTED, epilog="flowctl redo")
def redo(ctx: typer.Context, number: Number = 0, force: Force = False) -> None:
    """Redo the change that was undone last, or the one with the given ID."""
    session = session_of(ctx)
    with session.control() as control:
        report = partial(print_message, session.flags)
        entries = service.redo(control, number, force=force, report=report)
        _show_entries(session, control, entries, "done again")


def _show_entries(session: Session, control: Control, entries: list[Entry], done: str) -> None:
    if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE):
        for entry in entries:
            words = object_names.words(control, entry.network)
            effect = wording.sentence(service.effect(control, entry), words)
            is_copy = bool(object_names.environment_of(control, entry.network))
            place = f" in {entry.network}" if is_copy else ""
            sentence = f"change {entry.id} {done}{place}: {entry.action}, {effect}"
            print_message(session.flags, sentence)

        for entry in entries:
            for difference in entry.differences:
                if difference.kind == "serving":  # the desired status of an agent
                    agent = fleet.agent(control, difference.name)
                    print_message(session.flags, fleet.describe_effect(agent))
    else:
        numbers = (str(entry.id) for entry in entries)
        show_object(done, {"items": builtin(entries)}, session.flags, numbers)
