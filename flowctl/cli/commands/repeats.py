"""`errors` and `replay`: failed calls, and running calls again with the same or another input.

`errors retry` repeats a failed call within its run, and `replay` repeats a call as a new run. These
commands only show and confirm the plans of `services/repairs/plans.py`.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.text.formatting import harmless, plural
from flowctl.cli.commands.queues import report_unserved
from flowctl.cli.frame.batch import collected, for_each
from flowctl.cli.frame.completion import (
    complete_call,
    complete_processor,
    complete_task_or_processor,
)
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, Scope, UnusedWith, argument
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.lazy import ListGroup, command_app
from flowctl.cli.frame.output import (
    emit,
    emit_styled,
    grid,
    is_for_programs,
    is_whole,
    print_message,
    report_cuts,
    show_deleted,
    show_items,
    show_object,
    show_rows,
    show_sheet,
    show_table,
    show_whole,
    warn_ignored,
)
from flowctl.cli.frame.output_filters import row_filter, shape_table
from flowctl.cli.frame.parameters import OfTask, RanBy, Since, Tagged, Yes
from flowctl.cli.frame.session import Session, read_bytes, read_stdin, session_of
from flowctl.errors import InvalidInput
from flowctl.model.addresses import has_socket, queue_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.causes import Explanation
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.repeats import Repeat
from flowctl.model.cuts import bounded
from flowctl.output.presenters import empty_listing, kinds, wording
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.searches import search
from flowctl.output.render.basics.table import Table, bounded_table, tables
from flowctl.output.render.calls.call_tables import errors as errors_view
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.portable.formats.written_numbers import rewrite
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
from flowctl.services.editing.editor import edit_text as in_editor
from flowctl.services.records.call_selectors import selecting
from flowctl.services.repairs.failed_calls import Choice
from flowctl.services.values.edited_inputs import with_marks
lazy from flowctl.base.text import texts
lazy from flowctl.cli.frame.repairs import with_progress
lazy from flowctl.output.render.calls.failures import explanation_text, explanations
lazy from flowctl.output.render.calls.replay_plans import plan_document, plan_text
lazy from flowctl.services.calls import calls, due_labels
lazy from flowctl.services.local import reproductions
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.repairs import (
    earlier_replays,
    failed_calls,
    failures,
    repeating,
)
lazy from flowctl.services.repairs.giving_up import GiveUp
lazy from flowctl.services.repairs.plans import Repair, RepairPlan, carry_out, plan
lazy from flowctl.services.repairs.replaying import Replay, ReplayMatching
lazy from flowctl.services.repairs.retry_plans import Retry
lazy from flowctl.services.repairs.selections import Listed, is_named
lazy from flowctl.services.repairs.selections import newest as newest_failures
lazy from flowctl.services.runs import run_calls

app = command_app(cls=ListGroup, scope=Scope.NETWORKS)
replay_app = command_app()

CallIds = Annotated[
    list[str] | None, argument(Names.CALL, "[CALL]...", "IDs of calls.", complete_call)
]
Every = Annotated[bool, typer.Option("--all", help="All failed calls that match the filters.")]
Processor = Annotated[
    str,
    typer.Option(
        "--processor", help="Only calls of this processor.", autocompletion=complete_processor
    ),
    Names.OBJECT,
    Purpose.NARROWS,
]
OfProcessor = Annotated[
    str,
    argument(
        Names.OBJECT,
        "[TASK|PROCESSOR]",
        "Only calls of this task or processor.",
        complete_task_or_processor,
    ),
]
Type = Annotated[
    str,
    typer.Option("--type", help="Only calls that raised this exception, such as KeyError."),
    Purpose.NARROWS,
]
Before = Annotated[
    str, typer.Option("--before", help="Only calls older than this, such as 7d."), Purpose.NARROWS
]
Input = Annotated[
    str | None,
    typer.Option(
        "--input", metavar="JSON|@FILE|-", help="Replace the input with this JSON, file or stdin."
    ),
]
Text = Annotated[bool, typer.Option("--text", help="Treat the input as text instead of JSON.")]
Edit = Annotated[bool, typer.Option("--edit", help="Edit the input in $EDITOR first.")]
NewTest = Annotated[
    str,
    typer.Option(
        "--test",
        metavar="FILE",
        help="Write a typical failed call as a pytest case into this new file.",
    ),
]
TestRecipe = Annotated[
    str,
    typer.Option(
        "--recipe",
        metavar="RECIPE",
        help="Recipe file or App that the test loads (default: the one that was applied).",
    ),
]


@app.command(
    "ls",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl errors\nflowctl errors ls price --since 1h --full",
)
def ls(
    ctx: typer.Context,
    processor: OfProcessor = "",
    socket: OfTask = "",
    type_: Type = "",
    since: Since = "",
    tag: Tagged = None,
    ran_by: RanBy = "",
    limit: Annotated[
        int, typer.Option("--limit", min=1, max=10_000, help="Maximum number of calls.")
    ] = 50,
    full: Annotated[bool, typer.Option("--full", help="Include tracebacks.")] = False,
) -> None:
    """List failed calls, newest first."""
    session = session_of(ctx)
    with session.control() as control:
        call_filter = replace(call_filter_of(control, since, "", tag, ran_by), limit=limit)
        choice = _limited_to(
            control,
            processor,
            Choice(socket=socket, type=type_, filter=call_filter, with_left=True),
        )
        pages = tables(
            failed_calls.failure_pages(control, choice),
            partial(_errors_table, control, is_page=True),
        )
        if is_whole(ctx, session.flags, "limit"):
            show_whole(pages, session.flags, lambda: _refuse_unknown(control, choice))
            return

        if matching := wording.row_filter(control, row_filter(session.flags)):
            table = search(pages, matching, limit)
        else:
            newest = bounded(partial(newest_failures, control, choice), limit)
            table = bounded_table(newest, partial(_errors_table, control))
        if not table.rows:
            _refuse_unknown(control, choice)

        table = wording.table(control, table)
        if full and not is_for_programs(session.flags):
            _show_with_tracebacks(session, control, table)
        else:
            show_table(table, session.flags)


def _show_with_tracebacks(session: Session, control: Control, table: Table) -> None:
    shaped = shape_table(table, session.flags)
    for name, row in zip(shaped.names, shaped.rows, strict=True):
        call = calls.find(control, name)
        emit_styled(grid(replace(shaped, rows=(row,)), session.flags))
        if call.failure and call.failure.traceback:
            emit(harmless(call.failure.traceback.rstrip("\n")) + "\n\n")
    report_cuts(session.flags, table.cuts)


def _errors_table(control: Control, failed: Sequence[Call], *, is_page: bool = False) -> Table:
    replayed = earlier_replays.of_calls(control, failed)
    due = due_labels.labels(control, {call.run_id for call in failed})
    return errors_view(failed, control.clock.now(), replayed, due, is_page=is_page)


def _limited_to(control: Control, name: str, choice: Choice) -> Choice:
    """Return a choice that is also limited to a task or a processor, if one is named."""
    if not (name and (has_socket(name) or sockets.as_task(control, name))):
        return replace(choice, processor=name)
    if choice.socket and sockets.find(control, name) != sockets.find(control, choice.socket):
        raise InvalidInput(
            f"{name} and --task {choice.socket} are different tasks", remedy="give one of them"
        )
    return replace(choice, socket=name)


def _refuse_unknown(control: Control, choice: Choice) -> None:
    """Raise `NotFound` if the processor or socket does not exist."""
    named = replace(choice.filter, socket=choice.socket)
    empty_listing.check(control, "call", Selection(processor=choice.processor, calls=named))


@app.command("show", Changes.NOTHING, epilog="flowctl errors show 3f9a1c")
def show(ctx: typer.Context, names: CallIds = None) -> None:
    """Show the details of failed calls: traceback, input, output and retries."""
    session = session_of(ctx)
    if not names:
        raise InvalidInput("no call given", remedy="`flowctl errors` lists failed calls")
    with session.control() as control:
        for call in failed_calls.failures(control, Choice(names=_call_ids(names), with_left=True)):
            show_sheet(kinds.sheet(control, "call", call.id), session.flags)


@app.command(
    "explain",
    Changes.NOTHING,
    Prints.LISTING,
    epilog=(
        "flowctl errors explain price --since 1h\n"
        "flowctl errors explain --type KeyError --test tests/test_price.py"
    ),
)
def explain(
    ctx: typer.Context,
    processor: OfProcessor = "",
    socket: OfTask = "",
    type_: Type = "",
    since: Since = "",
    before: Before = "",
    tag: Tagged = None,
    ran_by: RanBy = "",
    test: NewTest = "",
    recipe: TestRecipe = "",
) -> None:
    """Show what failed calls have in common, compared with the successful calls of their task.

    For each task and exception, it compares fields of the input, version, host and time, and
    reports only what chance does not explain. Times, tags and the version limit both sides.
    """
    session = session_of(ctx)
    if recipe and not test:
        raise InvalidInput("--recipe needs --test", remedy="add --test FILE")
    with session.control() as control:
        call_filter = call_filter_of(control, since, before, tag, ran_by)
        choice = _limited_to(
            control, processor, Choice(socket=socket, type=type_, filter=call_filter)
        )
        explained, left_out = failures.explain(control, choice)
        if not explained:
            _refuse_unknown(control, choice)
        _show_explanations(session, control, explained, left_out)
        if test:
            print_message(session.flags, reproductions.write_test(control, explained, test, recipe))


def _show_explanations(
    session: Session, control: Control, explained: list[Explanation], left_out: str
) -> None:
    if is_for_programs(session.flags):
        show_table(explanations(explained, control.clock.now()), session.flags)
    elif explained:
        emit("\n".join(map(explanation_text, explained)))
    else:
        print_message(session.flags, "no failed calls")
    if left_out:
        print_message(session.flags, f"{left_out}; select others with --task and --type")


@app.command(
    "retry",
    Changes.SELECTED,
    epilog=(
        "flowctl errors retry 3f9a1c --edit\nflowctl errors retry --ran-by shop/price@8 --since 1h"
    ),
)
def retry(
    ctx: typer.Context,
    names: CallIds = None,
    of_runs: Annotated[
        bool, typer.Option("--run", help="Retry all failed calls in the runs of these IDs.")
    ] = False,
    every: Every = False,
    processor: Processor = "",
    socket: OfTask = "",
    type_: Type = "",
    since: Since = "",
    before: Before = "",
    tag: Tagged = None,
    ran_by: RanBy = "",
    input_: Input = None,
    text: Text = False,
    edit: Edit = False,
    yes: Yes = False,
) -> None:
    """Retry failed calls within their run, from their dead letters or recorded inputs.

    A failure that was replayed is skipped, unless you name it and confirm, as with -y.
    If a recipe has sent the failure to another function, the command warns, and asks on a terminal.
    """
    session = session_of(ctx)
    warn_ignored(session.flags, {"--text": text and input_ is None}, "without --input")

    with session.control() as control:
        call_filter = call_filter_of(control, since, before, tag, ran_by)
        choice = _choice_by_ids_or_filters(names, every, processor, socket, type_, call_filter)
        new_input = _given_input(input_, text=text, edit=edit)
        with _selection(control, choice, of_runs=of_runs) as selection:
            planned = _plan_failures(session, control, Retry(selection, new_input), choice)
            if edit and len(planned.calls) != 1:
                raise InvalidInput(f"--edit needs exactly one call, got {len(planned.calls)}")

            question = f"Retry {plural(len(planned.calls), 'call')}?"
            is_confirmed = session.confirm_despite(planned.warning, question, yes=yes)
            if edit:
                call = planned.calls[0]
                one = selection if is_named(selection) else Listed([call], choice.filter)
                planned = plan(control, Retry(one, _edit_input(control, call)))

            repaired = with_progress(session, control, planned, is_confirmed=is_confirmed)
            _show_repeats(session, control, repaired.repeats, "sent again")


def _plan_failures(
    session: Session, control: Control, repair: Repair, choice: Choice
) -> RepairPlan:
    """Return an accepted plan, and report what it leaves out."""
    planned = plan(control, repair)
    planned.require_accepted()
    if not planned.calls:
        _refuse_unknown(control, choice)
        print_message(session.flags, "no matching failed calls")
    for note in planned.notes:
        print_message(session.flags, note)
    return planned


@contextmanager
def _selection(control: Control, choice: Choice, *, of_runs: bool) -> Iterator[Choice | Listed]:
    """Yield a choice, or the failures of the runs that it names; a run without any is an error."""
    if not of_runs:
        yield choice
        return

    if not choice.names:
        raise InvalidInput("--run needs IDs", remedy="flowctl ls runs --status failed")
    with collected(choice.names, partial(run_calls.failed, control)) as failed:
        yield Listed(list({call.id: call for call in failed}.values()), choice.filter)


@app.command("rm", Changes.SELECTED, epilog="flowctl errors rm --before 7d")
def rm(
    ctx: typer.Context,
    names: CallIds = None,
    every: Every = False,
    processor: Processor = "",
    socket: OfTask = "",
    type_: Type = "",
    since: Since = "",
    before: Before = "",
    tag: Tagged = None,
    ran_by: RanBy = "",
    yes: Yes = False,
) -> None:
    """Delete failed calls and their dead letters.

    A call whose run has other calls stays on record as cancelled.
    """
    session = session_of(ctx)
    with session.control() as control:
        call_filter = call_filter_of(control, since, before, tag, ran_by)
        choice = _choice_by_ids_or_filters(names, every, processor, socket, type_, call_filter)
        planned = _plan_failures(session, control, GiveUp(choice), choice)
        if planned.calls:
            question = f"Delete {plural(len(planned.calls), 'failed call')}?"
            session.confirm(question, yes=yes or bool(names))
            count = with_progress(session, control, planned).count
            show_deleted(session.flags, "failed call", count)
        elif is_for_programs(session.flags):
            show_object("deleted", {"count": 0}, session.flags, ())


@replay_app.command(
    "replay",
    Changes.SELECTED,
    epilog=(
        "flowctl replay 3f9a1c --input @order.json\nflowctl replay --ran-by shop/price@7 --dry-run"
    ),
)
def replay(
    ctx: typer.Context,
    names: CallIds = None,
    input_: Input = None,
    text: Text = False,
    edit: Annotated[Edit, UnusedWith("--dry-run")] = False,
    ran_by: RanBy = "",
    tag: Tagged = None,
    socket: OfTask = "",
    since: Since = "",
    before: Before = "",
    alone: Annotated[
        bool,
        typer.Option("--alone", help="Run a step without the rest of its composition or gather."),
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show what would be repeated, without doing it.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Run calls again with the same or a new input.

    A failure that can be retried continues its run. Each other call starts a new run.
    With --ran-by or --tag, it first shows what followed from the calls, and which it cannot repeat.
    Each call is repeated once, also if you run the command again. A call is skipped if the replay
    of another selected call sends that call again.
    """
    session = session_of(ctx)
    _check_replay(
        bool(names),
        is_selected=bool(ran_by or tag),
        is_narrowed=bool(socket or since or before),
        needs_ids=input_ is not None or text or edit or alone,
    )
    warn_ignored(session.flags, {"--text": text and input_ is None}, "without --input")
    with session.control() as control:
        if not names:
            call_filter = replace(
                call_filter_of(control, since, before, tag, ran_by), socket=socket
            )
            _replay_selected(
                session, control, sockets.in_filter(control, call_filter), dry_run=dry_run, yes=yes
            )
            return

        new_input = _given_input(input_, text=text, edit=edit)
        if dry_run:
            _show_plan(session.flags, plan(control, Replay(_call_ids(names), new_input, alone)))
            return
        repeats: list[Repeat] = []

        def replay_call(name: str) -> None:
            edited = _edit_input(control, calls.find(control, name)) if edit else new_input
            planned = plan(control, Replay([name], edited, alone))
            planned.require_accepted()
            is_confirmed = session.confirm_despite(planned.warning, "Replay it anyway?", yes=yes)
            repeats.extend(carry_out(control, planned, is_confirmed=is_confirmed).repeats)

        try:
            for_each(_call_ids(names), replay_call)
        finally:
            if repeats:  # these run even if others failed
                is_retry = all(repeat.is_retry for repeat in repeats)
                _show_repeats(session, control, repeats, "retried" if is_retry else "replayed")


def _check_replay(has_ids: bool, *, is_selected: bool, is_narrowed: bool, needs_ids: bool) -> None:
    if has_ids == is_selected:
        raise InvalidInput("give either call IDs, or --ran-by or --tag", remedy="flowctl ls calls")
    if has_ids and is_narrowed:
        raise InvalidInput("--task, --since and --before need --ran-by or --tag")
    if needs_ids and not has_ids:
        raise InvalidInput("--input, --text, --edit and --alone need call IDs")


def _replay_selected(
    session: Session, control: Control, call_filter: CallFilter, *, dry_run: bool, yes: bool
) -> None:
    flags = session.flags
    if dry_run:
        _show_plan(flags, plan(control, ReplayMatching(call_filter)))
        return

    control.refuse_readonly()
    planned = plan(control, ReplayMatching(call_filter))
    print_message(flags, plan_text(planned.replay_effects()).rstrip())
    if planned.calls:
        session.confirm(f"Repeat {plural(len(planned.calls), 'call')}?", yes=yes)

    repeats = with_progress(session, control, planned).repeats
    if repeats or is_for_programs(flags):
        _show_repeats(session, control, repeats, "replayed")


def _show_plan(flags: Flags, planned: RepairPlan) -> None:
    effects = planned.replay_effects()
    if flags.output is OutputFormat.CSV:
        show_rows(plan_document(effects)["calls"], flags)
    elif is_for_programs(flags):
        ids = [call.id for call in planned.calls]
        show_object("replay plan", plan_document(effects), flags, ids)
    else:
        emit(plan_text(effects))


def _call_ids(names: list[str]) -> tuple[str, ...]:
    """Return call IDs without a leading kind."""
    return tuple(name.removeprefix("call/") for name in names)


def call_filter_of(
    control: Control, since: str, before: str, tags: list[str] | None, ran_by: str
) -> CallFilter:
    """Return the filter for the options that select calls."""
    now = control.clock.now()
    period = CallFilter(since=moment(since, now), until=moment(before, now))
    return selecting(control, period, tags, ran_by)


def _choice_by_ids_or_filters(
    names: list[str] | None,
    every: bool,
    processor: str,
    socket: str,
    type_: str,
    call_filter: CallFilter,
) -> Choice:
    """Return the selection of failed calls, either by IDs or by filters."""
    has_filters = any((every, processor, socket, type_, call_filter != CallFilter()))
    if bool(names) == has_filters:
        raise InvalidInput(
            "give either call IDs or filters",
            remedy="filters: --all, --task, --processor, --type, --since, --tag, --ran-by",
        )
    return Choice(
        names=_call_ids(names or []),
        processor=processor,
        socket=socket,
        type=type_,
        filter=call_filter,
    )


def _given_input(input_option: str | None, *, text: bool, edit: bool) -> Payload | None:
    """Return the input that `--input` gives, or None without that option."""
    if input_option is None:
        return None
    if edit:
        raise InvalidInput("give --input or --edit, not both")

    content = _input_text(input_option)
    return calls.text_payload(content) if text else calls.json_payload(content)


def _input_text(input_option: str) -> str:
    """Return the text of `--input`: the option itself, `@FILE`, or `-` for stdin."""
    if input_option == "-":
        return texts.decode(read_stdin(), texts.STDIN)
    if input_option.startswith("@"):
        return texts.decode(read_bytes(input_option[1:]), input_option[1:])
    return texts.decode(os.fsencode(input_option), "--input")


def _edit_input(control: Control, call: Call) -> Payload:
    before = repeating.read_input(control, call)
    if before.content_type.startswith("text/"):
        after = in_editor(before.body.decode(), ".txt")
        return Payload(body=after.encode(), content_type=before.content_type)
    try:
        # The marks of unset pydantic fields are hidden from the editor, and restored below.
        text = rewrite(without_marks(before.body), indent=2, ensure_ascii=False)
    except ValueError as error:
        raise InvalidInput(
            "the input is not text", remedy="replace it with --input @FILE"
        ) from error
    after = in_editor(text + "\n", ".json")
    return calls.json_payload(with_marks(before.body, calls.json_payload(after).body))


def _show_repeats(session: Session, control: Control, repeats: Sequence[Repeat], verb: str) -> None:
    items = [
        {"id": repeat.id, "run_id": repeat.run_id, "replays": repeat.old.id} for repeat in repeats
    ]
    show_items("repeats", items, session.flags)
    if not is_for_programs(session.flags) or session.flags.output is OutputFormat.NAME:
        print_message(session.flags, f"{plural(len(repeats), 'call')} {verb}")
    socket_addresses = repeating.by_socket(control, [repeat.old for repeat in repeats])
    report_unserved(session, control, sorted(queue_of(*address) for address in socket_addresses))
