"""`schedule`: manage the schedules of sockets."""

import shlex
import sys
from typing import Annotated, Any

import typer

from flowctl.base.text.formatting import plural
from flowctl.cli.commands.queues import report_unserved
from flowctl.cli.commands.show import list_kind
from flowctl.cli.frame.completion import complete_socket
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, Scope, argument
from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, is_for_programs, show_done
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput
from flowctl.model.addresses import address_of_queue
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.model.networks.stored_schedules import ALL_KEYS
from flowctl.recipe.syntax.times import seconds
lazy from flowctl.services.calls import backfills, keyed_schedules, rebuilds, schedules
lazy from flowctl.services.control import Control

app = command_app(group=True)

Name = Annotated[
    str,
    argument(
        Names.OBJECT,
        "TASK",
        "Task, such as report; report:KEY is one of its run-time schedules.",
        complete_socket,
    ),
]
FirstPeriod = Annotated[
    str,
    typer.Option(
        "--from",
        help="First period or due time, such as 2026-11-01, 2026-11-01T14:00 or 3d (ago).",
    ),
    Purpose.SELECTS,
    Purpose.ENABLES_CHANGE,
]
LastPeriod = Annotated[
    str,
    typer.Option("--to", help="Last period or due time, included (default: the latest)."),
    Purpose.SELECTS,
]
AtOnce = Annotated[
    int | None,
    typer.Option(
        "--at-once",
        min=1,
        help="Runs that are open at the same time (default: 3; 1 if overlap is not allow).",
    ),
]
Again = Annotated[
    bool, typer.Option("--again", help="Also repeat the periods that have succeeded.")
]
FromStep = Annotated[
    str,
    typer.Option(
        "--from-step",
        metavar="STEP",
        help="Begin each run at this step, with the inputs that it had in the previous run.",
    ),
]


@app.command("ls", Changes.NOTHING, Prints.LISTING, Scope.NETWORKS, epilog="flowctl schedule ls")
def ls(ctx: typer.Context) -> None:
    """List schedules with their next run."""
    session = session_of(ctx)
    with session.control() as control:
        list_kind(session, control, "schedule")


@app.command(
    "set",
    Changes.SELECTED,
    epilog=(
        "flowctl schedule set price.refresh '*/5 * * * *'\n"
        "flowctl schedule set price.refresh --every 10m"
    ),
)
def set_(
    ctx: typer.Context,
    socket: Name,
    cron: Annotated[
        str, argument(Names.VALUE, "[CRON]", 'Cron expression, such as "*/5 * * * *".')
    ] = "",
    every: Annotated[
        str, typer.Option("-i", "--every", help="Call the task at this interval, such as 5m.")
    ] = "",
    at: Annotated[
        str,
        typer.Option(
            "--at",
            help="Call the task once at this time, such as 2027-01-31T06:00Z. A time without an "
            "offset is local time, unless --timezone or the schedule names a zone.",
        ),
    ] = "",
    payload: Annotated[str, typer.Option("--payload", help="JSON to send (default: null).")] = "",
    zone: Annotated[
        str,
        typer.Option(
            "--timezone", help="Time zone of the cron expression and of `due_at` (default: UTC)."
        ),
    ] = "",
    catchup: Annotated[
        Catchup | None,
        typer.Option(
            "--catchup", help="Missed runs to catch up on: none (skip), the latest (once) or all."
        ),
    ] = None,
    overlap: Annotated[
        Overlap | None,
        typer.Option(
            "--overlap",
            help="While a run lasts, further ones start (allow), are skipped, or one waits.",
        ),
    ] = None,
) -> None:
    """Set the schedule of a task; omitted options keep their current values."""
    session = session_of(ctx)
    if len([option for option in (cron, every, at) if option]) > 1:
        raise InvalidInput("give one of CRON, --every and --at")
    times = Schedule(cron=cron, every=seconds(every), at=at) if cron or every or at else None
    with session.control() as control:
        row = schedules.put(
            control, socket, times, payload=payload, timezone=zone, catchup=catchup, overlap=overlap
        )
        _report(session.flags, row.full_name, row.outlook)


@app.command("rm", Changes.SELECTED, epilog="flowctl schedule rm price.refresh")
def rm(ctx: typer.Context, socket: Name, yes: Yes = False) -> None:
    """Remove a schedule; `'TASK:*'` removes all run-time schedules of a task, after a prompt."""
    session = session_of(ctx)
    with session.control() as control:
        if _names_all(socket):
            count = keyed_schedules.count(control, schedules.select_keyed(control, socket))
            session.confirm(f"Permanently delete {plural(count, 'run-time schedule')}?", yes=yes)
            count = schedules.delete_keyed(control, socket)
            _report(session.flags, socket, f"{plural(count, 'run-time schedule')} removed")
            return
        name = schedules.take(control, socket)
        _report(session.flags, name, f"schedule of {name} removed")


@app.command("pause", Changes.SELECTED, epilog="flowctl schedule pause price.refresh")
def pause(ctx: typer.Context, socket: Name) -> None:
    """Pause a schedule and its backfills; runs that have not started are cancelled."""
    _pause(ctx, socket, paused=True)


@app.command("resume", Changes.SELECTED, epilog="flowctl schedule resume price.refresh")
def resume(ctx: typer.Context, socket: Name) -> None:
    """Resume a paused schedule."""
    _pause(ctx, socket, paused=False)


def _pause(ctx: typer.Context, address: str, *, paused: bool) -> None:
    session = session_of(ctx)
    with session.control() as control:
        if _names_all(address):
            count = plural(
                schedules.pause_keyed(control, address, paused=paused), "run-time schedule"
            )
            _report(session.flags, address, f"{count} {'paused' if paused else 'resumed'}")
        else:
            row = schedules.pause(control, address, paused=paused)
            _report(session.flags, row.full_name, row.outlook)


def _names_all(address: str) -> bool:
    return schedules.has_key(address) and address.partition(":")[2] == ALL_KEYS


@app.command("fire", Changes.NEW, epilog="flowctl schedule fire price.refresh")
def fire(ctx: typer.Context, socket: Name) -> None:
    """Call a task now with the payload of its schedule, or for its last complete period."""
    session = session_of(ctx)
    with session.control() as control:
        call = schedules.fire(control, socket)
        _report(session.flags, socket, f"{socket} called: {call}")
        report_unserved(session, control, [schedules.find(control, socket)[0].queue])


@app.command(
    "backfill",
    Changes.NEW,
    epilog=(
        "flowctl schedule backfill price.refresh --from 2026-11-01 --to 2026-11-30\n"
        "flowctl schedule backfill daily --from 2026-12-10 --again --from-step clean"
    ),
)
def backfill(
    ctx: typer.Context,
    socket: Name,
    start: FirstPeriod = "",
    end: LastPeriod = "",
    at_once: AtOnce = None,
    again: Again = False,
    from_step: FromStep = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show what would run, and change nothing.")
    ] = False,
    pause: Annotated[
        bool,
        typer.Option("--pause", help="Start no further runs of the task's backfills."),
        Purpose.ENABLES_CHANGE,
    ] = False,
    resume: Annotated[
        bool, typer.Option("--resume", help="Continue its backfills."), Purpose.ENABLES_CHANGE
    ] = False,
    cancel: Annotated[
        bool,
        typer.Option("--cancel", help="End its backfills; open runs continue."),
        Purpose.ENABLES_CHANGE,
    ] = False,
    yes: Yes = False,
) -> None:
    """Run the past periods or due times of a schedule that are missing or have failed.

    The periods that need these by `after` run afterwards. Times without an offset are in the time
    zone of the schedule. Without options, show the progress of the task's backfills.
    """
    session = session_of(ctx)
    given: dict[backfills.Change, bool] = {"pause": pause, "resume": resume, "cancel": cancel}
    actions = [action for action, is_given in given.items() if is_given]
    if len(actions) + bool(start) > 1:
        raise InvalidInput("give one of --from, --pause, --resume and --cancel")
    if not start and (end or dry_run or again or from_step or (at_once and not resume)):
        raise InvalidInput("the backfill has no start", remedy="add --from TIME")

    with session.control() as control:
        if actions:
            _report(
                session.flags, socket, backfills.change(control, socket, actions[0], at_once or 0)
            )
        elif start:
            planned = backfills.plan(
                control, socket, start, end, at_once=at_once or 0, again=again, from_step=from_step
            )
            _request_backfill(
                session, control, rebuilds.prepare(control, planned), is_dry=dry_run, yes=yes
            )
        else:
            _show_backfills(session.flags, control, socket)


def _request_backfill(
    session: Session, control: Control, rebuild: rebuilds.Rebuild, *, is_dry: bool, yes: bool
) -> None:
    flags = session.flags
    planned = rebuild.plan
    details = "".join(f"\n  {line}" for line in rebuild.details)
    if not is_dry:
        has_terminal = flags.is_interactive and sys.stdin.isatty()
        if rebuild.details and (planned.again or has_terminal):
            session.confirm(f"{planned.preview}{details}\nContinue?", yes=yes)
        rebuilds.submit(control, rebuild)

    schedule = planned.stored.schedule
    document = {
        "due": planned.labels,
        "covered": sum(planned.staying.values()),
        "outcomes": {**planned.running, **planned.staying},
        "at_once": planned.at_once,
        "period": schedule.period,
        "code": rebuild.code,
        "from_step": planned.from_step,
        "dependents": [
            {
                "task": one.task,
                "periods": [period.label for period in one.periods],
                "code": one.code,
                "obstacle": one.obstacle,
            }
            for one in rebuild.dependents
        ],
    }
    if is_dry:
        _show_answer(flags, planned.stored.name, planned.preview + details, document)
        return

    show_done(flags, "schedule", planned.stored.name, planned.sentence + details, document)
    if planned.due:
        report_unserved(session, control, [planned.socket.queue])


def _show_backfills(flags: Flags, control: Control, address: str) -> None:
    _, stored = schedules.find(control, address)
    found = backfills.progress(control, stored)
    rows = [
        {
            "task": address_of_queue(one.backfill.socket),
            "status": one.status,
            "total": one.backfill.total,
            "released": one.backfill.released,
            "open": one.running,
            "outcomes": dict(one.outcomes),
            "at_once": one.backfill.at_once,
        }
        for one in found
    ]
    grid = f"flowctl periods {shlex.quote(stored.address)}"
    lines = [one.sentence for one in found] or [f"no backfill is under way; see `{grid}`"]
    text = "\n".join(f"{stored.name}: {line}" for line in lines)
    _show_answer(flags, stored.name, text, {"backfills": rows})


def _show_answer(flags: Flags, name: str, text: str, document: dict[str, Any]) -> None:
    """Write the answer to a question; unlike the report of a change, it goes to stdout."""
    if is_for_programs(flags):
        show_done(flags, "schedule", name, text, document)
    else:
        emit(f"{text}\n")


def _report(flags: Flags, name: str, sentence: str) -> None:
    show_done(flags, "schedule", name, sentence, {})
