"""`events` and `listen`: recent events, and a stream of new ones."""

import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Annotated

import typer
from msgspec import structs

from flowctl.cli.frame.completion import complete_processor
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, argument
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    is_whole,
    print_message,
    report_cuts,
    show_lines,
    show_names,
    show_table,
    show_whole,
    warn_ignored,
)
from flowctl.cli.frame.output_filters import row_filter
from flowctl.cli.frame.parameters import Since
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import Unavailable
from flowctl.model.addresses import split_name
from flowctl.model.calls.call_events import Mark, parse_mark
from flowctl.model.calls.calls import Event
from flowctl.model.networks.words import OF_RECIPES
from flowctl.output.presenters import kinds, wording
from flowctl.output.presenters.records import event_table
from flowctl.output.render.basics.kinds import address
from flowctl.output.render.basics.table import Document, Table, tables
from flowctl.output.render.calls.call_tables import events as events_view
from flowctl.output.render.cluster.stream import line
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
from flowctl.services.records.stream import EventFilter
lazy from flowctl.services import object_names
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.records import events as service
lazy from flowctl.services.records import stream

events_app = command_app()
listen_app = command_app()

_MARK = re.compile(r"\d+\.\d+\.\d+")

From = Annotated[
    str,
    typer.Option("--since", help="Start after this event id, or at a time, such as 10m (ago)."),
    Purpose.NARROWS,
]


@events_app.command(
    "events",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl events --since 1h\nflowctl events processor price --follow",
)
def events(
    ctx: typer.Context,
    what: Annotated[
        list[str] | None,
        argument(Names.ADDRESS, "[KIND [NAME]]", "Only events of this kind or object."),
    ] = None,
    follow: Annotated[
        bool, typer.Option("-f", "--follow", help="Keep printing new events until Ctrl-C.")
    ] = False,
    since: Since = "",
    limit: Annotated[
        int, typer.Option("--limit", min=1, max=10_000, help="Maximum number of events.")
    ] = 50,
) -> None:
    """Show recent events, oldest first; -f follows new ones, also those of calls."""
    session = session_of(ctx)
    kind, name = address(what)[0] if what else ("", "")
    kind = "socket" if kind == "task" else kind  # the events of a task are those of its socket
    with session.control() as control:
        if kind == "socket" and name and (task := sockets.as_task(control, name)):
            name = task.name
        if follow:
            _listen(session, control, EventFilter(kind=kind, name=name), since, limit=limit)
            return
        network, own_name = split_name(name)
        begin = moment(since, control.clock.now())
        which = service.EventQuery(kind=kind, object=own_name, network=network, since=begin)

        def check() -> None:
            object_names.refuse_unknown(control)
            if name:  # a deleted object still has events; an unknown name is an error
                kinds.sheet(control, kind, name)

        def view(page: Sequence[Event]) -> Table:
            return events_view(page, control.clock.now())

        if is_whole(ctx, session.flags, "limit"):
            show_whole(tables(service.pages(control, which), view), session.flags, check)
            return

        matching = wording.row_filter(control, row_filter(session.flags))
        table = event_table(control, which, limit, matching)
        if not table.rows:
            check()
        show_table(wording.table(control, table), session.flags)


@listen_app.command(
    "listen",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl listen\nflowctl listen price.log --since 10m",
)
def listen(
    ctx: typer.Context,
    channels: Annotated[
        list[str] | None,
        argument(
            Names.VALUE,
            "[CHANNEL]...",
            "PROCESSOR, PROCESSOR.TOPIC, or TOPIC for all processors; topics: "
            "task, log, data, state.",
            complete_processor,
        ),
    ] = None,
    since: From = "",
    processor: Annotated[
        str,
        typer.Option(
            "--processor", help="Only events of this processor.", autocompletion=complete_processor
        ),
        Names.OBJECT,
        Purpose.NARROWS,
    ] = "",
    run: Annotated[
        str, typer.Option("-t", "--run", help="Only events of this run."), Names.CALL
    ] = "",
    kind: Annotated[
        str, typer.Option("--kind", help="Only events of this kind of object, such as call.")
    ] = "",
) -> None:
    """Stream events of all hosts as they happen: as text on a terminal, as JSON lines in a pipe."""
    session = session_of(ctx)
    event_filter = EventFilter(
        channels=tuple(channels or ()), processor=processor, run=run, kind=kind
    )
    with session.control() as control:
        _listen(session, control, event_filter, since, limit=0)


def _listen(
    session: Session, control: Control, event_filter: EventFilter, since: str, *, limit: int
) -> None:
    flags = session.flags
    event_filter = structs.replace(event_filter, is_masked=_is_for_people(flags))
    for_rows = {"--filter": flags.filter, "--sort": flags.sort, "--columns": flags.columns}
    warn_ignored(flags, for_rows, "on a stream of events")
    for error in stream.unknown_names(control, event_filter):
        print_message(session.flags, f"{error.message}; waiting for it")
    if since or not limit:
        after = _begin(control, since)
    else:
        (newest, cuts), after = stream.newest(control, event_filter, limit)
        report_cuts(flags, cuts)
        _print_events(control, session.flags, (document for _, document in newest))
    for documents in stream.follow(control, after, event_filter):
        _print_events(control, session.flags, documents)


def _begin(control: Control, since: str) -> Mark:
    """Return the position in the stream for `--since`, which is an event ID or a time."""
    if _MARK.fullmatch(since):
        return parse_mark(since)
    return stream.begin(control, moment(since, control.clock.now()))


def event_lines(control: Control, documents: Iterable[Document]) -> Iterator[str]:
    """Yield events as lines of text, each in the words of the user of its network."""
    words_of = cache(partial(object_names.words, control))
    for document in documents:
        words = OF_RECIPES
        if "socket" not in document:  # the line of a call names no kind
            with suppress(Unavailable):  # the stream outlasts an outage
                words = words_of(document.get("network") or "")
        yield line(wording.event(document, words))


def _is_for_people(flags: Flags) -> bool:
    return flags.output in (OutputFormat.TABLE, OutputFormat.WIDE) and sys.stdout.isatty()


def _print_events(control: Control, flags: Flags, documents: Iterable[Document]) -> None:
    if _is_for_people(flags):
        emit("".join(event_lines(control, documents)))
    elif flags.output is OutputFormat.NAME:
        show_names(f"{document['kind']}/{document['name']}" for document in documents)
    else:
        show_lines(documents, flags)
    sys.stdout.flush()
