"""The newest rows of some tables, in the format of dumps, for incident reports."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from flowctl.state.backup.dump_format import FORMAT, End, Header, TableHeader
from flowctl.state.db.account_payloads import PARTLY_VISIBLE
from flowctl.state.db.all_tables import ALL
from flowctl.state.db.catalogue import TABLES
from flowctl.state.db.database import Repository, snapshot
from flowctl.state.db.fields import JsonColumn, TextColumn
from flowctl.state.db.table_life import Declaration, Excerpt
from flowctl.state.db.tables import table_name
from flowctl.state.schema import required_version

_FAILED = 500


class TableExcerpt(NamedTuple):
    """Rows of a table."""

    table: str
    columns: tuple[str, ...]
    documents: frozenset[str]
    """Columns that contain JSON."""
    texts: frozenset[str]
    """Columns that contain free text."""
    rows: Sequence[Sequence[Any]]


def lines(tables: Iterable[TableExcerpt]) -> Iterator[bytes]:
    """Yield tables as lines of a dump, which `flowctl db load` reads."""
    encode = msgspec.json.encode
    count = 0
    yield encode(Header(dump=FORMAT, schema=required_version())) + b"\n"
    for table in tables:
        yield encode(TableHeader(table=table.table, columns=table.columns)) + b"\n"
        for row in table.rows:
            yield encode(row) + b"\n"
        count += len(table.rows)
    yield encode(End(count)) + b"\n"


class Excerpts(Repository):
    """Reads excerpts of the database."""

    @snapshot
    def newest(self, *, payloads: bool = True) -> list[TableExcerpt]:
        """Return the present state, and the newest records of what happened.

        Without `payloads`, columns that some accounts may not read are empty.
        """
        excerpts = []
        for table in ALL:  # parents first, so that the excerpts can be loaded
            declared = TABLES[table_name(table)]
            if declared.excerpt:
                hidden = () if payloads else declared.payloads.columns
                excerpts.append(self._excerpt(declared, declared.excerpt, hidden))
        return excerpts

    def _excerpt(
        self, declared: Declaration, excerpt: Excerpt, hidden: Sequence[str]
    ) -> TableExcerpt:
        name = declared.name
        fields = declared.table._meta.columns  # noqa: SLF001
        # An account that may not read payloads sees a part of this column, so it is not left empty.
        part = PARTLY_VISIBLE.get(name)
        empty = set(hidden) - {part and part.column}
        columns = ", ".join("''" if column in empty else f'"t"."{column}"' for column in fields)

        select = f'SELECT {columns} FROM "{name}" AS "t"'
        newest = f'ORDER BY "{excerpt.newest_by}" DESC' if excerpt.newest_by else ""
        # Events of kind `batch` describe many calls, with their data.
        listed = "WHERE kind <> 'batch'" if name == "event" else ""

        rows = self._rows(f"{select} {listed} {newest} LIMIT {excerpt.most}")
        if name == "call":  # failures may be older than the newest calls
            failed = f"{select} WHERE status = 'failed' {newest} LIMIT {_FAILED}"
            rows = sorted({*rows, *self._rows(failed)})

        return TableExcerpt(
            name,
            tuple(fields),
            documents=frozenset(
                key for key, field in fields.items() if isinstance(field, JsonColumn)
            ),
            texts=frozenset(key for key, field in fields.items() if isinstance(field, TextColumn)),
            rows=rows,
        )

    def _rows(self, sql: str) -> list[tuple[Any, ...]]:
        return [tuple(row) for row in self.database.execute(sql).fetchall()]
