"""Creates, migrates, checks, dumps, loads and drops the state database."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from flowctl.base.clock import OutageWait, during_outage
from flowctl.errors import BrokerUnavailable, Denied, StateDenied
from flowctl.model.addresses import is_parked
from flowctl.services.control import Control
from flowctl.state import schema
lazy from flowctl.services.queues import parking, queues
lazy from flowctl.services.values import collection, transfers


def make_ready(control: Control, *, allow_newer: bool = False, allow_older: bool = False) -> None:
    """Check the schema; create it in an empty local database.

    With `allow_newer`, later migrations are accepted unless they exclude this program.
    `allow_older` also accepts the schema of the previous release, for the upgrade of a cluster.

    Raises:
        SchemaMismatch: the database is older or newer than this program.
        Refused: with `allow_older`, daemons or workers run that the migration would exclude.
    """
    version, required = control.store.schema()
    if version == required:
        return
    if version == 0 and control.settings.state.startswith("sqlite:"):
        control.store.migrate()
    if allow_older and schema.previous_version() <= version < required:
        control.store.check_migratable()
    elif allow_newer or allow_older:
        control.store.check_compatible()
    else:
        control.store.check_schema()


def require_own_schema(control: Control) -> None:
    """Raise `SchemaMismatch` unless the schema is that of this program.

    Call it before a sender changes networks.
    """
    control.store.check_schema()


def schema_versions(control: Control) -> tuple[int, int]:
    """Return the schema version of the database (0 without tables), and that of this program."""
    return control.store.schema()


def warning_of_clients() -> str:
    """Return what to say before a migration, which cannot find the clients that it excludes."""
    _, exclusion = schema.last_exclusion()
    return (
        f"applications need a client newer than {exclusion.release} after the migration;"
        " see docs/guides/upgrading.md"
    )


def migrate(control: Control) -> list[str]:
    """Migrate the schema to the version of this program; return the applied migrations.

    Raises:
        StateDenied: the user is an account, not the owner of the tables.
    """
    control.may_write()
    present, required = control.store.schema()
    # The server itself refuses the statements of a pending migration.
    if present == required and (account := control.store.accounts.current()):
        raise StateDenied(
            f"account {account.name} cannot migrate the database",
            remedy="connect as the owner of the tables",
        )

    applied = list(control.store.migrate())
    if applied and present:
        # The scheduler does it too, but a user may retry failures before one runs.
        with suppress(BrokerUnavailable, Denied), during_outage(OutageWait.NONE):
            parking.park_outbox(control)
            parking.park_from_broker(control, filter(is_parked, queues.every_queue(control)))
    return applied


def check(control: Control) -> str:
    """Return the product and version of the database, after checking its schema and its file.

    Raises:
        SchemaMismatch: it does not fit.
    """
    control.store.check_schema()
    return control.store.check(is_thorough=True)


def dump(control: Control) -> dict[str, Any]:
    """Return all tables as one document."""
    return control.store.dump()


def write_dump(control: Control, write: Callable[[bytes], object]) -> int:
    """Write a dump that `load_dump` reads, and return the number of its rows."""
    control.store.check_schema()
    return control.store.dumps.dump(write, partial(transfers.chunks_for_dump, control))


def load_dump(control: Control, lines: Iterator[str], name: str) -> dict[str, int]:
    """Load a dump into an empty database; return the number of rows by table.

    Raises:
        InvalidInput: the dump is damaged; nothing was loaded.
        Refused: the database is not empty.
    """
    control.may_write()
    return control.store.dumps.load(lines, name)


def drop(control: Control) -> None:
    """Delete all state; queues at the broker are kept."""
    control.may_write()
    values = collection.contents_outside(control)
    control.store.drop()
    collection.delete_contents(values)
