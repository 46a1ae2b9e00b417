"""The schema: numbered, immutable migrations in migrations/, applied under a lock.

All pending migrations run in one transaction, so a database is never between two versions. It
has no time limit, and keeps others from using the tables that it changes. So an index on a large
table is written with `IF NOT EXISTS`: Postgres builds it before the transaction, while calls run.

Daemons of earlier versions keep running on a migrated database, and may start on it. A migration
after which they cannot has the oldest schema version whose programs can in its name:
`0031_split_calls_needs_0030.sql`. Each release begins with one that also names the release that it
excludes: `0060_end_of_0_8_0_needs_0059.sql`.
"""

import re
from functools import cache
from pathlib import Path
from string import Template
from typing import Any

import msgspec

from flowctl.errors import Refused, SchemaMismatch, StateUnavailable
from flowctl.state.db.database import (
    SCHEMA_VERSION,
    Repository,
    reading,
    single_statement,
    snapshot,
    telemetry_writing,
    writing,
)
from flowctl.state.db.drivers import Driver
from flowctl.state.db.environments import FIRST_SCHEMA, Environments
from flowctl.state.db.stored_forms import micros
lazy from flowctl.state.accounts import account_sql
lazy from flowctl.state.db import (
    all_tables,
    fields,
    old_processes,
    postgres_commit,
    tables,
    upgrade_retention,
    value_tables,
)
lazy from flowctl.state.db.copy_erasure import CopyErasure
lazy from flowctl.state.db.transaction_ids import TransactionIds
lazy from flowctl.state.requests import sent_messages

_FILE = re.compile(r"(\d{4})_\w+\.sql")
_NEEDS = re.compile(r"_needs_(\d{4})\.sql$")
_END_OF = re.compile(r"_end_of_(\d+_\d+_\d+)_needs_")
_FOLDER = Path(__file__).parent / "migrations"
_VERSIONS = "schema_version"
_VERSION_COLUMNS = ["version", "name", "applied_at"]
"""Other applications have a table of this name, too."""
_TABLE = re.compile(r"CREATE TABLE (\w+)")
_FUNCTION = re.compile(r"CREATE (?:OR REPLACE )?FUNCTION (\w+\([^)]*\))")
_PREPARED_INDEX = re.compile(r"CREATE INDEX IF NOT EXISTS (\w+) (ON .*)", re.DOTALL)
_PREPARED_FROM = 43
"""The first schema that has the columns of all such indexes."""
_COMMENT = re.compile(r"--.*")
_LEFTOVER = re.compile(r"DROP \w+ IF EXISTS flowctl_previous_release_")
"""Finds the statements that drop the triggers and functions of releases before 0.6.0."""


@cache
def migrations() -> tuple[tuple[int, str], ...]:
    """Return number and file name of all migrations, in order."""
    matches = (_FILE.fullmatch(entry.name) for entry in _FOLDER.iterdir())
    return tuple(sorted((int(match[1]), match[0]) for match in matches if match))


def required_version() -> int:
    """Return the schema version that this program requires."""
    return migrations()[-1][0]


def needs(name: str) -> int:
    """Return the oldest schema version whose programs work after a migration; 0 if all do.

    >>> needs("0031_split_calls_needs_0030.sql"), needs("0016_tokens.sql")
    (30, 0)
    """
    match = _NEEDS.search(name)
    return int(match[1]) if match else 0


def previous_version() -> int:
    """Return the schema version of the previous release, whose programs no migration excludes."""
    return max(needs(name) for _, name in migrations())


def last_exclusion() -> tuple[int, old_processes.Exclusion]:
    """Return the number of the newest migration that excludes a release, and what it excludes."""
    return max(
        (number, old_processes.Exclusion(needs(name), match[1].replace("_", ".")))
        for number, name in migrations()
        if (match := _END_OF.search(name))
    )


_REVISION = "SELECT value FROM counter WHERE name = 'revision'"


class Schema(Repository):
    """The tables of the database and their version."""

    def migrate(self) -> list[str]:
        """Apply pending migrations and return their names.

        Raises:
            SchemaMismatch: the database is newer than this program.
            Refused: daemons or workers run that could not use the migrated database, or a backup
                has locked its tables.
        """
        self.database.driver.create()
        for name, definition in self._pending_indexes():
            self._prepare_index(name, definition)

        try:
            return self._migrate_in_use()
        except StateUnavailable as error:
            if self.database.lost_at is None and self._is_backup_running():
                raise Refused(
                    "the database was not migrated, because a backup is reading it",
                    remedy="repeat the command when the backup has ended",
                ) from error
            raise

    @snapshot
    def _is_backup_running(self) -> bool:
        return bool(self._version()) and sent_messages.is_backup_running(self.database)

    @snapshot
    def _pending_indexes(self) -> list[tuple[str, str]]:
        """Return name and definition of the indexes to build while daemons may be running."""
        present = self._version()
        if present < _PREPARED_FROM:
            return []
        self.refuse_old_processes()
        return [
            (name, definition)
            for number, migration in migrations()
            if number > present
            for statement in _statements(migration, self.database.driver)
            for name, definition in _PREPARED_INDEX.findall(statement)
        ]

    @single_statement
    def _prepare_index(self, name: str, definition: str) -> None:
        self.database.driver.prepare_index(self.database.cursor(), name, definition)

    @writing
    def _migrate_in_use(self) -> list[str]:
        self._lock()
        self.refuse_old_processes()
        return self.migrate_to(required_version())

    @snapshot
    def refuse_old_processes(self) -> None:
        """Raise `Refused` while daemons or workers run that could not use the migrated database."""
        present = self._version()
        migration, exclusion = last_exclusion()
        if 0 < present < migration:
            old_processes.refuse(self.database, present, exclusion)

    def prepare_decoders(self) -> None:
        """Make the decoders of all JSON columns."""
        for table in all_tables.ALL:
            for column in table._meta.columns.values():  # noqa: SLF001
                if isinstance(column, fields.JsonColumn):
                    column.decoder()

    @reading
    def version(self) -> tuple[int, int]:
        """Return the present version (0 if there is none) and the required one."""
        return self._version(), required_version()

    @reading
    def older_networks(self, version: int) -> list[str]:
        """Return the networks that are older than a migration."""
        mark = self.database.driver.parameter
        earlier = f"SELECT 1 FROM {_VERSIONS} WHERE version = {mark} AND applied_at <= created_at"
        query = f"SELECT name FROM network WHERE NOT EXISTS ({earlier}) ORDER BY name"
        return [name for (name,) in self.database.execute(query, [version]).fetchall()]

    @reading
    def age_at(self, version: int) -> float | None:
        """Return the age of the database at a migration, in seconds; None if that is pending."""
        mark = self.database.driver.parameter
        query = f"SELECT version, applied_at FROM {_VERSIONS} WHERE version IN (1, {mark})"
        times = dict(self.database.execute(query, [version]).fetchall())
        return (times[version] - times[1]) / 1e6 if version in times else None

    @snapshot
    def is_compatible(self) -> bool:
        """Return whether the schema has all that this program needs, and nothing to exclude it."""
        if self._version() < required_version():
            return False
        names = self.database.execute(f"SELECT name FROM {_VERSIONS}").fetchall()
        return all(needs(name) <= required_version() for (name,) in names)

    @snapshot
    def own_tables(self) -> set[str]:
        """Return the existing tables that migrations created; others may have the same names."""
        return set(self._created_objects(_TABLE)) & self.database.driver.tables(
            self.database.cursor()
        )

    @snapshot
    def is_shared(self) -> bool:
        """Return whether other applications have tables beside those of flowctl."""
        own_tables = {*self.own_tables(), *sent_messages.tables(self.database), _VERSIONS}
        return not self.database.driver.tables(self.database.cursor()) <= own_tables

    @writing
    def drop(self) -> None:
        """Drop the tables and functions that flowctl created, and the login roles of accounts."""
        if not self._version():
            return
        self.database.driver.confine(self.database.cursor())
        own_tables = self.own_tables()
        if tables.table_name(tables.AccountRow) in own_tables:
            account_sql.remove(self.database)
        sent_messages.remove(self.database)
        for _, name in migrations():
            for statement in filter(_LEFTOVER.search, _statements(name, self.database.driver)):
                self.database.execute(statement)
        for function in self._created_objects(_FUNCTION):
            self.database.execute(f"DROP FUNCTION IF EXISTS {function}")
        for name in reversed(self._created_objects(_TABLE)):
            if name in own_tables:
                self.database.execute(f'DROP TABLE "{name}"')
        self.database.execute(f"DROP TABLE {_VERSIONS}")

    @reading
    def revision(self) -> int:
        """Return the revision of the desired state."""
        # Plain SQL, because every daemon reads this several times a second.
        return int(self.database.execute(_REVISION).fetchone()[0])

    @reading
    def describe(self, *, is_thorough: bool) -> str:
        """Return one line that describes this database."""
        return self.database.driver.describe(self.database.cursor(), is_thorough=is_thorough)

    @telemetry_writing
    def touch(self) -> None:
        """Write without effect: raises an error if the database is locked, read-only or full."""
        self.database.driver.check_space(self.database.cursor())
        self.database.execute("UPDATE counter SET value = value WHERE name = 'revision'")

    @snapshot
    def dump(self) -> dict[str, list[dict[str, Any]]]:
        """Return a consistent snapshot of all tables, without the content of large values."""
        chunks = value_tables.ValueChunkRow
        return {
            tables.table_name(table): [] if table is chunks else self._rows(table)
            for table in all_tables.ALL
        }

    def _rows(self, table: type[tables.Table]) -> list[dict[str, Any]]:
        cursor = self.database.execute(f'SELECT * FROM "{tables.table_name(table)}"')
        names = [column[0] for column in cursor.description]
        rows = [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]
        return [msgspec.to_builtins(row, enc_hook=bytes) for row in rows]

    @writing
    def migrate_to(self, last: int) -> list[str]:
        """Apply pending migrations up to this version and return their names.

        Raises:
            SchemaMismatch: the database is newer than this program.
        """
        self._lock()
        present = self._version()
        if not present:
            self.database.execute(
                f"CREATE TABLE {_VERSIONS}"
                " (version BIGINT PRIMARY KEY, name TEXT NOT NULL, applied_at BIGINT NOT NULL)"
            )
        if present > required_version():
            raise SchemaMismatch(present, required_version())
        if 0 < present < last:
            self.database.driver.lift_time_limits(self.database.cursor())
        applied = [
            self._apply(number, name) for number, name in migrations() if present < number <= last
        ]
        if applied and self.database.driver.has_procedures:
            postgres_commit.install(self.database)
        if 0 < present < FIRST_SCHEMA <= last:
            self._keep_in_production()
        if applied and 0 < present < upgrade_retention.FIRST_SCHEMA <= last:
            upgrade_retention.begin(self.database)
        if last == required_version():
            account_sql.refresh(self.database)
            TransactionIds(self.database).correct()
        return applied

    def _keep_in_production(self) -> None:
        """Mark the networks of a release without environments whose names look like copies.

        A file of SQL could not distinguish them from those that 0.8.0 has migrated to copies.
        """
        environments = Environments(self.database)
        for name in filter(environments.of, CopyErasure(self.database).known_networks()):
            environments.mark(name)

    def _lock(self) -> None:
        """Wait for other migrations, and limit this transaction to the tables of flowctl."""
        if lock := self.database.driver.migration_lock:
            self.database.execute(lock)
        self.database.driver.confine(self.database.cursor())

    def _version(self) -> int:
        if self.database.driver.columns(self.database.cursor(), _VERSIONS) != _VERSION_COLUMNS:
            return 0
        return self.database.execute(SCHEMA_VERSION).fetchone()[0] or 0

    def _created_objects(self, pattern: re.Pattern[str]) -> list[str]:
        """Return the tables or functions that the applied migrations have created."""
        present = self._version()
        created: list[str] = []
        for number, name in migrations():
            if number <= present:
                for statement in _statements(name, self.database.driver):
                    created += pattern.findall(statement)
        return created

    def _apply(self, number: int, name: str) -> str:
        driver = self.database.driver
        for statement in _statements(name, driver):
            self.database.cursor().execute(statement)  # without parameters, % is no placeholder
        mark = driver.parameter
        self.database.execute(
            f"INSERT INTO {_VERSIONS} (version, name, applied_at) VALUES ({mark}, {mark}, {mark})",
            (number, name, micros(self.database.clock.now())),
        )
        return name.removesuffix(".sql")


def _statements(migration: str, driver: Driver) -> list[str]:
    """Return the statements of a migration, with the driver's text for each `${name}`.

    `${fresh}` is the procedure of `postgres_commit.py`. `${input_refers}` and `${body_refers}` are
    the conditions that these columns refer to a large value.
    """
    substitutions = driver.substitutions | {"fresh": ""}
    substitutions |= {
        f"{name}_refers": value_tables.contains(driver, name) for name in ("input", "body")
    }
    if driver.has_procedures:
        substitutions["fresh"] = postgres_commit.procedure({})
    return _substituted(_FOLDER / migration, tuple(substitutions.items()))


@cache
def _substituted(migration: Path, substitutions: tuple[tuple[str, str], ...]) -> list[str]:
    lines = migration.read_text("utf-8").splitlines()
    text = "\n".join(line for line in lines if not line.startswith("--"))
    statements = (Template(part).substitute(dict(substitutions)) for part in text.split(";"))
    # A line for the other database system has become a comment, and Postgres refuses an empty
    # statement.
    return [statement for statement in statements if _COMMENT.sub("", statement).strip()]
