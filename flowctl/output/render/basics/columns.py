"""Selection and order of the columns of a table, by key or by a path into its documents. Pure.

A path such as `labels.zone` or `resources.load` selects a nested value, so every value of `-o json`
can be a column.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import plain
from flowctl.errors import InvalidInput
from flowctl.model.networks.naming import nearest
from flowctl.model.synonyms import current, spellings
from flowctl.output.render.basics.table import Column, Table


class Pick(Struct, frozen=True):
    """A selected column."""

    key: str
    title: str = ""
    width: int = 0
    """The maximum width; 0 means automatic."""


class Look(Struct, frozen=True):
    """The selected columns and the order of a table."""

    columns: tuple[Pick, ...] = ()
    """In this order; empty selects the default columns."""
    sort: str = ""
    """The key to sort by; a leading `-` sorts in descending order."""


DEFAULT_LOOK = Look()


def value_at(document: Mapping[str, Any], key: str) -> Any:
    """Return what a document has under a key or a path; None where there is nothing.

    >>> value_at({"labels": {"zone": "a"}}, "labels.zone"), value_at({"slots": 2}, "cpus")
    ('a', 2)
    """
    if key in document:
        return document[key]
    if "." not in key:
        return document.get(current(key, document))

    value: Any = document
    for part in key.split("."):
        value = value.get(part) if isinstance(value, Mapping) else None
    return value


class Listed(Protocol):
    """A table or board with columns."""

    @property
    def kind(self) -> str:
        """The plural noun."""

    @property
    def columns(self) -> tuple[Column, ...]:
        """The columns."""


def complaint(table: Listed, key: str) -> str:
    """Return an error if a table has no column with this key, else an empty text."""
    keys = column_keys(table)
    key = current(key, keys)
    if key in keys or ("." in key and key.partition(".")[0] in keys):
        return ""
    near = current(nearest(key, spellings(keys)), keys)
    return f'{table.kind} have no column "{key}"' + (f' (did you mean "{near}"?)' if near else "")


def column_keys(table: Listed) -> list[str]:
    """Return the keys of a listing."""
    return [column.key for column in table.columns if column.key]


def pick_columns(table: Table, picks: Sequence[Pick]) -> Table:
    """Return a listing with these columns only; documents stay whole.

    Raises:
        InvalidInput: it has no such column.
    """
    for pick in picks:
        if wrong := complaint(table, pick.key):
            raise InvalidInput(wrong, remedy="one of " + ", ".join(column_keys(table)))
    rows = zip(table.rows, table.items, strict=True)
    return replace(
        table,
        columns=columns_of(table, picks, table.items),
        rows=tuple(cells_of(table, picks, row, item) for row, item in rows),
    )


def columns_of(
    table: Listed, picks: Sequence[Pick], items: Sequence[Mapping[str, Any]]
) -> tuple[Column, ...]:
    """Return the selected columns; paths to numbers are right-aligned."""
    by_key = {column.key: column for column in table.columns}
    picks = [replace(pick, key=current(pick.key, by_key)) for pick in picks]
    return tuple(
        replace(
            by_key[pick.key],
            title=pick.title or by_key[pick.key].title,
            wide=False,
            width=pick.width,
        )
        if pick.key in by_key
        else _path_column(pick, items)
        for pick in picks
    )


def _path_column(pick: Pick, items: Sequence[Mapping[str, Any]]) -> Column:
    title = pick.title or pick.key.rpartition(".")[2].replace("_", " ").upper()
    numbers = any(isinstance(value_at(item, pick.key), int | float) for item in items)
    return Column(title, right=numbers, key=pick.key, width=pick.width)


def cells_of(
    table: Listed, picks: Sequence[Pick], cells: Sequence[str], item: Mapping[str, Any]
) -> tuple[str, ...]:
    """Return the cells of a row under the columns that were picked."""
    positions = {column.key: place for place, column in enumerate(table.columns)}
    keys = [current(pick.key, positions) for pick in picks]
    return tuple(
        cells[positions[key]] if key in positions else plain(value_at(item, key)) for key in keys
    )


def only(table: Table, picks: Iterable[Pick]) -> Table:
    """Return a table whose documents contain only the selected keys."""
    keys = [pick.key for pick in picks]
    return replace(
        table, items=tuple({key: value_at(item, key) for key in keys} for item in table.items)
    )


def sort_table(table: Table, sort: str) -> Table:
    """Return a listing sorted by a key, `-key` in descending order; rows without a value come last.

    Raises:
        InvalidInput: it has no such column.
    """
    key = sort.removeprefix("-")
    if wrong := complaint(table, key):
        raise InvalidInput(wrong, remedy="one of " + ", ".join(column_keys(table)))
    places = by_value([value_at(item, key) for item in table.items], reverse=sort[:1] == "-")
    return replace(
        table,
        rows=tuple(table.rows[place] for place in places),
        items=tuple(table.items[place] for place in places),
        names=tuple(table.names[place] for place in places),
    )


def by_value(values: Sequence[Any], *, reverse: bool = False) -> list[int]:
    """Return the places of values in their order; equal ones stay as they are, None comes last.

    >>> by_value([3, None, 1]), by_value(["b", "A"]), by_value([1, None, 2], reverse=True)
    ([2, 0, 1], [1, 0], [2, 0, 1])
    """
    present = [place for place, value in enumerate(values) if value is not None]
    present.sort(key=lambda place: _rank(values[place]), reverse=reverse)
    return [*present, *(place for place, value in enumerate(values) if value is None)]


def _rank(value: object) -> tuple[int, float, str]:
    if isinstance(value, bool | int | float):
        return 0, float(value), ""
    return 1, 0.0, str(value).lower()
