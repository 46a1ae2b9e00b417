"""Apply `--filter`, `--sort`, `--columns` and `--jq` to the output of any command."""

from collections.abc import Iterable
from functools import partial
from typing import Any

from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.handled_options import note_handled
from flowctl.errors import InvalidInput
from flowctl.output.render.basics.columns import Pick, column_keys, only, pick_columns, sort_table
from flowctl.output.render.basics.searches import RowFilter
from flowctl.output.render.basics.table import Table, rows_at
lazy from flowctl.output.render.basics.filters import parse


def shape_table(table: Table, flags: Flags) -> Table:
    """Filter and sort a listing and select its columns.

    Raises:
        InvalidInput: it has no such column.
    """
    note_handled("--filter", "--sort", "--columns")
    if flags.filter:
        table = rows_at(table, _matching_rows(flags.filter, table))
    if flags.sort:
        table = sort_table(table, flags.sort)
    if flags.columns:
        picks = [Pick(key.strip()) for key in flags.columns.split(",") if key.strip()]
        table = only(pick_columns(table, picks), picks)
    return table


def check_columns(empty: Table, flags: Flags) -> None:
    """Check the options for a listing that a command prints only after it has changed something.

    Raises:
        InvalidInput: it has no such column.
    """
    shape_table(empty, flags)


def row_filter(flags: Flags) -> RowFilter | None:
    """Return `--filter` for a search that precedes the cut of a listing."""
    note_handled("--filter")
    return partial(_matching_rows, flags.filter) if flags.filter else None


def _matching_rows(text: str, table: Table) -> list[int]:
    parsed = parse(text, column_keys(table), table.kind, table.items)
    if parsed.note:
        raise InvalidInput(f"--filter: {parsed.note}", remedy="text !not ~fuzzy key=value ready>10")
    return [
        place
        for place, (row, item) in enumerate(zip(table.rows, table.items, strict=True))
        if parsed.matches("\n".join(row), item)
    ]


def run_jq(value: Any, program: str) -> Iterable[Any]:
    """Return the results of a jq program for a value.

    Raises:
        InvalidInput: the program is invalid or fails, or the library is missing.
    """
    compiled = compile_jq(program)
    try:
        return list(compiled.input_value(value).all())
    except ValueError as error:
        raise _jq_error(error) from error


def compile_jq(program: str) -> Any:
    """Return a compiled jq program.

    Raises:
        InvalidInput: the program is invalid, or the library is missing.
    """
    try:
        import jq
    except ModuleNotFoundError as error:
        remedy = (
            "run `pip install jq` in the environment of flowctl, "
            "or use a pipe: flowctl ... -o json | jq"
        )
        raise InvalidInput("--jq needs the extra `jq`", remedy=remedy) from error
    try:
        return jq.compile(program)
    except ValueError as error:
        raise _jq_error(error) from error


def _jq_error(error: ValueError) -> InvalidInput:
    return InvalidInput(f"--jq: {str(error).strip()}", remedy="man jq")
