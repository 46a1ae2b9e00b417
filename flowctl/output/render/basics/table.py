"""Tables: text cells and JSON documents from one description of the fields.

A `Field` defines a column; its cell and its key in the JSON document come from the same value. Keys
are only added to documents: `VERSION` changes when a key is removed or changes its meaning.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from itertools import repeat
from operator import attrgetter
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import NOTHING, count, one_line, plain, plural
from flowctl.model.cuts import MOST_COUNTED, Bounded, Cut
from flowctl.model.synonyms import by_stored_name, current_of
lazy from flowctl.model.networks.hidden_variables import shown_variables

VERSION = 1
"""The version of the JSON documents."""

Document = dict[str, Any]
"""A JSON object."""


class Column(Struct, frozen=True):
    """A column of a table."""

    title: str
    right: bool = False
    wide: bool = False
    """Shown only on request or if there is space."""
    key: str = ""
    """The key of its values in the documents, if any."""
    width: int = 0
    """The maximum width; 0 means no limit."""
    fills: bool = False
    """Whether it ends at the edge of a terminal, if it is the last column."""


class Table(Struct, frozen=True):
    """A listing of one kind."""

    kind: str
    """The plural noun, such as `processors`."""
    columns: tuple[Column, ...]
    rows: tuple[tuple[str, ...], ...]
    items: tuple[Document, ...]
    """One document for each row."""
    names: tuple[str, ...]
    """The name of each row in commands."""
    footer: str = ""
    total: int = 0
    """The total number if the rows are one page of it."""
    cuts: tuple[Cut, ...] = ()
    """Why rows may be missing."""
    searched: int = 0
    """The number of rows that were read, if these are the matches of a search among them."""


class Sheet(Struct, frozen=True):
    """Everything about one object."""

    kind: str
    """The singular noun."""
    name: str
    properties: tuple[tuple[str, str], ...]
    document: Document
    tables: tuple[tuple[str, Table], ...] = ()
    """Tables of related objects, with titles."""
    texts: tuple[tuple[str, str], ...] = ()
    """Texts with titles: code, tracebacks, output."""
    cuts: tuple[Cut, ...] = ()
    """What the document lacks; people read that in the titles of the tables."""


_SHORT = {"concurrency": "CONC."}
"""Short titles, to fit more columns into 80 cells."""


def number(value: float | None, _now: datetime) -> str:
    """Return a count as a cell; `?` means unknown."""
    return "?" if value is None else count(value)


def short(limit: int) -> Callable[[Any, datetime], str]:
    """Return a function that shows the first line of a text, cut at `limit` characters."""
    return lambda value, _now: one_line(str(value or ""), limit) or NOTHING


class Field(Struct, frozen=True):
    """One column and one key."""

    key: str
    read: Callable[[Any], object] | None = None
    """Returns the value of an object; by default the attribute with the name of the key."""
    show: Callable[[Any, datetime], str] = lambda value, _now: plain(value)
    right: bool = False
    wide: bool = False
    title: str = ""
    text: Callable[[Any], str] | None = None
    """Returns the cell of an object instead of `show`, if people need more than the value."""
    fills: bool = False

    def value(self, thing: Any) -> object:
        """Return the value of an object."""
        return self.read(thing) if self.read else getattr(thing, self.key)

    @property
    def column(self) -> Column:
        """The column of this field."""
        title = self.title or _SHORT.get(self.key) or self.key.replace("_", " ").upper()
        return Column(title, right=self.right, wide=self.wide, key=self.key, fills=self.fills)


def attributes(keys: str, *, right: bool = False, wide: bool = False) -> tuple[Field, ...]:
    """Return a field for each of these attributes."""
    return tuple(Field(key, right=right, wide=wide) for key in keys.split())


def build(
    kind: str,
    fields: Sequence[Field],
    objects: Iterable[object],
    now: datetime,
    *,
    name: Callable[[Any], str] = lambda thing: str(thing.name),
    footer: str = "",
    total: int = 0,
    with_cells: bool = True,
) -> Table:
    """Return the table of some objects; without cells, its rows are empty."""
    objects = list(objects)
    # Column by column, because each is one call of `map`: listings have thousands of rows.
    values = [list(map(field.read or attrgetter(field.key), objects)) for field in fields]
    cells = [
        map(field.text, objects) if field.text else map(field.show, column, repeat(now))
        for field, column in zip(fields, values, strict=True)
    ]
    keys = [field.key for field in fields]

    return Table(
        kind=kind,
        columns=tuple(field.column for field in fields),
        rows=tuple(zip(*cells, strict=True)) if with_cells else ((),) * len(objects),
        items=tuple(
            dict(zip(keys, row, strict=True)) for row in zip(*builtin(values), strict=True)
        ),
        names=tuple(name(thing) for thing in objects),
        footer=footer,
        total=total,
    )


def tables[T](
    pages: Iterable[Sequence[T]], view: Callable[[Sequence[T]], Table]
) -> Iterator[Table]:
    """Yield the table of each page with rows; one empty table if there are none."""
    is_empty = True
    for page in pages:
        if page:
            is_empty = False
            yield view(page)
    if is_empty:
        yield view([])


def bounded_table[T](read: Bounded[T], view: Callable[[Sequence[T]], Table]) -> Table:
    """Return the table of a bounded read, with its cuts."""
    return replace(view(read.rows), cuts=read.cuts)


def joined(pages: Iterable[Table]) -> Table:
    """Return the pages of a listing as one table."""
    first, *rest = pages
    return replace(
        first,
        rows=(*first.rows, *(row for page in rest for row in page.rows)),
        items=(*first.items, *(item for page in rest for item in page.items)),
        names=(*first.names, *(name for page in rest for name in page.names)),
    )


def rows_at(table: Table, indexes: Sequence[int]) -> Table:
    """Return a table with only these rows, in this order."""
    return replace(
        table,
        rows=tuple(table.rows[index] for index in indexes),
        items=tuple(table.items[index] for index in indexes),
        names=tuple(table.names[index] for index in indexes),
    )


def values_table(kind: str, keys: str, rows: Iterable[Sequence[object]]) -> Table:
    """Return a table of plain values; the first value of each row is its name."""
    rows = list(rows)
    names = keys.split()
    return Table(
        kind=kind,
        columns=tuple(
            Column(name.upper(), right=isinstance(value, int), key=name)
            for name, value in zip(names, rows[0], strict=True)
        ),
        rows=tuple(tuple(map(plain, row)) for row in rows),
        items=tuple(dict(zip(names, row, strict=True)) for row in rows),
        names=tuple(plain(row[0]) for row in rows),
    )


def builtin(value: object) -> Any:
    """Return a value as a JSON value."""
    return msgspec.to_builtins(value, enc_hook=str)


def to_document(value: object) -> Any:
    """Return model objects as JSON, with the keys of listings where stored data has others."""
    return _with_current_keys(value, builtin(value))


_KINDS = {"Processor": "processor", "Deployment": "deployment", "Agent": "agent"}
"""The classes, also with the suffix `Spec`, that have renamed keys, with their kinds."""


def _with_current_keys(value: object, converted: Any) -> Any:
    if isinstance(value, list | tuple):
        return [_with_current_keys(*pair) for pair in zip(value, converted, strict=True)]
    if not isinstance(value, msgspec.Struct):
        return converted
    fields = by_stored_name(value)
    if converted.get("env"):
        converted["env"] = shown_variables(converted["env"])
    kind = _KINDS.get(type(value).__name__.removesuffix("Spec"))
    return {
        current_of(kind, key) if kind else key: _with_current_keys(fields[key], item)
        for key, item in converted.items()
    }


def listing(table: Table) -> Document:
    """Return the JSON document of a listing."""
    return {"version": VERSION, "kind": table.kind, "items": list(table.items)}


def single(sheet: Sheet) -> Document:
    """Return the JSON document of one object."""
    return {"version": VERSION, "kind": sheet.kind, **sheet.document}


def page_footer(page: int, size_of_page: int, total: int) -> str:
    """Return the line below a page of a longer listing.

    >>> page_footer(1, 10, 11)
    'Page 1 of 2 of 11 total records'
    >>> page_footer(3, 10, MOST_COUNTED + 1)
    'Page 3 of more than 100,000 total records'
    """
    if total > MOST_COUNTED:
        return f"Page {page} of more than {MOST_COUNTED:,} total records"
    pages = max(1, -(-total // size_of_page))
    if page > pages:
        return f"Only {plural(pages, 'page')} exist{'s' if pages == 1 else ''}."
    return f"Page {page} of {pages} of {total:,} total records"
