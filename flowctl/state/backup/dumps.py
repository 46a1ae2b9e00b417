"""Dump all tables as lines of JSON, and load them into an empty database of any system.

A dump of an older schema is loaded into tables of that schema, which are then migrated.

A backup is a dump with the messages of all queues, as rows of the outbox (`dump_format.py`).
`requests/sent_messages.py` keeps those that are sent while it is made, in the table `SENT`.
"""

from base64 import b64decode
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

import msgspec

from flowctl.errors import Refused
from flowctl.model.addresses import QueueName, is_dead, is_trash
from flowctl.model.calls.messages import REMOVED
from flowctl.model.cluster.stored_values import DATABASE, StoredValue
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.backup import restored_roles, restoring
from flowctl.state.backup.dump_format import FORMAT, DumpReader, End, Header, TableHeader
from flowctl.state.db.all_tables import ALL
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.drivers import Mode
from flowctl.state.db.fields import BytesColumn
from flowctl.state.db.rows import load
from flowctl.state.db.tables import Table, table_name
from flowctl.state.db.traffic_tables import OutboxRow
from flowctl.state.db.value_tables import StoredValueRow, ValueChunkRow
from flowctl.state.requests.message_spool import COLUMNS, MessageSpool
from flowctl.state.requests.sent_messages import TABLE as SENT
from flowctl.state.schema import Schema, required_version
lazy from flowctl.state.db import catalogue

_PAGE = 1000
"""Rows that are written together."""
_MOST_WRITTEN = 16 * 1024 * 1024
"""Approximate bytes that are written together."""

ReadValue = Callable[[StoredValue], Iterator[bytes]]
"""Yields the chunks of a value whose store is not the database."""


class Loaded(msgspec.Struct, frozen=True, kw_only=True):
    """What was loaded."""

    header: Header
    rows: dict[str, int]
    """The number of rows by table."""
    incomplete: int = 0
    """Calls that began while the backup was made, and are not in it."""


class Dumps(Repository):
    """Dumps of the database, alone or in a backup."""

    def dump(self, write: Callable[[bytes], object], read_value: ReadValue | None = None) -> int:
        """Write a consistent dump, and return the number of its rows."""
        header = Header(dump=FORMAT, schema=required_version())
        rows = self.database.run(
            partial(self._dump, write, header, None, read_value), Mode.SNAPSHOT
        )
        return sum(rows.values())

    def back_up(
        self,
        write: Callable[[bytes], object],
        messages: MessageSpool,
        flowctl: str,
        read_value: ReadValue | None = None,
        credentials: str = "",
    ) -> dict[str, int]:
        """Write a dump with the messages of all queues, and return the number of rows by table.

        The messages were read before, while `keep_sent` was in effect. `flowctl` is the present
        version.
        """
        header = Header(
            dump=FORMAT,
            schema=required_version(),
            flowctl=flowctl,
            at=self.database.clock.now(),
            messages=True,
            began_at=messages.began_at,
            credentials=credentials,
        )
        return self.database.run(
            partial(self._dump, write, header, messages, read_value), Mode.SNAPSHOT
        )

    def load(self, lines: Iterator[str], name: str) -> dict[str, int]:
        """Load a dump into a database without content; return the number of rows by table.

        The errors are those of `restore`.
        """
        return self.restore(lines, name).rows

    def restore(
        self,
        lines: Iterator[str],
        name: str,
        *,
        replace: bool = False,
        check: Callable[[], object] = bool,
    ) -> Loaded:
        """Load a dump or backup into an empty database, or with `replace` over its content.

        Either everything is loaded or nothing; `name` is that of the dump in error messages.
        `check` is called at the end, when the new content can be read, and may still raise an
        error.

        Raises:
            InvalidInput: a line is damaged, or the dump ends too early.
            Refused: the database has content.
            SchemaMismatch: the dump was written by a newer version of flowctl.
        """
        self.database.driver.create()
        loading = _Loading(self, DumpReader(lines, name), replace=replace, check=check)
        return self.database.run(loading.load, Mode.WRITE)

    @reading
    def accounts_without_password(self) -> set[str]:
        """Return the names of restored accounts whose password was not set since."""
        return restored_roles.without_password(self.database)

    @reading
    def verifiers(self) -> dict[str, str]:
        """Return the SCRAM verifier of each account that has a password.

        Raises:
            StateDenied: no superuser has let this role read them.
        """
        query = (
            "SELECT name, rolpassword FROM account JOIN pg_authid ON rolname = name"
            " WHERE rolpassword IS NOT NULL"
        )
        return dict(self.database.execute(query).fetchall())

    @writing
    def set_verifier(self, name: str, verifier: str) -> None:
        """Give an account the password that a result of `verifiers` stands for."""
        self.database.execute("SELECT flowctl_set_password(%s, %s)", (name, verifier))

    def _dump(
        self,
        write: Callable[[bytes], object],
        header: Header,
        messages: MessageSpool | None,
        read_value: ReadValue | None,
    ) -> dict[str, int]:
        def put(line: object) -> None:
            write(msgspec.json.encode(line) + b"\n")

        rows: dict[str, int] = {}
        encoder = msgspec.json.Encoder()
        with self.once():
            self.database.driver.lift_idle_limit(self.database.cursor())
            put(header)
            for table in ALL:
                table_header = self._table_header(table)
                put(table_header)
                rows[table_header.table] = 0
                for page in self._content(table, messages, read_value):
                    write(encoder.encode_lines(page))
                    rows[table_header.table] += len(page)
            put(End(sum(rows.values())))
        return rows

    def _content(
        self, table: type[Table], messages: MessageSpool | None, read_value: ReadValue | None
    ) -> Iterator[Sequence[Any]]:
        """Yield the rows of a table.

        Values of other stores become values of the database, so that a dump is complete.
        """
        if messages and table is OutboxRow:
            yield from self._messages(messages)
        elif read_value and table is StoredValueRow:
            for page in self._pages(table):
                yield [(value_id, DATABASE, *rest) for value_id, _, *rest in page]
        else:
            yield from self._pages(table)
        if read_value and table is ValueChunkRow:
            where = StoredValueRow.store != DATABASE, StoredValueRow.is_complete
            order = [StoredValueRow.id]
            for value in load(self.database, StoredValue, StoredValueRow, *where, order=order):
                yield from ([(value.id, *chunk)] for chunk in enumerate(read_value(value)))

    def _table_header(self, table: type[Table]) -> TableHeader:
        name = table_name(table)
        fields = table._meta.columns  # noqa: SLF001
        return TableHeader(
            table=name,
            columns=tuple(fields),
            binary=tuple(name for name, field in fields.items() if isinstance(field, BytesColumn)),
            last=self.database.driver.last_number(self.database.cursor(), name),
        )

    def _pages(self, table: type[Table], name: str = "") -> Iterator[Sequence[Any]]:
        driver = self.database.driver
        source = name or table_name(table)
        names = ", ".join(f'"{column}"' for column in table._meta.columns)  # noqa: SLF001
        size = catalogue.TABLES[table_name(table)].page
        pages = driver.pages(self.database.cursor(), f'SELECT {names} FROM "{source}"', size)
        while True:
            with driver.at_work():  # the time limit applies to a page, not to the dump
                page = next(pages, None)
            if not page:
                return
            yield page

    def _messages(self, messages: MessageSpool) -> Iterator[Sequence[Any]]:
        """Yield the messages of queues, of the outbox, and those sent from it meanwhile.

        Messages that were processed since they were read are omitted.
        """
        assert tuple(OutboxRow._meta.columns) == COLUMNS  # noqa: SLF001 - rows of both are mixed
        for name in (table_name(OutboxRow), SENT):
            for page in self._pages(OutboxRow, name):
                messages.add(page)
        # In a row of `COLUMNS`, 0 is the ID of the message and of its call, and 3 is its queue.
        # A call whose task was removed has ended, but runs if its message is moved.
        status_query = (
            f"SELECT id, status FROM call WHERE id = {{0}} AND SUBSTR(error, 1, 8) <> '{REMOVED}:'"
        )
        for page in messages.pages():
            statuses: dict[str, str] = dict(
                look_up(self.database, status_query, [(row[0],) for row in page])
            )
            if pending := [row for row in page if not _is_over(row[3], statuses.get(row[0]))]:
                yield pending

    @contextmanager
    def once(self) -> Iterator[None]:
        """Translate errors of the driver: unlike other units of work, a stream is not repeated."""
        try:
            yield
        except self.database.driver.errors as error:
            raise self.database.driver.understand(error).error from error


def _is_over(queue: QueueName, status: str | None) -> bool:
    """Return whether a message is obsolete, as its call has this status."""
    if status is None or is_trash(queue):
        return False
    if is_dead(queue):
        return status == CallStatus.FINISHED  # it was retried meanwhile
    return CallStatus(status) in TERMINAL


class _Loading:
    """Loads one dump."""

    def __init__(
        self, dumps: Dumps, reader: DumpReader, *, replace: bool, check: Callable[[], object]
    ) -> None:
        self._dumps = dumps
        self._database = dumps.database
        self._schema = Schema(dumps.database)
        self._reader = reader
        self._replace = replace
        self._check_content = check
        self._rows: dict[str, int] = {}

    def load(self) -> Loaded:
        """Load it, and return what was loaded."""
        with self._dumps.once():
            self._database.driver.lift_idle_limit(self._database.cursor())
            header = self._reader.header()

            former = None
            if not self._replace:
                self._refuse_content()
            elif self._schema.own_tables():
                self._schema.refuse_old_processes()
                former = restoring.last_numbers(self._database)

            roles = restored_roles.existing_roles(self._database)
            self._schema.drop()
            self._schema.migrate_to(header.schema)
            self._load_tables()
            self._schema.migrate_to(required_version())

            restoring.continue_readers(self._database)
            incomplete = 0
            if header.messages and header.at:
                incomplete = restoring.release(self._database, header.at)
            if former:
                restoring.continue_after(self._database, former)
            restored_roles.record_new(self._database, roles)

            self._check_content()
        return Loaded(header=header, rows=self._rows, incomplete=incomplete)

    def _refuse_content(self) -> None:
        driver = self._database.driver
        present = self._schema.own_tables()
        for table in map(table_name, ALL):
            if table not in present or catalogue.TABLES[table].is_seeded:
                continue
            if self._database.execute(f'SELECT 1 FROM "{table}" LIMIT 1').fetchone():
                raise Refused(
                    f"{driver.location} is not empty: its table {table} has rows",
                    remedy="use a new database, or replace this one: "
                    "flowctl recover FILE --replace",
                )

    def _load_tables(self) -> None:
        driver = self._database.driver
        line = self._reader.next()
        while not line.startswith('{"rows"'):
            table_header = self._reader.read(line, TableHeader)
            self._check(table_header)
            self._database.execute(f'DELETE FROM "{table_header.table}"')  # rows of the migrations
            binary_indexes = [table_header.columns.index(column) for column in table_header.binary]
            line = self._load_rows(table_header, binary_indexes)
            driver.continue_after(self._database.cursor(), table_header.table, table_header.last)
        self._reader.end(line, sum(self._rows.values()))

    def _load_rows(self, part: TableHeader, binary_indexes: Sequence[int]) -> str:
        """Load the rows of a table, and return the line after them."""
        rows: list[tuple[Any, ...]] = []
        self._rows[part.table] = size = 0
        while (line := self._reader.next()).startswith("["):
            rows.append(self._row(line, part, binary_indexes))
            size += len(line)
            if len(rows) == _PAGE or size > _MOST_WRITTEN:
                self._insert(part, rows)
                size = 0
        self._insert(part, rows)
        return line

    def _row(self, line: str, part: TableHeader, binary_indexes: Sequence[int]) -> tuple[Any, ...]:
        row = self._reader.read(line, list[Any])
        if len(row) != len(part.columns):
            raise self._reader.damage_error(f"{len(row)} values for {len(part.columns)} columns")
        for index in binary_indexes:
            row[index] = None if row[index] is None else b64decode(row[index])
        return tuple(row)

    def _insert(self, part: TableHeader, rows: list[tuple[Any, ...]]) -> None:
        if rows:
            with self._database.driver.at_work():
                self._database.driver.insert(
                    self._database.cursor(), part.table, part.columns, rows, ""
                )
            self._rows[part.table] += len(rows)
            rows.clear()

    def _check(self, part: TableHeader) -> None:
        """Refuse names that the database does not have: they become part of statements."""
        if part.table not in self._schema.own_tables():
            raise self._reader.damage_error(f'there is no table "{part.table}"')
        cursor = self._database.execute(f'SELECT * FROM "{part.table}" LIMIT 0')
        if unknown := set(part.columns) - {column[0] for column in cursor.description}:
            raise self._reader.damage_error(f'table {part.table} has no column "{min(unknown)}"')
