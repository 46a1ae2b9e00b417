"""Filters a long listing before it is cut: reads its pages until enough rows match."""

from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from flowctl.model.cuts import Cut, End, at_limit
from flowctl.output.render.basics.table import Table, joined, rows_at, tables

MOST_SEARCHED = 5_000
"""Rows after which a search reads no further page; each is rendered, to compare its cells."""

RowFilter = Callable[[Table], Sequence[int]]
"""Returns the indexes of the matching rows."""


def search(
    pages: Iterable[Table], matching: RowFilter, rows: int, end: End = "newest", skipped: int = 0
) -> Table:
    """Return up to `rows` matching rows after the first `skipped`; there is at least one page."""
    matches: list[Table] = []
    matched = 0
    searched = 0
    cuts: tuple[Cut, ...] = ()
    for page in pages:
        if searched >= max(MOST_SEARCHED, skipped + rows + 1):
            part = f"the {end} {searched:,}"
            cuts = (Cut(f"only {part} were searched; -o json without a limit searches all", part),)
            break

        matches.append(rows_at(page, matching(page)))
        matched += len(matches[-1].rows)
        searched += len(page.rows)
        if matched > skipped + rows:
            cuts = (at_limit(rows, end)._replace(note=f"more than these {rows:,} match"),)
            break

    table = rows_at(joined(matches), range(skipped, min(matched, skipped + rows)))
    return replace(table, cuts=(*table.cuts, *cuts), searched=searched)


def search_objects[T](
    pages: Iterable[Sequence[T]],
    view: Callable[[Sequence[T]], Table],
    matching: RowFilter,
    selected: range,
    end: End = "newest",
) -> tuple[list[T], Table]:
    """Return the `selected` ones of the matching objects, and their table; each object is a row."""
    matches: list[T] = []
    page: list[T] = []

    def remember(objects: Sequence[T]) -> Table:
        page[:] = objects
        return view(objects)

    def keep(table: Table) -> Sequence[int]:
        indexes = matching(table)
        matches.extend(page[index] for index in indexes)
        return indexes

    table = search(tables(pages, remember), keep, len(selected), end, selected.start)
    return matches[selected.start : selected.stop], table


def reverse(table: Table) -> Table:
    """Return a table with its last row first."""
    return rows_at(table, range(len(table.rows))[::-1])
