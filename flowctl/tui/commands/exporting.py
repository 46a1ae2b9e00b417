"""`:write FILE`: save a listing as csv or json, or the screen as txt, ansi or svg."""

import io
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
from rich.console import Console
from rich.segment import Segment, Segments
from textual.screen import Screen

from flowctl.errors import InvalidInput
from flowctl.output.render.basics.columns import column_keys
from flowctl.output.render.basics.table import VERSION, builtin
from flowctl.portable.formats import tables
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.saving import save
from flowctl.tui.core.view import View
from flowctl.tui.widgets.grid import Grid
from flowctl.tui.widgets.textual_internals import cells, update_layout


def export(screen: Screen[Any], view: View, name: str) -> Path:
    """Write the view to a new file, in the format of its extension; return its path.

    Raises:
        InvalidInput: the view does not support this format, or the file cannot be created.
    """
    update_layout(screen)
    suffix = Path(name).suffix
    if format_listing := _LISTINGS.get(suffix):
        text = format_listing(_grid_of(view))
    elif format_screen := _PICTURES.get(suffix):
        text = format_screen(screen)
    else:
        known = ", ".join([*_LISTINGS, *_PICTURES])
        raise InvalidInput(f'"{name}" has no known extension', remedy=f"end it with {known}")
    return save(name, text)


def _grid_of(view: View) -> Grid:
    if not isinstance(view, ListView):
        raise InvalidInput(f"{view.view_name} is not a list", remedy="write it as txt, ansi or svg")
    return view.grid


def _as_csv(grid: Grid) -> str:
    """Return the visible rows with the values of `-o json`."""
    keys = column_keys(grid.board)
    documents = (builtin(row.document) for row in grid.rows)
    return tables.header(keys) + tables.rows(documents, keys)


def _as_json(grid: Grid) -> str:
    items = [row.document for row in grid.rows]
    document = {"version": VERSION, "kind": grid.board.kind, "items": items}
    return msgspec.json.format(msgspec.json.encode(document), indent=2).decode() + "\n"


def _as_text(screen: Screen[Any]) -> str:
    lines = ["".join(part.text for part in row) for row in cells(screen)]
    return "".join(f"{line.rstrip()}\n" for line in lines)


def _as_ansi(screen: Screen[Any]) -> str:
    out = io.StringIO()
    console = Console(
        file=out,
        force_terminal=True,
        color_system="truecolor",
        width=screen.size.width + 1,
        legacy_windows=False,
    )
    for row in cells(screen):
        console.print(Segments([*row, Segment.line()]))
    return out.getvalue()


def _as_svg(screen: Screen[Any]) -> str:
    return screen.app.export_screenshot(title="flowctl")


_LISTINGS: dict[str, Callable[[Grid], str]] = {".csv": _as_csv, ".json": _as_json}
_PICTURES: dict[str, Callable[[Screen[Any]], str]] = {
    ".txt": _as_text,
    ".ansi": _as_ansi,
    ".svg": _as_svg,
}
