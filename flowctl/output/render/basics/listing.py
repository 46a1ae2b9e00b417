"""The rows of a table in the cockpit: identity, order, filter and column layout.

Pure functions of tables; the widgets only paint the result.

A `Board` is a `Table` whose rows have an identity and tones, so that the cursor can follow an
object when the listing changes. If the screen is narrow, `fit` first cuts long columns, and then
omits some: uninformative ones first, and those in `_FIRST` last.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from msgspec import structs

from flowctl.base.text.formatting import NOTHING, printable
from flowctl.model.addresses import address_of, queue_prefix
from flowctl.model.cuts import Cut
from flowctl.output.render.basics.columns import (
    Pick,
    by_value,
    cells_of,
    column_keys,
    columns_of,
    value_at,
)
from flowctl.output.render.basics.filters import EVERYTHING, Filter, parse
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.table import Column, Document, Table
from flowctl.output.render.basics.text_width import begin, end, pad, size
from flowctl.output.render.basics.tones import Tone, is_fault, tone_in

GAP = 2
"""Cells between two columns."""
LEAST = 6
"""The minimum width of a column that may be cut."""
_SAMPLE = 500
"""The number of rows that are read to decide whether a column is empty."""
_LONG = 23
"""Columns wider than this are cut before any column is omitted."""


@dataclass(frozen=True)
class Row:
    """One object of a listing."""

    key: str
    """Its identity: `network/name`, or the name if it has no network."""
    name: str
    network: str
    cells: tuple[str, ...]
    tones: tuple[Tone, ...]
    document: Document
    text: str = ""
    """The text that filters search: the main columns, one cell per line, so that `^` and `$` match
    the edges of a cell."""

    @cached_property
    def is_fault(self) -> bool:
        """Whether it has a problem."""
        return any(is_fault(key, value) for key, value in self.document.items())


@dataclass(frozen=True)
class Board:
    """A listing of one kind."""

    kind: str
    """The plural."""
    columns: tuple[Column, ...] = ()
    rows: tuple[Row, ...] = ()
    footer: str = ""
    cuts: tuple[Cut, ...] = ()
    searched: int = 0
    """Both as in `Table`."""
    total: int = 0


def board(table: Table) -> Board:
    """Return a table as rows with identity; control characters in recorded texts are replaced."""
    keys = [column.key for column in table.columns]
    narrow = [index for index, column in enumerate(table.columns) if not column.wide]

    occurrences: dict[str, int] = {}
    rows = []
    for name, cells, document in zip(table.names, table.rows, table.items, strict=True):
        network = str(document.get("network") or "")
        key = (
            address_of(network, name)
            if network and not name.startswith(queue_prefix(network))
            else name
        )
        occurrences[key] = occurrences.get(key, 0) + 1
        key = key if occurrences[key] == 1 else f"{key}#{occurrences[key]}"

        shown = tuple(cell if cell.isprintable() else printable(cell) for cell in cells)
        tones = tuple(tone_in(column_key, document) for column_key in keys)
        text = "\n".join(shown[index] for index in narrow)
        rows.append(Row(key, name, network, shown, tones, document, text))

    return Board(
        table.kind,
        table.columns,
        tuple(rows),
        table.footer,
        table.cuts,
        table.searched,
        table.total,
    )


def in_order(table: Table, keys: Sequence[str]) -> Table:
    """Return a table with these columns first, in this order.

    The first columns stay visible on narrow screens.
    """
    column_keys = [column.key for column in table.columns]
    first = [column_keys.index(key) for key in keys if key in column_keys]
    column_indexes = [*first, *(n for n in range(len(column_keys)) if n not in first)]
    return structs.replace(
        table,
        columns=tuple(table.columns[n] for n in column_indexes),
        rows=tuple(tuple(row[n] for n in column_indexes) for row in table.rows),
    )


def rows_to_read(
    depths: Sequence[int], now: int, seen: int, shown: int, *, is_filtered: bool
) -> int:
    """Return how many rows to read: one of `depths`, which ascend; `now` is the present choice.

    They become more when the end is visible, and fewer again when the cursor is back at the
    beginning. `seen` of the `shown` rows are above the lower edge; `is_filtered` is whether a
    filter is active.

    >>> [rows_to_read((300, 1000), 300, seen, 300, is_filtered=False) for seen in (40, 300)]
    [300, 1000]
    >>> rows_to_read((300, 1000), 1000, 40, 1000, is_filtered=False)
    300
    """
    if seen >= shown:
        return next((depth for depth in depths if depth > now), now)
    return depths[0] if not is_filtered and seen <= depths[0] // 2 else now


def select_columns(whole: Board, picks: Sequence[Pick]) -> Board:
    """Return a listing with the selected columns, all of which must exist."""
    if not picks:
        return whole
    tones = [pick.key for pick in picks]
    rows = []
    for row in whole.rows:
        cells = tuple(map(printable, cells_of(whole, picks, row.cells, row.document)))
        shown = tuple(tone_in(key, row.document) for key in tones)
        rows.append(replace(row, cells=cells, tones=shown, text="\n".join(cells)))
    columns = columns_of(whole, picks, [row.document for row in whole.rows])
    return replace(whole, columns=columns, rows=tuple(rows))


@dataclass(frozen=True)
class SortOrder:
    """The sort order; an empty column keeps the original order."""

    column: str = ""
    reverse: bool = False


def next_order(columns: Sequence[Column], order: SortOrder, step: int) -> SortOrder:
    """Return the order by the next column; numbers in descending order."""
    keys = ["", *(column.key for column in columns if column.key)]
    at = keys.index(order.column) if order.column in keys else 0
    return order_by(columns, keys[(at + step) % len(keys)])


def order_by(columns: Sequence[Column], key: str, before: SortOrder = SortOrder()) -> SortOrder:
    """Return the order by a column; reversed if it is already sorted by it."""
    if not key or before.column == key:
        return SortOrder(key, reverse=bool(key) and not before.reverse)
    return SortOrder(key, reverse=any(column.right for column in columns if column.key == key))


def filter_for(listed: Board, text: str) -> Filter:
    """Parse a filter for a listing."""
    return parse(text, column_keys(listed), listed.kind, [row.document for row in listed.rows])


def arrange(
    whole: Board,
    row_filter: Filter = EVERYTHING,
    order: SortOrder = SortOrder(),
    *,
    faults: bool = False,
) -> tuple[Row, ...]:
    """Return the matching rows in order."""
    rows: Iterable[Row] = whole.rows
    if row_filter.tests:
        rows = [row for row in rows if row_filter.matches(row.text, row.document)]
    if faults:
        rows = [row for row in rows if row.is_fault]
    if not order.column:
        return tuple(reversed(list(rows))) if order.reverse else tuple(rows)
    rows = list(rows)
    values = [value_at(row.document, order.column) for row in rows]
    return tuple(rows[place] for place in by_value(values, reverse=order.reverse))


@dataclass(frozen=True)
class ColumnSlot:
    """The position of a column."""

    index: int
    x: int
    width: int
    right: bool = False
    key: str = ""


def widths(whole: Board, rows: Sequence[Row], floor: Mapping[str, int]) -> dict[str, int]:
    """Return the natural width of each column.

    It is never less than before (`floor`), so that columns do not jitter.
    """
    by_title = {}
    for index, column in enumerate(whole.columns):
        longest = max((size(row.cells[index]) for row in rows), default=0)
        natural = max(len(column.title) + 1, longest, floor.get(column.title, 0))
        by_title[column.title] = min(natural, column.width or natural)
    return by_title


def fit(
    whole: Board,
    natural: Mapping[str, int],
    width: int,
    *,
    wide: bool = False,
    shown: Sequence[Row] = (),
) -> list[ColumnSlot]:
    """Return the position of each column in `width` cells; `shown` are the filtered rows.

    Columns keep their order; long ones are cut before any is omitted. The last column gets the
    remaining space.
    """
    chosen = [
        (index, column, natural[column.title])
        for index, column in enumerate(whole.columns)
        if wide or not column.wide
    ]
    silent = {
        index
        for index, column, _ in chosen
        if _is_uninformative(whole, shown or whole.rows, index, column.key)
    }
    kept = _fitting_columns(chosen, silent if whole.rows else set(), width)

    spare = width - sum(_least(full_width) + GAP for _, _, full_width in kept) + GAP
    slots = []
    x = 0

    for index, column, full_width in kept:
        given = min(full_width, _least(full_width) + max(0, spare))
        spare -= given - _least(full_width)
        given = max(1, min(given, width - x))
        slots.append(ColumnSlot(index, x, given, column.right, column.key))
        x += given + GAP

    return slots


def place_cells(slots: list[ColumnSlot], cells: Sequence[str], tones: Sequence[Tone]) -> list[Span]:
    """Return cells at the positions of their columns."""
    spans = []
    x = 0
    for slot, cell, tone in zip(slots, cells, tones, strict=True):
        text = cut(cell, slot.width, slot.key)
        text = pad(text, slot.width, right=slot.right)
        spans += [Span(" " * (slot.x - x)), Span(text, tone)] if slot.x > x else [Span(text, tone)]
        x = slot.x + slot.width
    return spans


def table_lines(table: Table, width: int) -> list[Line]:
    """Return the titles and rows of a table, in the columns that fit."""
    listed = board(table)
    slots = fit(listed, widths(listed, listed.rows, {}), width)
    titles = [column.title for column in listed.columns], [Tone.TITLE] * len(listed.columns)

    lines = []
    for cells, tones in (titles, *((row.cells, row.tones) for row in listed.rows)):
        spans = place_cells(slots, [cells[s.index] for s in slots], [tones[s.index] for s in slots])
        lines.append(Line(tuple(spans)))
    return lines


def _is_uninformative(whole: Board, shown: Sequence[Row], index: int, key: str) -> bool:
    """Return whether a column is empty, or names the same network in all rows."""
    if all(row.cells[index] == NOTHING for row in [*shown[:_SAMPLE], *shown[-1:]]):
        return True
    return key == "network" and len({row.cells[index] for row in whole.rows}) == 1 < len(whole.rows)


def _fitting_columns(
    chosen: list[tuple[int, Column, int]], silent: set[int], width: int
) -> list[tuple[int, Column, int]]:
    """Return the columns that fit; names and problems have priority."""

    def rank(candidate: tuple[int, Column, int]) -> tuple[bool, bool, int]:
        return candidate[0] in silent, candidate[1].key not in _FIRST, candidate[0]

    ranked = sorted(chosen, key=rank)
    used = -GAP
    kept: list[tuple[int, Column, int]] = []
    for candidate in ranked:
        needed = _least(candidate[2]) + GAP
        can_be_cut = candidate is chosen[-1] and candidate[1].key in _SENTENCES
        least = min(needed, _LEAST_SENTENCE + GAP) if can_be_cut else needed
        if used + least <= width or not kept:
            kept.append(candidate)
            used += needed
    return sorted(kept)


_LEAST_SENTENCE = 16
"""The room below which a sentence in the last column is omitted rather than cut."""
_FIRST = frozenset(
    {"name", "status", "ready", "waiting", "error", "reason", "failure", "object", "what"}
    | {"places", "value", "verdict", "cpu_seconds", "peak_memory", "line"}
)


def _least(size: int) -> int:
    """Return the width to which a column of this natural width may be cut."""
    return size if size <= _LONG else max(LEAST, _LONG)


_SENTENCES = frozenset(
    {
        "error",
        "reason",
        "cause",
        "failure",
        "sentence",
        "source",
        "description",
        "words",
        "note",
        "result",
        "what",
        "places",
        "value",
        "tags",
        "line",
    }
)
"""The keys of the columns that `cut` treats as sentences."""


def cut(text: str, width: int, key: str) -> str:
    """Return a cell in at most `width` cells: sentences lose their end, names their middle."""
    if key not in _SENTENCES or size(text) <= width:
        return elide(text, width)
    return f"{begin(text, width - 1)}…" if width else ""


def elide(text: str, width: int) -> str:
    """Return a text in at most `width` cells, cut in its middle: names differ at both ends.

    >>> elide("shop.parse.rows", 9), elide("short", 9)
    ('shop…rows', 'short')
    """
    if size(text) <= width:
        return text
    if width < 3:
        return begin(text, width - 1) + "…" if width else ""
    tail = (width - 1) // 2
    return f"{begin(text, width - 1 - tail)}…{end(text, tail)}"


def follow(before: Sequence[str], key: str, after: Sequence[str]) -> int:
    """Return the new row of the cursor: its object, or the nearest one if that is gone."""
    if key in after:
        return after.index(key)
    if key not in before:
        return 0
    here = before.index(key)
    index_by_name = {name: row_index for row_index, name in enumerate(after)}
    for distance in range(1, len(before)):
        for near in (here + distance, here - distance):
            if 0 <= near < len(before) and before[near] in index_by_name:
                return index_by_name[before[near]]
    return 0
