"""`db`: the state database as a whole."""

import os
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Annotated, BinaryIO

import typer

from flowctl.base.config.settings import redact
from flowctl.base.text.formatting import plural
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import json_text, print_message, save, show_document, show_object
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput
from flowctl.output.render.basics.table import VERSION, builtin
from flowctl.services.control import Control, open_control
lazy from flowctl.base.text import texts
lazy from flowctl.features.hosts.services import addresses
lazy from flowctl.services.daemons import distribution
lazy from flowctl.services.maintenance import database, missing_credentials

app = command_app(group=True, scope=Scope.CLUSTER)


@contextmanager
def _open_unchecked(session: Session) -> Iterator[Control]:
    """Open the control without checking the schema version."""
    if session.settings.state.startswith("sqlite:"):
        session.settings.paths.make()
    with open_control(session.settings, name="flowctl db") as control:
        yield control


@app.command("init", Changes.NEW, scope=Scope.ANYWHERE, epilog="flowctl db init")
def init(ctx: typer.Context) -> None:
    """Create the database, or migrate an existing one."""
    migrate(ctx)


@app.command("migrate", Changes.NEW, epilog="flowctl db migrate")
def migrate(ctx: typer.Context) -> None:
    """Migrate the database schema to this version of flowctl.

    It refuses, and changes nothing, while a daemon or worker runs that is older than the
    previous release.
    """
    session = session_of(ctx)
    with _open_unchecked(session) as control:
        present, required = database.schema_versions(control)
        if 0 < present < required:
            print_message(session.flags, database.warning_of_clients())
        applied = database.migrate(control)
        addresses.known_addresses(control)  # shares those that an earlier release listed only here
    message = f"migrated: {', '.join(applied)}" if applied else "nothing to migrate"
    _show_result(session.flags, message, {"migrated": applied})
    for other in distribution.conflicting_distributions():
        print_message(
            session.flags,
            f'another package, "{other}", installs the same programs; run `flowctl doctor`',
        )


@app.command("check", Changes.NOTHING, epilog="flowctl db check")
def check(ctx: typer.Context) -> None:
    """Check the connection and the schema version, and a SQLite file for damage."""
    session = session_of(ctx)
    with _open_unchecked(session) as control:
        message = database.check(control)
        present, required = database.schema_versions(control)
    _show_result(
        session.flags, f"{message}, schema {present}", {"schema": present, "wanted": required}
    )


@app.command("json", Changes.NOTHING, epilog="flowctl db json --out dump.json")
def as_json(
    ctx: typer.Context,
    out: Annotated[str, typer.Option("--out", help="Write to this file instead of stdout.")] = "",
) -> None:
    """Print all tables as a JSON document for other programs; to back up or move them, use
    `dump`.
    """
    session = session_of(ctx)
    with session.control() as control:
        document = {
            "version": VERSION,
            "kind": "database",
            "tables": builtin(database.dump(control)),
        }
    if out:
        save(out, json_text(document).encode())
        print_message(session.flags, f"written to {out}")
    else:
        show_document(document, session.flags)


@app.command(
    "dump",
    Changes.NEW,
    Prints.TEXT,
    Scope.ANYWHERE,
    epilog=(
        "flowctl db dump | gzip > flowctl.dump.gz\n"
        "flowctl db dump | flowctl --context servers db load"
    ),
)
def dump(
    ctx: typer.Context,
    out: Annotated[str, typer.Option("--out", help="Write to this file instead of stdout.")] = "",
) -> None:
    """Write all tables as a dump for `flowctl db load`.

    The dump is a consistent snapshot, even while the cluster runs. Before you move a cluster, stop
    its daemons, because later changes are not included. Neither are messages in queues, which the
    broker stores.
    """
    session = session_of(ctx)
    if not out and sys.stdout.isatty():
        raise InvalidInput("cannot write a dump to a terminal", remedy="add --out FILE, or pipe it")
    with session.control() as control, _output(out) as stream:
        rows = database.write_dump(control, stream.write)
    print_message(session.flags, f"{rows:,} rows written{f' to {out}' if out else ''}")
    print_message(
        session.flags,
        "waiting messages and dead letters are not included: use `flowctl backup` for them",
    )


@contextmanager
def _output(out: str) -> Iterator[BinaryIO]:
    """Open stdout, or a file that only its owner can read: it contains variables and payloads."""
    if not out:
        yield sys.stdout.buffer
        return
    try:
        with os.fdopen(os.open(out, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as stream:
            yield stream
    except OSError as error:
        raise InvalidInput(f"cannot write {out}: {error.strerror}") from error


@app.command(
    "load", Changes.NEW, epilog="flowctl db load flowctl.dump\nflowctl db load < flowctl.dump"
)
def load(
    ctx: typer.Context,
    file: Annotated[str, argument(Names.PATH, "[FILE]", "The dump; - for stdin.")] = "-",
) -> None:
    """Load a dump into an empty database, of SQLite or Postgres.

    Everything is loaded or nothing. Stop the daemons of the old cluster first, so that only one
    cluster runs its processors and schedules.
    """
    session = session_of(ctx)
    if file == "-" and sys.stdin.isatty():
        raise InvalidInput("nothing was piped in", remedy="name a file, or pipe a dump")
    name = texts.STDIN if file == "-" else file

    with (
        _open_unchecked(session) as control,
        _input(file) as stream,
        closing(texts.lines(stream, name)) as lines,
    ):
        rows = database.load_dump(control, lines, name)
        missing = missing_credentials.warnings(control)

    message = (
        f"{sum(rows.values()):,} rows loaded: "
        f"{plural(rows['network'], 'network')}, {plural(rows['call'], 'call')}"
    )
    _show_result(session.flags, message, {"loaded": rows})
    for warning in missing:
        print_message(session.flags, f"warning: {warning}")


@contextmanager
def _input(file: str) -> Iterator[BinaryIO]:
    if file == "-":
        yield sys.stdin.buffer
        return
    try:
        with Path(file).open("rb") as stream:
            yield stream
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error


@app.command("drop", Changes.ALL, epilog="flowctl db drop")
def drop(ctx: typer.Context, yes: Yes = False) -> None:
    """Delete all data: networks, agents, calls and results. Tables of other applications stay."""
    session = session_of(ctx)
    where = redact(session.settings.state)
    session.confirm(f"Delete all data of flowctl in {where}?", yes=yes)
    session.confirm("This cannot be undone. Continue?", yes=yes)
    with _open_unchecked(session) as control:
        had_tables = database.schema_versions(control)[0] > 0
        database.drop(control)
    result = "the tables of flowctl were deleted" if had_tables else "flowctl has no tables here"
    _show_result(session.flags, f"{where}: {result}", {"dropped": where})


def _show_result(flags: Flags, message: str, document: dict[str, object]) -> None:
    if flags.output in (OutputFormat.TABLE, OutputFormat.WIDE, OutputFormat.NAME):
        print_message(flags, message)
    else:
        show_object("database", document, flags)
