"""`trace`: the calls of a run as a tree."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated

import typer

from flowctl.cli.frame.completion import complete_call
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    is_for_programs,
    print_message,
    show_lines,
    show_object,
    show_rows,
)
from flowctl.cli.frame.parameters import RanBy, Tagged
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.render.basics.table import Document, builtin
from flowctl.render.calls.traces import trace_document, trace_text
from flowctl.services.calls import queued, replays, run_states
from flowctl.services.calls.queued import Outline
from flowctl.services.control import Control
from flowctl.services.records import call_selectors, tags
from flowctl.services.waits import waits

app = command_app()


@app.command(name="trace", epilog="flowctl trace 3f9a1c\nflowctl trace --tag order=4711")
def trace(
    ctx: typer.Context,
    name: Annotated[
        str,
        typer.Argument(
            metavar="[RUN|CALL]", help="ID of a run or call.", autocompletion=complete_call
        ),
    ] = "",
    ascii_only: Annotated[bool, typer.Option("--ascii", help="Use only ASCII characters.")] = False,
    tag: Tagged = None,
    ran_by: RanBy = "",
    limit: Annotated[
        int,
        typer.Option("--limit", min=1, max=1000, help="With --tag or --ran-by: number of runs."),
    ] = 10,
) -> None:
    """Show the calls of a run as a tree, with timings; each call is below its sender.

    A number such as @7 is the version of the processor that ran the call.
    """
    session = session_of(ctx)
    if bool(name) == bool(tag or ran_by):
        raise InvalidInput("give either an ID, or --tag or --ran-by", remedy="flowctl ls runs")
    with session.control() as control:
        is_document = is_for_programs(session.flags)
        read = partial(_whole_run if is_document else queued.outline, control)
        if name:
            runs = [read(name.removeprefix("run/").removeprefix("call/"))]
        else:
            which = call_selectors.selecting(control, CallFilter(), tag, ran_by)
            ids = call_selectors.run_ids(control, which, limit + 1)
            runs = _selected_runs(session, read, ids, limit)
        if is_document:
            _show_documents(session, control, [run.calls for run in runs], is_list=not name)
        else:
            emit("\n".join(_text(control, run, ascii_only=ascii_only) for run in runs))


def _whole_run(control: Control, name: str) -> Outline:
    return Outline(queued.run(control, name))


def _selected_runs(
    session: Session, read: Callable[[str], Outline], ids: Sequence[str], limit: int
) -> list[Outline]:
    """Return the first `limit` of these runs, in reverse order.

    Runs that a join connects are returned once.
    """
    runs = list[Outline]()
    if len(ids) > limit:
        print_message(session.flags, f"more runs match; these are the newest {limit} (see --limit)")
    for run_id in reversed(ids[:limit]):
        try:
            run = read(run_id)
        except NotFound as error:
            print_message(session.flags, f"run {run_id} has no recorded call: {error.remedy}")
            continue
        call_ids = {call.id for call in run.calls}
        if not any(call_ids <= {call.id for call in other.calls} for other in runs):
            runs.append(run)
    return runs


def _text(control: Control, run: Outline, *, ascii_only: bool) -> str:
    run_calls = run.calls
    again = replays.of_run(control, run_calls)
    values = queued.large_results(control, run_calls)
    reasons = waits.explain(control, run_calls)
    return trace_text(
        run_calls,
        ascii_only=ascii_only,
        again=again,
        results=values,
        waits=reasons,
        tags=tags.of_run(control, run_calls[0].run_id),
        left_out=run.left_out,
    )


def _show_documents(
    session: Session, control: Control, runs: list[list[Call]], *, is_list: bool
) -> None:
    flags = session.flags
    all_calls = [call for run_calls in runs for call in run_calls]
    if flags.output is OutputFormat.JSONL:
        show_lines(map(builtin, all_calls), flags)
        return
    documents: list[Document] = [
        trace_document(
            run_calls,
            replays.of_run(control, run_calls),
            waits.explain(control, run_calls),
            tags.of_run(control, run_calls[0].run_id),
            run_states.of_call(control, run_calls[0]),
        )
        for run_calls in runs
    ]
    names = (f"call/{call.id}" for call in all_calls)
    if flags.output is OutputFormat.CSV:
        show_rows([call for document in documents for call in document["calls"]], flags)
    elif is_list:
        show_object("traces", {"items": documents}, flags, names)
    else:
        show_object("trace", documents[0], flags, names)
