"""`--watch`: keep a listing up to date on a terminal, or print changes as JSON lines in a pipe."""

import shutil
import sys
from collections.abc import Callable, Sequence
from typing import Any

from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import clock_time
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.output import emit_styled, grid, report_cuts, show_lines, show_names
from flowctl.cli.frame.output_filters import shape_table
from flowctl.output.render.basics.table import Table
from flowctl.services.control import Control

_PAUSE = 1.0


def watch(control: Control, look: Callable[[], Table], flags: Flags) -> None:
    """Show a listing until Ctrl-C."""
    watch_all(control, lambda: [look()], flags)


def watch_all(control: Control, look: Callable[[], Sequence[Table]], flags: Flags) -> None:
    """Show listings until Ctrl-C; in a pipe, print their changes."""

    def read_tables() -> list[Table]:
        return [shape_table(table, flags) for table in look()]

    if is_screen(flags):
        in_place(control, lambda: text(read_tables(), flags))
    else:
        _as_lines(read_tables, flags)


def text(tables: Sequence[Table], flags: Flags) -> str:
    """Return the tables as text, with headings if there are several."""
    # The notes come first, since the screen may end above the last row.
    shown = [
        "".join(f"{cut.note}\n" for cut in table.cuts) + grid(table, flags) or f"no {table.kind}\n"
        for table in tables
    ]
    if len(tables) == 1:
        return shown[0]
    pairs = zip(tables, shown, strict=True)
    return "\n".join(f"{table.kind.capitalize()}\n{grid_text}" for table, grid_text in pairs)


def is_screen(flags: Flags) -> bool:
    """Return whether output is text on a terminal."""
    return sys.stdout.isatty() and flags.output in (OutputFormat.TABLE, OutputFormat.WIDE)


def in_place(control: Control, look: Callable[[], str]) -> None:
    """Keep a text on the terminal up to date until Ctrl-C."""
    for _ in poll(_PAUSE):
        lines = look().splitlines()
        room = shutil.get_terminal_size().lines - 2
        head = f"{clock_time(control.clock.now())}  (press Ctrl-C to stop)"
        if len(lines) > room:
            lines[room - 1 :] = [f"… {len(lines) - room + 1:,} more lines do not fit"]
        # Overwrite line by line and clear the rest, which avoids flicker.
        shown = "".join(f"{line}\x1b[K\n" for line in [head, *lines])
        emit_styled(f"\x1b[H{shown}\x1b[J")
        sys.stdout.flush()


def _as_lines(look: Callable[[], Sequence[Table]], flags: Flags) -> None:
    known: dict[str, dict[str, Any]] = {}
    cut_kinds: set[str] = set()

    for _ in poll(_PAUSE):
        for table in look():
            present = dict(zip(table.names, table.items, strict=True))
            before = known.get(table.kind, {})

            if flags.output is OutputFormat.NAME:
                show_names(
                    name for name in present | before if before.get(name) != present.get(name)
                )
            else:
                show_lines(diff_listing(before, present), flags)
            known[table.kind] = present

            if table.cuts and table.kind not in cut_kinds:
                cut_kinds.add(table.kind)
                report_cuts(flags, table.cuts, 'a row that leaves them appears as "deleted"')
        sys.stdout.flush()


def diff_listing(known: dict[str, Any], present: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the added, changed and deleted objects of a listing."""
    changes = [
        {"change": "changed" if name in known else "added", **item}
        for name, item in present.items()
        if known.get(name) != item
    ]
    gone = [{"change": "deleted", **item} for name, item in known.items() if name not in present]
    return changes + gone
