"""`backup` and `recover`: the database with the messages in queues."""

import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Annotated, BinaryIO

import typer
from msgspec.structs import astuple

from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import redact
from flowctl.base.system.files import open_atomically
from flowctl.base.text.formatting import plural, size
from flowctl.cli.frame.effects import Changes, Names, Scope, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, show_sheet
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.progress import Progressing
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput
from flowctl.features.backup.text import backups as view
from flowctl.services.control import open_control
lazy from flowctl.base.text import texts
lazy from flowctl.features.backup.services import backups, task_files
lazy from flowctl.services.maintenance import missing_credentials

app = command_app()
recover_app = command_app()


@app.command(
    "backup",
    Changes.NEW,
    scope=Scope.ANYWHERE,
    epilog="flowctl backup flowctl.backup\nflowctl backup - | ssh vault 'cat > flowctl.backup'",
)
def backup(
    ctx: typer.Context,
    file: Annotated[str, argument(Names.PATH, "FILE", "File to write; - for stdout.")],
) -> None:
    """Back up the database, the messages in queues and FLOWCTL_FILES, while everything runs.

    `flowctl recover FILE` restores them, also on other kinds of servers. The file is compressed and
    readable by its owner only. It contains encrypted secrets, but not the keys that decrypt them.
    """
    session = session_of(ctx)
    if file == "-" and sys.stdout.isatty():
        raise InvalidInput("cannot write a backup to a terminal", remedy="name a file, or pipe it")

    # SIGTERM must clean up as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with _progress(session) as report, session.control() as control:
        began = control.clock.now()
        with _output(file) as stream:
            rows, missing_files = astuple(backups.write_packed(control, stream, report))
        backups.note_manual(control, began, "" if file == "-" else str(Path(file).absolute()))

    task_files.refuse_incomplete(missing_files)

    counts = {
        "networks": rows["network"],
        "calls": rows["call"],
        "messages": backups.message_count(rows),
    }
    summary = ", ".join(plural(count, noun[:-1]) for noun, count in counts.items())

    if file == "-":
        print_message(session.flags, f"backup written: {summary}")
        return

    written = Path(file).stat().st_size
    summary = f"{file} written: {summary}, {size(written)}"
    show_done(session.flags, "backup", file, summary, {**counts, "size": written})


@contextmanager
def _output(file: str) -> Iterator[BinaryIO]:
    """Open stdout, or a file that only its owner can read, and that appears when it is complete."""
    if file == "-":
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()  # only a complete backup is recorded
        return
    target = Path(file)
    if target.exists() and not target.is_file():
        raise InvalidInput(f"cannot write {file}: not a regular file", remedy="name a file, or -")
    try:
        with open_atomically(target) as stream:
            yield stream
    except OSError as error:
        raise InvalidInput(f"cannot write {file}: {error.strerror}") from error


@recover_app.command(
    "recover",
    Changes.ALL,
    scope=Scope.CLUSTER,
    epilog="flowctl recover flowctl.backup --dry-run\nflowctl recover flowctl.backup --replace",
)
def recover(
    ctx: typer.Context,
    file: Annotated[str, argument(Names.PATH, "FILE", "Backup to read; - for stdin.")],
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the backup and show what it contains.")
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", help="First delete everything in the cluster.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Restore a cluster from a backup of `flowctl backup`.

    The cluster must be empty, and its daemons stopped. It may use other kinds of servers than the
    original.
    """
    session = session_of(ctx)
    if file == "-" and sys.stdin.isatty():
        raise InvalidInput("nothing was piped in", remedy="name a file, or pipe a backup")

    name = texts.STDIN if file == "-" else file
    with _input(file) as stream:
        if dry_run:
            contents = backups.contents(stream, name)
            header = contents.header
            sheet = view.sheet(
                name,
                contents.rows,
                contents.networks,
                contents.messages,
                at=header.at,
                version=header.flowctl,
                schema=header.schema,
            )
            show_sheet(sheet, session.flags)
            return

        _restore(session, stream, name, replace=replace, yes=yes)


def _restore(session: Session, stream: BinaryIO, name: str, *, replace: bool, yes: bool) -> None:
    settings = session.settings
    places = f"{redact(settings.state)} and {redact(settings.broker)}"
    if settings.state.startswith("sqlite:"):
        settings.paths.make()

    with _progress(session) as report, open_control(settings, name="flowctl recover") as control:
        if replace and (present := backups.content(control)):
            session.confirm(f"Delete {present} in {places}, and restore {name}?", yes=yes)
        loaded = backups.restore(control, stream, name, replace=replace, report=report)
        warnings = [
            *missing_credentials.warnings(control),
            backups.describe_repeated_work(control, loaded),
        ]

    counts = {
        "networks": loaded.rows["network"],
        "calls": loaded.rows["call"] - loaded.incomplete,
        "messages": backups.message_count(loaded.rows),
    }
    summary = ", ".join(plural(count, noun[:-1]) for noun, count in counts.items())
    show_done(session.flags, "backup", name, f"{name} restored: {summary}", counts)

    if loaded.incomplete:
        left = plural(loaded.incomplete, "call")
        print_message(session.flags, f"{left} began while the backup was made, and are not in it")
    for warning in filter(None, warnings):
        print_message(session.flags, f"warning: {warning}")
    print_message(
        session.flags, "next: start the scheduler and the agents; the scheduler sends the messages"
    )


@contextmanager
def _input(file: str) -> Iterator[BinaryIO]:
    if file == "-":
        yield sys.stdin.buffer
        return
    with ExitStack() as stack:
        try:
            stream = stack.enter_context(Path(file).open("rb"))
        except OSError as error:
            raise InvalidInput(
                f"cannot read {file}: {error.strerror}",
                remedy="name a backup; `flowctl restore` takes a version such as shop@12",
            ) from error
        yield stream


@contextmanager
def _progress(session: Session) -> Iterator[backups.Progress]:
    """Show the present step."""
    with Progressing(session.flags, SystemClock()) as progress:
        yield progress.show
