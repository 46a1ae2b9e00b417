"""`queue`: inspect queues, and remove, retry or move their messages."""

from collections.abc import Iterable
from functools import partial
from typing import Annotated

import typer

from flowctl.base.system.progress_lines import ProgressLines
from flowctl.base.text.formatting import plural
from flowctl.cli.commands.show import list_kind
from flowctl.cli.frame.completion import complete_queue
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, Scope, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    is_for_programs,
    is_whole,
    print_message,
    report_cuts,
    show_done,
    show_pages,
    show_table,
)
from flowctl.cli.frame.output_filters import row_filter
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName, is_dead
from flowctl.output.presenters.queues import message_pages, read_messages
from flowctl.output.render.basics.message_bodies import pretty
from flowctl.output.render.networks.flow_tables import queues as queue_table
from flowctl.services.control import Control
lazy from flowctl.cli.frame.repairs import with_progress
lazy from flowctl.services.cluster import health
lazy from flowctl.services.queues import queues
lazy from flowctl.services.queues import trash as bins
lazy from flowctl.services.repairs.plans import RepairPlan, plan
lazy from flowctl.services.repairs.retry_plans import RetryLetters
lazy from flowctl.services.waits import blocked_messages

app = command_app(group=True)

Queue = Annotated[
    str,
    argument(
        Names.OBJECT, "QUEUE", "Queue, or the task or plug that it belongs to.", complete_queue
    ),
]
Dead = Annotated[bool, typer.Option("--dead", help="Use the dead letters of the task.")]
Ids = Annotated[
    list[str] | None, argument(Names.VALUE, "[ID]...", "Message IDs or unique prefixes of them.")
]
ForGood = Annotated[
    bool, typer.Option("--for-good", help="Delete permanently instead of moving to the trash.")
]
Limit = Annotated[
    int,
    typer.Option("--limit", min=0, help="Maximum number of messages; 0 for all."),
    Purpose.SELECTS,
]


@app.command("ls", Changes.NOTHING, Prints.LISTING, Scope.NETWORKS, epilog="flowctl queue ls")
def ls(ctx: typer.Context) -> None:
    """List queues with their message counts."""
    session = session_of(ctx)
    with session.control() as control:
        list_kind(session, control, "queue")


@app.command(
    "peek",
    Changes.NOTHING,
    Prints.LISTING,
    epilog="flowctl queue peek price\nflowctl queue peek price --dead --full",
)
def peek(
    ctx: typer.Context,
    queue: Queue,
    dead: Dead = False,
    limit: Annotated[
        int, typer.Option("--limit", min=1, max=10_000, help="Maximum number of messages.")
    ] = 20,
    full: Annotated[
        bool, typer.Option("--full", help="Print complete, formatted message bodies.")
    ] = False,
    offset: Annotated[int, typer.Option("--offset", min=0, help="Number of messages to skip.")] = 0,
) -> None:
    """Show the messages in a queue, held ones first and delayed ones last, without removing
    them.
    """
    session = session_of(ctx)
    with session.control() as control:
        name = queues.find(control, queue, dead=dead)
        if is_whole(ctx, session.flags, "limit", "offset"):
            show_pages(message_pages(control, name), session.flags)
            return

        messages, table = read_messages(control, name, limit, row_filter(session.flags), offset)
        if messages and (why := blocked_messages.reason(control, name)):
            print_message(session.flags, f"{name} is waiting: {why}")

        if full and not is_for_programs(session.flags):
            for message in messages:
                emit(f"{message.id}  {message.content_type}\n{pretty(message)}\n\n")
            report_cuts(session.flags, table.cuts)
        else:
            show_table(table, session.flags)


@app.command("purge", Changes.SELECTED, epilog="flowctl queue purge price")
def purge(
    ctx: typer.Context,
    queue: Queue,
    dead: Dead = False,
    yes: Yes = False,
    for_good: ForGood = False,
) -> None:
    """Move all messages of a queue, also held and delayed ones, to the trash; `flowctl undo`
    restores them.

    On RabbitMQ, moving a million messages takes minutes; deleting them with --for-good is instant.
    """
    session = session_of(ctx)
    with session.control() as control:
        name = queues.find(control, queue, dead=dead)
        waiting = sum(queues.count_waiting(control, [name]).values())
        verb = "Permanently delete" if for_good else "Move to the trash"
        session.confirm(f"{verb} {plural(waiting, 'message')} of {name}?", yes=yes)

        lines = ProgressLines(partial(print_message, session.flags), control.clock.monotonic)

        def show_progress(moved: int, total: int) -> None:
            lines.show(f"{moved:,} of {plural(total, 'message')}")

        count = queues.purge(control, name, for_good=for_good, progress=show_progress)
        _show_count(session, name, "removed", count)
        if received := queues.count_received(control, name):
            print_message(
                session.flags,
                f"warning: workers have already received {plural(received, 'message')}, "
                "which a purge does not remove; pause the processor first, or use `flowctl cancel`",
            )


@app.command("rm", Changes.SELECTED, epilog="flowctl queue rm price 3f9a1c")
def rm(
    ctx: typer.Context,
    queue: Queue,
    ids: Ids = None,
    dead: Dead = False,
    for_good: ForGood = False,
) -> None:
    """Move single messages of a queue to the trash."""
    if not ids:
        raise InvalidInput(
            "no message given", remedy="give message IDs, or use `flowctl queue purge`"
        )
    session = session_of(ctx)
    with session.control() as control:
        name = queues.find(control, queue, dead=dead)
        _show_count(session, name, "removed", queues.remove(control, name, ids, for_good=for_good))


@app.command(
    "trash",
    Changes.SELECTED,
    Prints.LISTING,
    epilog="flowctl queue trash\nflowctl queue trash --empty",
)
def trash(
    ctx: typer.Context,
    empty: Annotated[
        bool,
        typer.Option("--empty", help="Permanently delete all messages in the trash."),
        Purpose.ENABLES_CHANGE,
    ] = False,
    yes: Yes = False,
) -> None:
    """List purged messages that can still be restored."""
    session = session_of(ctx)
    with session.control() as control:
        trashed = bins.list_trash(control)
        if not empty:
            show_table(queue_table(trashed, control.clock.now()), session.flags)
            return
        waiting = sum(row.total for row in trashed)
        session.confirm(f"Permanently delete {plural(waiting, 'message')}?", yes=yes)
        print_message(
            session.flags, f"{plural(bins.empty(control), 'queue')} deleted from the trash"
        )


@app.command("retry", Changes.SELECTED, epilog="flowctl queue retry price --limit 100")
def retry(
    ctx: typer.Context, queue: Queue, ids: Ids = None, limit: Limit = 0, yes: Yes = False
) -> None:
    """Move dead letters of a task back to their queues; usually, `flowctl errors retry` fits.

    It skips the same calls as that command, such as those of cancelled runs. If an error plug has
    handled a failure, the command warns, and asks on a terminal.
    """
    session = session_of(ctx)
    with session.control() as control:
        name = queues.find(control, queue, dead=True)
        planned = _plan_letters(session, control, RetryLetters(name, ids or [], limit))
        is_confirmed = session.confirm_despite(planned.warning, "Retry the dead letters?", yes=yes)
        repaired = with_progress(session, control, planned, is_confirmed=is_confirmed)

        for home, count in repaired.queues.items():
            print_message(session.flags, f"{plural(count, 'message')} moved back to {home}")
        if not repaired.count or session.flags.output not in (
            OutputFormat.TABLE,
            OutputFormat.WIDE,
        ):
            _show_count(session, name, "sent back", repaired.count)
        report_unserved(session, control, repaired.queues)


def _plan_letters(session: Session, control: Control, repair: RetryLetters) -> RepairPlan:
    """Return an accepted plan, and report what it skips."""
    planned = plan(control, repair)
    planned.require_accepted()
    for note in planned.notes:
        print_message(session.flags, note)
    return planned


@app.command("move", Changes.SELECTED, epilog="flowctl queue move shop.unroutable price.total")
def move(
    ctx: typer.Context,
    source: Queue,
    target: Annotated[
        str,
        argument(Names.DESTINATION, "TARGET", "Queue, task or plug to move to.", complete_queue),
    ],
    ids: Ids = None,
    limit: Limit = 0,
) -> None:
    """Move messages from one queue to another."""
    session = session_of(ctx)
    with session.control() as control:
        origin = queues.find(control, source)
        goal = queues.find(control, target)
        if RetryLetters.is_move(origin, goal):
            planned = _plan_letters(session, control, RetryLetters(origin, ids or [], limit, goal))
            session.confirm_despite(planned.warning, "Move the dead letters?", yes=True)
            count = with_progress(session, control, planned).count
        else:
            count = queues.move(control, origin, goal, ids or [], limit=limit)

        _show_count(session, origin, "moved", count)
        if count and not is_dead(goal):
            report_unserved(session, control, [goal])


def report_unserved(session: Session, control: Control, names: Iterable[QueueName]) -> None:
    """Report queues that received messages but have no running consumer."""
    for reason in dict.fromkeys(health.unserved_queue(control, name) for name in names):
        if reason:
            print_message(session.flags, f"not processed yet: {reason}")


def _show_count(session: Session, queue: str, done: str, count: int) -> None:
    sentence = f"{queue}: {plural(count, 'message')} {done}"
    show_done(session.flags, "queue", queue, sentence, {"done": done, "count": count})
