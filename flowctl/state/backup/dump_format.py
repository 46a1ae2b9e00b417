"""The format of dumps and backups: lines of JSON.

The first line describes the dump. Each table follows as a line with its columns and one array per
row. The last line holds the number of rows, so that a truncated dump is noticed.

In a backup, the table `outbox` also contains the messages that were in queues. So their restoration
needs no broker: the scheduler sends them, as it does after a crash.
"""

from collections.abc import Iterator
from datetime import datetime

import msgspec

from flowctl.base import decoding
from flowctl.errors import InvalidInput, SchemaMismatch
from flowctl.state.schema import required_version

FORMAT = 1


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first line of a dump."""

    dump: int
    """The version of this format."""
    schema: int
    flowctl: str = ""
    """The version of flowctl; only in backups, as the next two."""
    at: datetime | None = None
    messages: bool = False
    """Whether the outbox contains the messages of all queues."""
    began_at: datetime | None = None
    """When the queues were first read; messages that were sent later may be missing."""
    credentials: str = ""
    """Passwords and keys, encrypted with the recovery key; only in automatic backups."""


class TableHeader(msgspec.Struct, frozen=True, kw_only=True):
    """The line before the rows of a table."""

    table: str
    columns: tuple[str, ...]
    binary: tuple[str, ...] = ()
    """Columns in base64."""
    last: int = 0
    """The last number given to a row; later rows get higher ones."""


class End(msgspec.Struct, frozen=True):
    """The last line of a dump."""

    rows: int


class DumpReader:
    """Reads the lines of a dump; `name` is that of the dump in error messages."""

    def __init__(self, lines: Iterator[str], name: str) -> None:
        self._lines = lines
        self._name = name
        self._number = 0

    def header(self) -> Header:
        """Return the first line.

        Raises:
            InvalidInput: this is no dump, or its format is newer.
            SchemaMismatch: the dumped database was newer.
        """
        header = self.read(self.next(), Header)
        if header.dump > FORMAT:
            raise InvalidInput(
                f"{self._name} was written by a newer version of flowctl",
                remedy="upgrade flowctl on this host",
            )
        if header.schema > required_version():
            raise SchemaMismatch(header.schema, required_version())
        return header

    def next(self) -> str:
        """Return the next line.

        Raises:
            InvalidInput: there is none.
        """
        self._number += 1
        line = next(self._lines, None)
        if line is None:
            raise self.damage_error(
                "the dump ends too early" if self._number > 1 else "it is empty"
            )
        return line

    def read[T](self, line: str, kind: type[T]) -> T:
        """Decode a line.

        Raises:
            InvalidInput: it is no such line.
        """
        try:
            return decoding.decode(line.encode(), kind)
        except msgspec.MsgspecError as error:
            raise self.damage_error(f"not a line of `flowctl db dump`: {error}") from error

    def end(self, line: str, rows_read: int) -> None:
        """Check the last line, and that no other line follows.

        Raises:
            InvalidInput: another number of rows was written.
        """
        written = self.read(line, End).rows
        if written != rows_read:
            raise self.damage_error(f"it has {rows_read:,} rows, {written:,} were written")
        # Also reads the checksum at the end of a compressed file.
        if next(self._lines, None) is not None:
            raise self.damage_error("the dump continues after its last line")

    def damage_error(self, why: str) -> InvalidInput:
        """Return the error for the present line."""
        return InvalidInput(f"{self._name}:{self._number}: {why}; nothing was loaded")
