"""Writes rows of CSV so that reading returns the same texts, or refuses them.

A text that a spreadsheet would run as a formula gets an apostrophe, which `unprotected` removes. A
text that already has apostrophes before such a formula gets one more, so that it keeps its own.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Mapping, Sequence
from typing import Any

from flowctl.portable.formats import tables

_FORMULA = re.compile(r"'*[=+\-@\t\r\n]")


def continuation(
    items: Sequence[Mapping[str, Any]], table: tables.Layout, separator: str, *, protect: bool
) -> str:
    """Return the same as `tables.continuation`; `separator` is the one that readers are given.

    Raises:
        ValueError: a key is not a column of the table, or a row would not be read as it is.
    """
    rows = [_as_written(item, table.names, protect=protect) for item in items]
    text = tables.continuation(rows, table, protect=False)

    if table.names:  # its header is as it is, so only the rows are in question
        names = tables.unique(table.names)
        expected = [{name: row.get(name) for name in names} for row in rows]
        head = tables.header_line(table)
        _check(expected, head + text, table.separator)
    else:
        names = tables.keys_of(rows)
        if not names[-1].strip():
            raise ValueError("the last column has no name, so reading would skip it; name it")
        _check([{name: row.get(name) for name in names} for row in rows], text, separator)
    return text


def unprotected(row: Mapping[str, str | None]) -> dict[str, str | None]:
    """Return a row without the apostrophes that protect formulas.

    >>> unprotected({"phone": "'+49 30", "name": "'t Hooft"})
    {'phone': '+49 30', 'name': "'t Hooft"}
    """
    names = tables.unique([_without_apostrophe(name) for name in row])
    return dict(
        zip(names, (cell and _without_apostrophe(cell) for cell in row.values()), strict=True)
    )


def _without_apostrophe(text: str) -> str:
    return text[1:] if text.startswith("'") and _FORMULA.match(text) else text


def _with_apostrophe(value: Any) -> Any:
    return f"'{value}" if isinstance(value, str) and _FORMULA.match(value) else value


def _as_written(item: Mapping[str, Any], names: Sequence[str], *, protect: bool) -> dict[str, Any]:
    """Return a row with its apostrophes; a column keeps the spelling that the file has."""

    def column(key: str) -> str:
        spellings = (_with_apostrophe(key), key) if protect else (key, _with_apostrophe(key))
        return str(next((name for name in spellings if name in names), spellings[0]))

    return {
        column(key): _with_apostrophe(value) if protect else value for key, value in item.items()
    }


def _check(rows: Sequence[Mapping[str, Any]], text: str, separator: str) -> None:
    try:
        found = list(tables.read(text, "the new rows", separator))
    except ValueError as error:
        raise ValueError(
            f"the rows are not written, because reading them would fail: {error}"
        ) from None

    nothing: dict[str, Any] = {}
    for number, (row, read) in enumerate(itertools.zip_longest(rows, found, fillvalue=nothing), 1):
        cells = {name: tables.cell_text(value, protect=False) for name, value in row.items()}
        if _filled(cells) == _filled(read) and cells.keys() >= read.keys() and read:
            continue
        if not "".join(cells.values()).strip():
            raise ValueError(f"row {number} has no value, so reading would skip it; omit the row")
        raise ValueError(
            f"row {number} would be read as {read!r:.200}; give each column a plain name"
        )


def _filled(row: Mapping[str, str | None]) -> dict[str, str]:
    """Return the cells with a text or a name; files may end with empty columns without names."""
    return {name: cell or "" for name, cell in row.items() if cell or _is_named(name)}


def _is_named(column: str) -> bool:
    return not re.fullmatch(r"\s*(_\d+)?", column)
