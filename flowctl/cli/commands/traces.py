"""`trace`: the calls of a run as a tree."""

import shutil
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated

import typer

from flowctl.cli.frame.completion import complete_call
from flowctl.cli.frame.effects import Changes, Names, UnusedWithout, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    is_for_programs,
    print_message,
    report_cuts,
    show_lines,
    show_object,
    show_rows,
    warn_ignored,
)
from flowctl.cli.frame.parameters import RanBy, Tagged
from flowctl.cli.frame.session import Session, session_of
from flowctl.cli.frame.styled_lines import emit_lines
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.run_folding import Unfolding
from flowctl.model.calls.run_nodes import TracedRun
from flowctl.model.calls.tags import cuts_of_tags
from flowctl.model.cuts import bounded
from flowctl.output.render.basics.lines import EMPTY, Line
from flowctl.output.render.basics.table import Document, builtin
from flowctl.output.render.calls.traces import trace_document, trace_text
from flowctl.output.render.calls.waterfall import terminal_lines
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls, due_labels, queued, run_states
lazy from flowctl.services.records import call_selectors, separate_runs
lazy from flowctl.services.repairs import replays
lazy from flowctl.services.runs import traced_runs
lazy from flowctl.services.waits import waits

app = command_app()


@app.command(
    "trace", Changes.NOTHING, epilog="flowctl trace 3f9a1c\nflowctl trace --tag order=4711"
)
def trace(
    ctx: typer.Context,
    name: Annotated[
        str, argument(Names.CALL, "[RUN|CALL]", "ID of a run or call.", complete_call)
    ] = "",
    ascii_only: Annotated[bool, typer.Option("--ascii", help="Use only ASCII characters.")] = False,
    tag: Tagged = None,
    ran_by: RanBy = "",
    limit: Annotated[
        int,
        typer.Option("--limit", min=1, max=1000, help="With --tag or --ran-by: number of runs."),
        UnusedWithout("--tag", "--ran-by"),
    ] = 10,
    show_all: Annotated[
        bool, typer.Option("--all", help="Show a line for each call, as in a pipe.")
    ] = False,
    find: Annotated[
        str,
        typer.Option(
            "--find", metavar="TEXT", help="Show the parts whose input, task or error has a text."
        ),
    ] = "",
) -> None:
    """Show a run as a timeline: what failed, what waits, and what took the time.

    On a terminal, each map and each loop is one row. The ID of a call unfolds that call.
    A number such as @7 is the version of the processor that ran a call.
    """
    session = session_of(ctx)
    if bool(name) == bool(tag or ran_by):
        raise InvalidInput("give either an ID, or --tag or --ran-by", remedy="flowctl ls runs")
    is_document = is_for_programs(session.flags)
    if find and (show_all or is_document):
        raise InvalidInput("--find works only with the folded text", remedy="omit --all and -o")

    name = name.removeprefix("run/").removeprefix("call/")
    with session.control() as control:
        ids = [] if name else _selected_ids(session, control, tag, ran_by, limit)

        if find or (sys.stdout.isatty() and not (show_all or is_document)):
            unfolding = Unfolding(search=find.strip())
            fold = partial(_folded_run, control, unfolding)
            folded = [fold(name)] if name else _read_runs(session, fold, ids, _folded_calls)
            _show_folded(session, folded, unfolding, ascii_only=ascii_only)
            return

        read = partial(queued.run, control)
        runs = [read(name)] if name else _read_runs(session, read, ids, list)
        if is_document:
            _show_documents(session, control, runs, is_list=not name)
        else:
            emit("\n".join(_text(control, run, ascii_only=ascii_only) for run in runs))

        for run in runs:
            report_cuts(session.flags, calls.cuts_of_trace(control, run))


def _selected_ids(
    session: Session, control: Control, tag: Tagged, ran_by: str, limit: int
) -> list[str]:
    """Return the newest `limit` runs that the options select, the oldest first."""
    call_filter = call_selectors.selecting(control, CallFilter(), tag, ran_by)
    ids, cuts = bounded(partial(call_selectors.run_ids, control, call_filter), limit)
    report_cuts(session.flags, cuts)
    return [*reversed(ids)]


def _read_runs[Run](
    session: Session,
    read: Callable[[str], Run],
    ids: Sequence[str],
    calls_of: Callable[[Run], Sequence[Call]],
) -> list[Run]:
    """Return these runs; those that a join connects are returned once."""
    runs = list[Run]()
    for run_id in ids:
        try:
            run = read(run_id)
        except NotFound as error:
            print_message(session.flags, f"run {run_id} has no recorded call: {error.remedy}")
            continue
        call_ids = {call.id for call in calls_of(run)}
        if not any(call_ids <= {call.id for call in calls_of(other)} for other in runs):
            runs.append(run)
    return runs


def _folded_run(control: Control, unfolding: Unfolding, name: str) -> TracedRun:
    return traced_runs.RunReader(name).read(control, unfolding)


def _folded_calls(run: TracedRun) -> Sequence[Call]:
    return run.tree.records.calls


def _show_folded(
    session: Session, runs: Sequence[TracedRun], unfolding: Unfolding, *, ascii_only: bool
) -> None:
    warn_ignored(session.flags, {"--no-headers": not session.flags.headers}, "on a folded trace")
    width = shutil.get_terminal_size().columns
    lines = list[Line]()
    for run in runs:
        lines += [EMPTY] if lines else []
        lines += terminal_lines(run, unfolding, width)
    emit_lines(lines, session.flags, ascii_only=ascii_only)
    report_cuts(session.flags, (cut for run in runs for cut in run.cuts))


def _text(control: Control, run_calls: list[Call], *, ascii_only: bool) -> str:
    replayed_calls = replays.of_run(control, run_calls)
    values = queued.large_results(control, run_calls)
    reasons = waits.explain(control, run_calls)
    return trace_text(
        run_calls,
        ascii_only=ascii_only,
        again=replayed_calls,
        results=values,
        waits=reasons,
        tags=due_labels.tags_of(control, run_calls[0].run_id),
        separate=separate_runs.started_by(control, run_calls),
    )


def _show_documents(
    session: Session, control: Control, runs: list[list[Call]], *, is_list: bool
) -> None:
    flags = session.flags
    all_calls = [call for run_calls in runs for call in run_calls]
    if flags.output is OutputFormat.JSONL:
        show_lines(map(builtin, all_calls), flags)
        return

    run_tags = [due_labels.tags_of(control, run_calls[0].run_id) for run_calls in runs]
    report_cuts(flags, cuts_of_tags(run_tags))
    documents: list[Document] = [
        trace_document(
            run_calls,
            replays.of_run(control, run_calls),
            waits.explain(control, run_calls),
            of_run,
            run_states.of_call(control, run_calls[0]),
            separate_runs.started_by(control, run_calls),
        )
        for run_calls, of_run in zip(runs, run_tags, strict=True)
    ]

    names = (f"call/{call.id}" for call in all_calls)
    if flags.output is OutputFormat.CSV:
        show_rows([call for document in documents for call in document["calls"]], flags)
    elif is_list:
        show_object("traces", {"items": documents}, flags, names)
    else:
        show_object("trace", documents[0], flags, names)
