"""Reads the large tables of the fleet, and converts only the rows that changed since the last read.

The scheduler reads them every few seconds, and converting a row takes longer than reading it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Generic, TypeVar

from msgspec import Struct, structs

from flowctl.model.networks.flow import Processor, SocketSpec
from flowctl.state.db.database import Database
from flowctl.state.db.sql_cache import written
from flowctl.state.db.tables import ProcessorRow, SocketRow, columns

S = TypeVar("S", bound=Struct)


class KnownRows(Generic[S]):
    """The values of all rows of a table; an unchanged row gives the same object again. Thread-safe."""

    def __init__(self, struct: type[S], table: Any, *order: Any) -> None:
        self._struct, self._table, self._order = struct, table, order
        self._names = tuple(name for name in struct.__struct_fields__ if name in table._meta.fields)  # noqa: SLF001
        self._fields: Sequence[Any] = columns(table, self._names)
        self._known: dict[tuple[Any, ...], S] = {}

    def read(self, database: Database) -> list[S]:
        """Return all rows, in the present unit of work."""
        kind = ("all", self._table, *self._names)
        statement = written(database, kind, self._order, self._query)
        rows, known = database.execute(*statement).fetchall(), self._known
        values = [known.get(row) or self._convert(row) for row in rows]
        self._known = dict(zip(rows, values, strict=True))
        return values

    def _query(self) -> Any:
        return self._table.select(*self._fields).order_by(*self._order)

    def _convert(self, row: tuple[Any, ...]) -> S:
        cells = zip(self._names, self._fields, row, strict=True)
        return self._struct(**{name: field.python_value(cell) for name, field, cell in cells})


class _OwnedSocket(Struct, frozen=True):
    network: str
    processor: str
    spec: SocketSpec


class KnownProcessors:
    """All processors with their sockets, as `KnownRows`."""

    def __init__(self) -> None:
        self._bare = KnownRows(Processor, ProcessorRow, ProcessorRow.network, ProcessorRow.name)
        self._sockets = KnownRows(_OwnedSocket, SocketRow, SocketRow.name)
        self._last: tuple[list[Processor], list[_OwnedSocket], tuple[Processor, ...]] = [], [], ()

    def read(self, database: Database) -> tuple[Processor, ...]:
        """Return all processors, in the present unit of work."""
        bare, sockets, last = self._bare.read(database), self._sockets.read(database), self._last
        if (bare, sockets) == last[:2]:
            return last[2]
        specs: dict[tuple[str, str], list[SocketSpec]] = defaultdict(list)
        for socket in sockets:
            specs[socket.network, socket.processor].append(socket.spec)
        whole = tuple(
            structs.replace(
                row, spec=structs.replace(row.spec, sockets=tuple(specs[row.network, row.name]))
            )
            for row in bare
        )
        self._last = bare, sockets, whole
        return whole
