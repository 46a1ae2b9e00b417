"""The newest rows of some tables, in the format of dumps, for incident reports."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from flowctl.state.accounts.account_rules import RULES
from flowctl.state.backup.dump_format import FORMAT, End, Header, TableHeader
from flowctl.state.db.account_payloads import PARTLY_VISIBLE
from flowctl.state.db.all_tables import ALL
from flowctl.state.db.database import Repository, snapshot
from flowctl.state.db.fields import JsonColumn, TextColumn
from flowctl.state.db.tables import Table, table_name
from flowctl.state.schema import required_version

MOST = 20_000
"""Rows of tables that describe the present state."""
_NEWEST = {"call": "at", "event": "id", "sample": "at", "journal": "id"}
"""Tables that grow with time, with the column by which their newest rows are found."""
_LIMITS = {"call": 2_000, "event": 5_000, "sample": 20_000, "journal": 500}
_FAILED = 500
_INCLUDED = frozenset(
    {
        "counter", "network", "agent_spec", "object_lock", "processor", "task", "socket", "plug",
        "node", "agent", "deployment", "worker", "worker_report", "lease", "alert", "rulebook",
        "retention", "rollout", "scheduler", *_LIMITS,
    }
)  # fmt: skip
"""All others contain accounts, secrets, payloads, or messages between programs."""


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
    encode, count = msgspec.json.encode, 0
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
        return [
            self._excerpt(table, () if payloads else RULES[table_name(table)].payloads)
            for table in ALL
            if table_name(table) in _INCLUDED
        ]

    def _excerpt(self, table: type[Table], hidden: Sequence[str]) -> TableExcerpt:
        name, fields = table_name(table), table._meta.columns  # noqa: SLF001
        part = PARTLY_VISIBLE.get(name)
        empty = set(hidden) - {part and part.column}
        columns = ", ".join("''" if column in empty else f'"t"."{column}"' for column in fields)
        select = f'SELECT {columns} FROM "{name}" AS "t"'
        newest = f'ORDER BY "{_NEWEST[name]}" DESC' if name in _NEWEST else ""
        # Events of kind `batch` describe many calls, with their data.
        listed = "WHERE kind <> 'batch'" if name == "event" else ""
        rows = self._rows(f"{select} {listed} {newest} LIMIT {_LIMITS.get(name, MOST)}")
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
