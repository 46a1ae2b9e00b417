"""`trace`: the calls of a run as a tree."""

from __future__ import annotations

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
        if name:
            runs = [queued.run(control, name.removeprefix("run/").removeprefix("call/"))]
        else:
            which = call_selectors.selecting(control, CallFilter(), tag, ran_by)
            runs = _selected_runs(session, control, which, limit)
        if is_for_programs(session.flags):
            _show_documents(session, control, runs, is_list=not name)
        else:
            emit("\n".join(_text(control, run_calls, ascii_only=ascii_only) for run_calls in runs))


def _selected_runs(
    session: Session, control: Control, which: CallFilter, limit: int
) -> list[list[Call]]:
    """Return the calls of the newest runs that match, oldest first.

    Runs that a join connects are returned once.
    """
    ids = call_selectors.run_ids(control, which, limit + 1)
    runs = list[list[Call]]()
    if len(ids) > limit:
        print_message(session.flags, f"more runs match; these are the newest {limit} (see --limit)")
    for run_id in reversed(ids[:limit]):
        try:
            run_calls = queued.run(control, run_id)
        except NotFound as error:
            print_message(session.flags, f"run {run_id} has no recorded call: {error.remedy}")
            continue
        if not any({call.id for call in run_calls} <= {call.id for call in run} for run in runs):
            runs.append(run_calls)
    return runs


def _text(control: Control, run_calls: list[Call], *, ascii_only: bool) -> str:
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
