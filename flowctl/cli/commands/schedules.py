"""`schedule`: manage the schedules of sockets."""

from typing import Annotated

import typer

from flowctl.base.text.formatting import plural
from flowctl.cli.commands.queues import report_unserved
from flowctl.cli.commands.show import list_kind
from flowctl.cli.frame.completion import complete_socket
from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import show_done
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.model.networks.stored_schedules import ALL_KEYS
from flowctl.recipe.syntax.times import seconds
lazy from flowctl.services.calls import backfills, keyed_schedules, schedules

app = command_app(group=True)

Name = Annotated[
    str,
    typer.Argument(
        metavar="TASK",
        help="Task, such as report; report:KEY is one of its run-time schedules.",
        autocompletion=complete_socket,
    ),
]


@app.command(name="ls", epilog="flowctl schedule ls")
def ls(ctx: typer.Context) -> None:
    """List schedules with their next run."""
    session = session_of(ctx)
    with session.control() as control:
        list_kind(session, control, "schedule")


@app.command(
    name="set",
    epilog=(
        "flowctl schedule set price.refresh '*/5 * * * *'\n"
        "flowctl schedule set price.refresh --every 10m"
    ),
)
def set_(
    ctx: typer.Context,
    socket: Name,
    cron: Annotated[
        str, typer.Argument(metavar="[CRON]", help='Cron expression, such as "*/5 * * * *".')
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


@app.command(name="rm", epilog="flowctl schedule rm price.refresh")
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


@app.command(name="pause", epilog="flowctl schedule pause price.refresh")
def pause(ctx: typer.Context, socket: Name) -> None:
    """Pause a schedule; its runs that have not started are cancelled, and later ones skipped."""
    _pause(ctx, socket, paused=True)


@app.command(name="resume", epilog="flowctl schedule resume price.refresh")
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


@app.command(name="fire", epilog="flowctl schedule fire price.refresh")
def fire(ctx: typer.Context, socket: Name) -> None:
    """Call a task now with the payload of its schedule."""
    session = session_of(ctx)
    with session.control() as control:
        call = schedules.fire(control, socket)
        _report(session.flags, socket, f"{socket} called: {call}")
        report_unserved(session, control, [schedules.find(control, socket)[0].queue])


@app.command(
    name="backfill",
    epilog="flowctl schedule backfill price.refresh --from 2026-11-01 --to 2026-11-30",
)
def backfill(
    ctx: typer.Context,
    socket: Name,
    start: Annotated[
        str,
        typer.Option(
            "--from", help="First time, such as 2026-11-01, 2026-11-01T14:00 or 3d (ago)."
        ),
    ],
    end: Annotated[str, typer.Option("--to", help="Last time, included (default: now).")] = "",
) -> None:
    """Run the past due times of a schedule that have not run.

    Times without an offset are in the time zone of the schedule. `flowctl schedule pause` stops a
    backfill.
    """
    session = session_of(ctx)
    with session.control() as control:
        requested = backfills.request(control, socket, start, end)
        document = {"due": [due.isoformat() for due in requested.due], "covered": requested.covered}
        show_done(session.flags, "schedule", requested.stored.name, requested.sentence, document)
        if requested.due:
            report_unserved(session, control, [requested.socket.queue])


def _report(flags: Flags, name: str, sentence: str) -> None:
    show_done(flags, "schedule", name, sentence, {})
