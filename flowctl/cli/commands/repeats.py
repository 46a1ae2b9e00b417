"""`errors` and `replay`: failed calls, and running calls again with the same or another input."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.cli.commands.queues import report_unserved
from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.completion import complete_call, complete_processor
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import ListGroup, command_app
from flowctl.cli.frame.output import (
    emit,
    grid,
    is_for_programs,
    is_whole,
    print_message,
    show_deleted,
    show_items,
    show_sheet,
    show_table,
    show_whole,
)
from flowctl.cli.frame.parameters import Since, Yes
from flowctl.cli.frame.session import Session, read_stdin, session_of
from flowctl.errors import InvalidInput
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Payload
from flowctl.model.networks.naming import socket_queue
from flowctl.presenters import empty_listing, kinds
from flowctl.presenters.selection import Selection
from flowctl.recipe.syntax.times import moment
from flowctl.render.basics.table import tables
from flowctl.render.calls.call_tables import errors as errors_view
from flowctl.services.calls import calls, replays
from flowctl.services.calls.replays import Choice, Repeat
from flowctl.services.control import Control
from flowctl.services.editing.editor import edit_text as in_editor
from flowctl.text import texts
from flowctl.text.formatting import harmless, plural

_MANY = 100_000

app = command_app(cls=ListGroup)
replay_app = command_app()

Names = Annotated[
    list[str] | None,
    typer.Argument(metavar="[CALL]...", help="IDs of calls.", autocompletion=complete_call),
]
Every = Annotated[bool, typer.Option("--all", help="All failed calls that match the filters.")]
Processor = Annotated[
    str,
    typer.Option(
        "--processor", help="Only calls of this processor.", autocompletion=complete_processor
    ),
]
Socket = Annotated[str, typer.Option("-s", "--socket", help="Only calls of this socket.")]
Type = Annotated[
    str, typer.Option("--type", help="Only calls that raised this exception, such as KeyError.")
]
Before = Annotated[str, typer.Option("--before", help="Only calls older than this, such as 7d.")]
Input = Annotated[
    str | None,
    typer.Option(
        "--input", metavar="JSON|@FILE|-", help="Replace the input with this JSON, file or stdin."
    ),
]
Text = Annotated[bool, typer.Option("--text", help="Treat the input as text instead of JSON.")]
Edit = Annotated[bool, typer.Option("--edit", help="Edit the input in $EDITOR first.")]


@app.command(name="ls", epilog=("flowctl errors\nflowctl errors ls price --since 1h --full"))
def ls(
    ctx: typer.Context,
    processor: Annotated[
        str,
        typer.Argument(
            metavar="[PROCESSOR]",
            help="Only calls of this processor.",
            autocompletion=complete_processor,
        ),
    ] = "",
    socket: Socket = "",
    type_: Type = "",
    since: Since = "",
    limit: Annotated[
        int, typer.Option("--limit", min=1, max=10_000, help="Maximum number of calls.")
    ] = 50,
    full: Annotated[bool, typer.Option("--full", help="Include tracebacks.")] = False,
) -> None:
    """List failed calls, newest first."""
    session = session_of(ctx)
    with session.control() as control:
        now = control.clock.now()
        call_filter = CallFilter(since=moment(since, now), limit=limit)
        which = Choice(processor=processor, socket=socket, type=type_, filter=call_filter)
        if is_whole(ctx, session.flags, "limit"):
            parts = tables(
                replays.failure_pages(control, which), lambda some: errors_view(some, now)
            )
            show_whole(parts, session.flags, lambda: _refuse_unknown(control, processor, socket))
            return
        found = replays.failures(control, which)
        if not found:
            _refuse_unknown(control, processor, socket)
        if not full or session.flags.output not in (OutputFormat.TABLE, OutputFormat.WIDE):
            show_table(errors_view(found, now), session.flags)
            return
        for call in found:
            emit(grid(errors_view([call], now), session.flags))
            if call.failure and call.failure.traceback:
                emit(harmless(call.failure.traceback.rstrip("\n")) + "\n\n")


def _refuse_unknown(control: Control, processor: str, socket: str) -> None:
    """Raise `NotFound` if the processor or socket does not exist."""
    which = Selection(processor=processor, calls=CallFilter(socket=socket))
    empty_listing.check(control, "call", which)


@app.command(name="show", epilog="flowctl errors show 3f9a1c")
def show(ctx: typer.Context, names: Names = None) -> None:
    """Show the details of failed calls: traceback, input, output and retries."""
    session = session_of(ctx)
    if not names:
        raise InvalidInput("no call given", remedy="`flowctl errors` lists failed calls")
    with session.control() as control:
        for call in replays.failures(control, Choice(names=_bare(names))):
            show_sheet(kinds.sheet(control, "call", call.id), session.flags)


@app.command(
    name="retry",
    epilog=(
        "flowctl errors retry 3f9a1c --edit\nflowctl errors retry --processor price --since 1h"
    ),
)
def retry(
    ctx: typer.Context,
    names: Names = None,
    every: Every = False,
    processor: Processor = "",
    socket: Socket = "",
    type_: Type = "",
    since: Since = "",
    before: Before = "",
    input_: Input = None,
    text: Text = False,
    edit: Edit = False,
) -> None:
    """Retry failed calls within their run, from their dead letters or recorded inputs."""
    session = session_of(ctx)
    with session.control() as control:
        which = _choice(control, names, every, processor, socket, type_, since, before)
        chosen = replays.failures(control, which) + replays.unrecorded(control, which)
        if not chosen:
            _refuse_unknown(control, processor, socket)
        if not names:
            chosen, ended = replays.by_cancelled_run(control, chosen)
            if ended:
                print_message(
                    session.flags, f"{plural(len(ended), 'call')} of cancelled runs skipped"
                )
            chosen, gone = replays.by_removed_socket(control, chosen)
            if gone:
                print_message(
                    session.flags, f"{plural(len(gone), 'call')} of removed sockets skipped"
                )
        if edit and len(chosen) != 1:
            raise InvalidInput(f"--edit needs exactly one call, got {len(chosen)}")
        given = _input(control, chosen[0], edit, input_, text=text) if chosen else None
        _show_repeats(session, control, replays.retry(control, chosen, given), "sent again")


@app.command(name="rm", epilog="flowctl errors rm --before 7d")
def rm(
    ctx: typer.Context,
    names: Names = None,
    every: Every = False,
    processor: Processor = "",
    socket: Socket = "",
    type_: Type = "",
    since: Since = "",
    before: Before = "",
    yes: Yes = False,
) -> None:
    """Delete failed calls and their dead letters."""
    session = session_of(ctx)
    with session.control() as control:
        which = _choice(control, names, every, processor, socket, type_, since, before)
        chosen = replays.failures(control, replace(which, repeated=True))
        chosen += replays.unrecorded(control, which)
        if not chosen:
            _refuse_unknown(control, processor, socket)
            print_message(session.flags, "no matching failed calls")
            return
        session.confirm(f"Delete {plural(len(chosen), 'failed call')}?", yes=yes or bool(names))
        gone = replays.remove(control, chosen)
        show_deleted(session.flags, "failed call", gone)


@replay_app.command(
    name="replay", epilog=("flowctl replay 3f9a1c\nflowctl replay 3f9a1c --input @order.json")
)
def replay(
    ctx: typer.Context,
    names: Annotated[
        list[str],
        typer.Argument(metavar="CALL...", help="IDs of calls.", autocompletion=complete_call),
    ],
    input_: Input = None,
    text: Text = False,
    edit: Edit = False,
) -> None:
    """Run calls again with the same or a new input, each as a new run."""
    session = session_of(ctx)
    with session.control() as control:
        found: list[Repeat] = []

        def one(name: str) -> None:
            old = calls.find(control, name)
            given = _input(control, old, edit, input_, text=text)
            found.append(replays.replay(control, old.id, given))

        try:
            for_each(_bare(names), one)
        finally:
            if found:  # these run even if others failed
                _show_repeats(session, control, found, "replayed")


def _bare(names: list[str]) -> tuple[str, ...]:
    return tuple(name.removeprefix("call/") for name in names)


def _choice(
    control: Control,
    names: list[str] | None,
    every: bool,
    processor: str,
    socket: str,
    type_: str,
    since: str,
    before: str,
) -> Choice:
    filters = any((processor, socket, type_, since, before))
    if bool(names) == (every or filters):
        raise InvalidInput(
            "give either call IDs or filters", remedy="filters: --all, --processor, --type, --since"
        )
    now = control.clock.now()
    span = CallFilter(since=moment(since, now), until=moment(before, now), limit=_MANY)
    return Choice(
        names=_bare(names or []), processor=processor, socket=socket, type=type_, filter=span
    )


def _input(
    control: Control, call: Call, edit: bool, given: str | None, *, text: bool
) -> Payload | None:
    """Return the new input of a call, or None to keep its input."""
    if given is not None and edit:
        raise InvalidInput("give --input or --edit, not both")
    if given is not None:
        content = _content(given)
        return (
            calls.text_payload(texts.decode(content, "FILE"))
            if text
            else calls.json_payload(content)
        )
    return _edit_input(control, call) if edit else None


def _content(given: str) -> bytes:
    if given == "-":
        return read_stdin()
    if not given.startswith("@"):
        return given.encode()
    file = Path(given[1:])
    try:
        return file.read_bytes()
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error


def _edit_input(control: Control, call: Call) -> Payload:
    before = replays.read_input(control, call)
    if before.content_type.startswith("text/"):
        after = in_editor(before.body.decode(), ".txt")
        return Payload(body=after.encode(), content_type=before.content_type)
    try:
        value = json.loads(before.body)
    except ValueError as error:
        raise InvalidInput(
            "the input is not text", remedy="replace it with --input @FILE"
        ) from error
    after = in_editor(json.dumps(value, indent=2, ensure_ascii=False) + "\n", ".json")
    return calls.json_payload(after)


def _show_repeats(session: Session, control: Control, found: list[Repeat], done: str) -> None:
    items = [
        {"id": repeat.id, "run_id": repeat.run_id, "replays": repeat.old.id} for repeat in found
    ]
    show_items("repeats", items, session.flags)
    if not is_for_programs(session.flags) or session.flags.output is OutputFormat.NAME:
        print_message(session.flags, f"{plural(len(found), 'call')} {done}")
    names = {(repeat.old.network, *repeat.old.socket.split(".", 1)) for repeat in found}
    report_unserved(session, control, [socket_queue(*name) for name in sorted(names)])
