"""`up` and `down`: run the daemons on this machine without a service manager.

A `Member` is one process: the scheduler, an agent, or a worker whose agent has ended. `up` records
the daemons in a file, by which `down` finds them (`services/daemons/local_daemons.py`).
"""

import contextlib
import signal
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.clock import SystemClock
from flowctl.base.config.paths import Paths
from flowctl.base.system import platforms
from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import plural
from flowctl.cli.frame.effects import Changes, Prints, Scope
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_object
from flowctl.cli.frame.parameters import Interrupt
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import FlowError, Refused
from flowctl.model.states import Desired
from flowctl.model.synonyms import option
from flowctl.output.render.basics.table import builtin
from flowctl.services.control import Control
lazy from flowctl.services.cluster import ended_agents, fleet, running_calls
lazy from flowctl.services.daemons import local_daemons, orphaned_workers
lazy from flowctl.services.maintenance import database

up_app = command_app()
down_app = command_app()


@up_app.command(
    "up", Changes.NEW, scope=Scope.ANYWHERE, epilog="flowctl up\nflowctl up -d --agents 2"
)
def up(
    ctx: typer.Context,
    detach: Annotated[
        bool, typer.Option("-d", "--detach", help="Run in the background; return when ready.")
    ] = False,
    agents: Annotated[
        int | None,
        typer.Option(
            "--agents",
            min=1,
            max=100,
            help="Number of agents; several are named a1, a2, ... (default: 1).",
        ),
    ] = None,
    slots: Annotated[
        int,
        typer.Option(
            *option("slots"),
            min=0,
            help="Slots (executors) per agent; 0: one per core, at least 32.",
        ),
    ] = 0,
) -> None:
    """Start a scheduler and agents on this machine; Ctrl-C stops them.

    It first migrates the database of an earlier release. With -d, daemons that already run are left
    alone and missing ones are started.
    """
    platforms.require_daemons()

    session = session_of(ctx)
    names: tuple[str, ...] = (session.settings.agent,)
    if agents and agents > 1:
        names = tuple(f"a{number + 1}" for number in range(agents))
    request = local_daemons.StartRequest(agents=names, slots=slots or local_daemons.default_slots())
    local_daemons.check_same_cluster(session.settings)
    with session.control(prepare=partial(_migrate, session)) as control:
        local_daemons.check_same_options(session.settings.paths, names if agents else (), slots)
        _run_daemons(session, control, request, detach=detach)


def _migrate(session: Session, control: Control) -> None:
    """Migrate the database, and report it unless the database is new."""
    before, after = database.schema_versions(control)
    if not database.migrate(control) or not before:
        return
    print_message(session.flags, f"migrated the database from schema {before} to {after}")
    if local_daemons.alive(session.settings.paths):
        print_message(
            session.flags,
            "the daemons that already run are of the old release; to replace them: "
            "flowctl down, then up",
        )


def _run_daemons(
    session: Session, control: Control, request: local_daemons.StartRequest, *, detach: bool
) -> None:
    """Start the missing daemons; without `detach`, stop them again at Ctrl-C."""
    # First cancel earlier requests to stop these agents, which the database still has.
    local_daemons.recall(control, request, detached=detach)
    members = local_daemons.start(session.settings, request, detached=detach)

    try:
        present = local_daemons.alive(session.settings.paths)
        local_daemons.await_ready(control, present)
        _report_ready(session, present, "ready" if members else "already up")
        _report_drained(session, control, present)
        if not detach:
            _stay(members)
    except BaseException:
        if members:
            _stop(session, members)
        raise

    if not detach:
        _stop(session, members)


def _report_ready(session: Session, members: list[local_daemons.Member], how: str) -> None:
    if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE):
        agents = [member.name for member in members if member.program == "agentd"]
        print_message(
            session.flags,
            f"{how}: a scheduler and {plural(len(agents), 'agent')} ({', '.join(agents)})",
        )
        print_message(session.flags, f"logs: {session.settings.paths.logs}")
        print_message(session.flags, "next: flowctl apply MODULE:APP, flowctl status")
    else:
        names = (member.name for member in members)
        show_object("up", {"members": builtin(members)}, session.flags, names)
        sys.stdout.flush()


def _report_drained(
    session: Session, control: Control, members: list[local_daemons.Member]
) -> None:
    """Report drained agents: they run but receive no work."""
    names = {member.name for member in members if member.program == "agentd"}
    for agent in fleet.agents(control):
        if agent.name in names and agent.requested_status is Desired.PAUSED:
            print_message(
                session.flags,
                f"{fleet.describe_effect(agent)} until you run: flowctl agent resume {agent.name}",
            )


def _stay(members: list[local_daemons.Member]) -> None:
    """Wait for Ctrl-C or SIGTERM, or until a daemon exits."""
    stop_requested = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop_requested.set())
    for _ in poll(0.5, stop=stop_requested):
        for member in members:
            local_daemons.reap(member)
            if not local_daemons.is_alive(member):
                raise Refused(
                    f"{member.program} {member.name} exited: {local_daemons.last_words(member)}",
                    remedy=f"read {member.log}",
                )


def _reporter(
    session: Session, members: list[local_daemons.Member], remedy: str
) -> Callable[[], None]:
    """Return a function that prints the calls that these daemons wait for, whenever they change."""
    agents = [member.name for member in members if member.program == "agentd"]
    shown = ""
    is_readable = True

    def report() -> None:
        nonlocal shown, is_readable
        if not is_readable:
            return
        try:
            with session.control() as control:
                calls = running_calls.describe(control, "agent", *agents)
        except FlowError:  # daemons stop without their database, too
            calls = "running calls, if there are any"
            is_readable = False
        if calls and calls != shown:
            print_message(session.flags, f"waiting for {calls}; to interrupt, {remedy}")
        shown = calls

    return report


def _stop_processes(
    session: Session, members: list[local_daemons.Member], *, force: bool, remedy: str = ""
) -> list[local_daemons.Member]:
    """Stop these daemons, then the workers without an agent; return the killed processes."""
    paths = session.settings.paths
    clock = SystemClock()
    has_crashed = _has_crashed(paths)
    report = (lambda: None) if force else _reporter(session, members, remedy)
    killed = local_daemons.stop(paths, members, clock, force=force, on_wait=report)
    workers = orphaned_workers.find(paths)
    after = "" if force else f" after its calls; to interrupt, {remedy}"
    for worker in workers:
        print_message(session.flags, f"worker {worker.name} has no agent; stopping it{after}")
    killed += orphaned_workers.stop(workers, clock, force=force)
    if workers or killed or has_crashed:
        _record_stop(session)
    return killed


def _has_crashed(paths: Paths) -> bool:
    """Return whether an agent that `flowctl up` started has ended without `flowctl down`."""
    recorded = local_daemons.recorded_daemons(paths)
    return any(
        member.program == "agentd" and not local_daemons.is_alive(member) for member in recorded
    )


def _record_stop(session: Session) -> None:
    """Mark killed or crashed agents as stopped in the database, which they could not do."""
    # Daemons stop without their database, too.
    with contextlib.suppress(FlowError), session.control() as control:
        ended_agents.record_stop(control)


def _stop(session: Session, members: list[local_daemons.Member]) -> None:
    print_message(session.flags, "stopping after the running calls")
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        killed = _stop_processes(session, members, force=False, remedy="press Ctrl-C")
    except KeyboardInterrupt:
        killed = _stop_processes(session, members, force=True)
    for member in killed:
        print_message(session.flags, f"{member.program} {member.name} did not stop and was killed")


@down_app.command("down", Changes.ALL, Prints.TEXT, Scope.CLUSTER, epilog="flowctl down")
def down(ctx: typer.Context, force: Interrupt = False) -> None:
    """Stop the daemons started by `flowctl up`; apps, queues and results are kept.

    Workers whose agent has ended are stopped, too. Running calls finish first, however long they
    take.
    """
    session = session_of(ctx)
    paths = session.settings.paths
    local_daemons.check_same_cluster(session.settings)

    members = local_daemons.alive(paths)
    running = [member.name for member in members]
    if workers := orphaned_workers.find(paths):
        running.append(f"{plural(len(workers), 'worker')} without an agent")

    if not running:
        if _has_crashed(paths):
            _record_stop(session)
        with contextlib.suppress(OSError):  # the home may not exist
            local_daemons.record_file(paths).unlink()
        print_message(session.flags, "no daemons are running")
        return

    try:
        killed = _stop_processes(session, members, force=force, remedy="run: flowctl down --force")
    except KeyboardInterrupt:
        print_message(session.flags, "not all processes have stopped; run flowctl down again")
        raise

    print_message(session.flags, f"stopped {', '.join(running)}")
    if killed:
        print_message(
            session.flags,
            f"{', '.join(member.name for member in killed)} killed after the time limit",
        )
        raise typer.Exit(exit_codes.PARTIAL)
