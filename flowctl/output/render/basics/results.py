"""Formats results of calls: tables for rows, JSON for other values."""

import json
from collections.abc import Sequence
from typing import Any

from flowctl.base.text.formatting import NOTHING, printable
from flowctl.output.render.basics.escapes import escape_controls
from flowctl.output.render.basics.text_width import pad, size

_WIDEST = 60
_MOST_COLUMNS = 12


def result_text(values: Sequence[Any]) -> str:
    """Return the results of one socket: rows as a table, other values as JSON lines."""
    rows = rows_of(values)
    if rows:
        return align_columns(rows)
    return "".join(_json_line(value) + "\n" for value in values)


def rows_of(values: Sequence[Any]) -> list[dict[str, Any]]:
    """Return results that are flat dicts, or lists of them, as rows; else an empty list."""
    flat = []
    for value in values:
        flat += value if isinstance(value, list) else [value]
    if not flat or not all(_is_row(row) for row in flat):
        return []
    return flat if len(_column_names(flat)) <= _MOST_COLUMNS else []


def _is_row(value: Any) -> bool:
    return (
        isinstance(value, dict)
        and bool(value)
        and not any(isinstance(item, dict | list) for item in value.values())
    )


def _column_names(rows: Sequence[dict[str, Any]]) -> list[str]:
    return list(dict.fromkeys(key for row in rows for key in row))


def align_columns(rows: Sequence[dict[str, Any]]) -> str:
    """Return rows as aligned columns, numbers to the right."""
    columns = _column_names(rows)
    cells = [[_cell_text(row.get(column)) for column in columns] for row in rows]
    titles = [printable(column) for column in columns]
    lines = [titles, *cells]
    widths = [max(map(size, column)) for column in zip(*lines, strict=True)]
    are_numeric = [_is_numeric([row.get(column) for row in rows]) for column in columns]
    return "".join(_aligned_line(line, widths, are_numeric) for line in lines)


def _aligned_line(cells: Sequence[str], widths: Sequence[int], are_numeric: Sequence[bool]) -> str:
    padded = [
        pad(text, width, right=is_numeric)
        for text, width, is_numeric in zip(cells, widths, are_numeric, strict=True)
    ]
    return "  ".join(padded).rstrip() + "\n"


def _is_numeric(values: Sequence[Any]) -> bool:
    return all(isinstance(value, int | float) or value is None for value in values)


def _cell_text(value: Any) -> str:
    if value is None:
        return NOTHING
    if isinstance(value, float):
        return f"{value:,.2f}"
    if isinstance(value, int) and not isinstance(value, bool):
        return f"{value:,}" if abs(value) >= 10_000 else str(value)
    text = printable(str(value))
    return text if len(text) <= _WIDEST else text[: _WIDEST - 1] + "…"


def _json_line(value: Any) -> str:
    return escape_controls(json.dumps(value, ensure_ascii=False))
