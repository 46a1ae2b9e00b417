"""Output of commands: data in the requested format to stdout, messages to stderr.

A `Table` is a listing, a `Sheet` the details of one object, and a `Document` the JSON form of
either (`render/basics/table.py`).
"""

import io
import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any
lazy from shutil import get_terminal_size

from msgspec.structs import replace
lazy import msgspec

from flowctl.base.system import ssh_calls
from flowctl.base.text.formatting import harmless, plural, printable
from flowctl.cli.frame.aligned_columns import aligned_lines
from flowctl.cli.frame.flags import Flags, OutputFormat, colorful
from flowctl.cli.frame.handled_options import HANDLED, WARNINGS, note_handled
from flowctl.cli.frame.output_filters import run_jq, shape_table
from flowctl.cli.frame.streams import is_utf8, write_stderr
from flowctl.errors import InvalidInput
from flowctl.model.cuts import Cut, titled
from flowctl.output.render.basics import text_width
from flowctl.output.render.basics.columns import column_keys
from flowctl.output.render.basics.escapes import escape_controls
from flowctl.output.render.basics.table import (
    VERSION,
    Document,
    Sheet,
    Table,
    builtin,
    joined,
    listing,
    single,
)
from flowctl.output.render.basics.tones import STATUS_TONES, Tone
lazy from flowctl.output.render.basics.yaml import to_yaml
lazy from flowctl.portable.formats import tables

if TYPE_CHECKING:
    from typer import Context

_COLORS = {Tone.GOOD: "32", Tone.WARN: "33", Tone.BAD: "31", Tone.DIM: "90"}
_MIN_LAST_COLUMN_WIDTH = 20
RAISE_LIMIT = "--limit shows more"
_NON_ASCII = r"[^\x00-\x7f]"
"""Non-ASCII characters; in JSON and YAML output they occur only in quoted text."""


def emit(text: str) -> None:
    """Write data to stdout; on a terminal without control sequences, which users' text may have."""
    sys.stdout.write(harmless(text) if sys.stdout.isatty() else text)


def emit_styled(text: str) -> None:
    """Write text with flowctl's colours or cursor movements; the rest must be `harmless`."""
    sys.stdout.write(text)


def emit_json(text: str) -> None:
    """Write JSON to stdout; escape control characters and, without UTF-8, all non-ASCII ones."""
    note_handled("-o json", "-o jsonl")
    encodable = (
        re.sub(_NON_ASCII, lambda match: json.dumps(match[0])[1:-1], text)
        if not is_utf8(sys.stdout)
        else text
    )
    emit(escape_controls(encodable))


def emit_yaml(text: str) -> None:
    """Write YAML to stdout; if it is not UTF-8, escape non-ASCII characters."""
    note_handled("-o yaml")
    emit(
        text
        if is_utf8(sys.stdout)
        else re.sub(_NON_ASCII, lambda match: f"\\U{ord(match[0]):08x}", text)
    )


def emit_csv(text: str) -> None:
    """Write CSV to stdout, always in UTF-8: it has no escapes for characters."""
    note_handled("-o csv")
    if isinstance(sys.stdout, io.TextIOWrapper) and not is_utf8(sys.stdout):
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")
    emit(text.replace("\r\n", "\n") if sys.stdout.isatty() else text)


def print_message(flags: Flags, text: str) -> None:
    """Write a message to stderr, unless `--quiet` is given."""
    if text.startswith("warning: "):
        WARNINGS.append(text.removeprefix("warning: "))
    if not flags.quiet:
        sys.stdout.flush()
        write_stderr(text + "\n")


def warn_ignored(flags: Flags, options: Mapping[str, object], where: str) -> None:
    """Warn of each option with a true value that it has no effect; `where` ends the sentence."""
    for option, value in options.items():
        if value:
            note_handled(option)
            print_message(flags, f"warning: {option} has no effect {where}")


@ssh_calls.on_client
def save(path: str, data: bytes) -> None:
    """Write data to a file; only its owner can read a new one.

    Raises:
        InvalidInput: it cannot be written.
    """
    ssh_calls.require_named((path, "out"))
    try:
        Path(path).touch(mode=0o600)
        Path(path).write_bytes(data)
    except OSError as error:
        raise InvalidInput(f"cannot write {path}: {error.strerror}") from error


def show_table(table: Table, flags: Flags, more: str = RAISE_LIMIT) -> None:
    """Write a listing in the requested format; `more` is as for `report_cuts`."""
    if is_for_programs(flags):
        show_pages([table], flags, more)
        return
    table = shape_table(table, flags)
    emit_styled(grid(table, flags))
    report_cuts(flags, table.cuts, more)
    if table.footer:
        print_message(flags, table.footer)
    elif not (table.rows or table.cuts):
        print_message(flags, f"no {table.kind}")


def report_cuts(flags: Flags, cuts: Iterable[Cut], more: str = RAISE_LIMIT) -> None:
    """Write to stderr why rows may be missing; `more` names the option that raises the limit."""
    for cut in cuts:
        print_message(flags, cut.sentence(more))


def is_for_programs(flags: Flags) -> bool:
    """Return whether the requested format is for programs: any but `table` and `wide`."""
    return flags.output not in (OutputFormat.TABLE, OutputFormat.WIDE)


def is_whole(ctx: Context, flags: Flags, *limit_options: str) -> bool:
    """Return whether to write all pages: in formats for programs, without one of these options."""
    return is_for_programs(flags) and not any(is_given(ctx, name) for name in limit_options)


def is_given(ctx: Context, name: str) -> bool:
    """Return whether an option is on the command line."""
    source = ctx.get_parameter_source(name)
    return source is not None and source.name == "COMMANDLINE"


def show_whole(tables: Iterator[Table], flags: Flags, check: Callable[[], object]) -> None:
    """Write all pages of a listing; if it is empty, `check` may raise the reason first."""
    first = next(tables)
    if not first.rows:
        check()
    show_pages(chain([first], tables), flags)


def show_pages(tables: Iterable[Table], flags: Flags, more: str = RAISE_LIMIT) -> None:
    """Write the pages of a listing in a format for programs, each as soon as it is read.

    Only `--sort`, and `--jq` on a whole document, keep the complete listing in memory.
    """
    is_queried_whole = bool(flags.jq) and flags.output is not OutputFormat.JSONL
    if flags.sort or is_queried_whole:
        tables = [joined(tables)]

    cuts: dict[Cut, None] = {}

    def shaped(table: Table) -> Table:
        cuts.update(dict.fromkeys(table.cuts))
        return shape_table(table, flags)

    pages = map(shaped, tables)
    if is_queried_whole:
        show_document(listing(next(pages)), flags)
    else:
        note_handled(f"-o {flags.output}")
        for _ in _WRITERS[flags.output](pages, flags):
            sys.stdout.flush()

    report_cuts(flags, cuts, more)


def _write_names(pages: Iterable[Table], _flags: Flags) -> Iterator[None]:
    for page in pages:
        show_names(page.names)
        yield


def _write_lines(pages: Iterable[Table], flags: Flags) -> Iterator[None]:
    for page in pages:
        show_lines(page.items, flags)
        yield


def _write_json(pages: Iterable[Table], _flags: Flags) -> Iterator[None]:
    """Write the same text as `json_text` of the whole document."""
    separator = ""  # what precedes the next item; empty until the head is written
    for page in pages:
        if not separator:
            emit(f'{{\n  "version": {VERSION},\n  "kind": {json.dumps(page.kind)},\n  "items": [')
            separator = "\n    "
        for item in page.items:
            emit_json(separator + json_text(item).rstrip("\n").replace("\n", "\n    "))
            separator = ",\n    "
        yield
    emit("\n  ]\n}\n" if separator.startswith(",") else "]\n}\n")


def _write_yaml(pages: Iterable[Table], _flags: Flags) -> Iterator[None]:
    """Write the same text as `to_yaml` of the whole document."""
    head = ""
    is_empty = True
    for page in pages:
        if not head:
            head = to_yaml({"version": VERSION, "kind": page.kind}) + "items:"
            emit(head)
        if page.items:
            separator = "\n" if is_empty else ""
            emit_yaml(separator + to_yaml(page.items))
            is_empty = False
        yield
    emit(" []\n" if is_empty else "")


def _write_csv(pages: Iterable[Table], flags: Flags) -> Iterator[None]:
    keys: list[str] = []
    for page in pages:
        if not keys:
            keys = tables.keys_of(page.items) or column_keys(page)
            emit_csv(tables.header(keys) if flags.headers else "")
        emit_csv(tables.rows(builtin(page.items), keys))
        yield


_WRITERS = {
    OutputFormat.NAME: _write_names,
    OutputFormat.JSONL: _write_lines,
    OutputFormat.JSON: _write_json,
    OutputFormat.YAML: _write_yaml,
    OutputFormat.CSV: _write_csv,
}
"""The writer of each format for programs; it yields after every page."""


def show_sheet(sheet: Sheet, flags: Flags) -> None:
    """Write everything about one object in the requested format."""
    if not is_for_programs(flags):
        emit_styled(sheet_text(sheet, flags))
    elif flags.output is OutputFormat.NAME:
        show_names([sheet.name])
    else:
        show_document(single(sheet), flags)
        report_cuts(flags, sheet.cuts)


def show_document(document: Any, flags: Flags) -> None:
    """Write a document as JSON (one line for jsonl), YAML, or CSV (a row for each item)."""
    if flags.output is OutputFormat.YAML and not flags.jq:
        emit_yaml(to_yaml(document))
    elif flags.output is OutputFormat.JSONL or flags.jq:
        show_lines([document], flags)
    elif flags.output is OutputFormat.CSV:
        show_rows(document.get("items", [document]), flags)
    else:
        emit_json(json_text(document))


def show_object(
    kind: str, values: Document, flags: Flags, names: Iterable[str] | None = None
) -> None:
    """Write the values of an object as a document, with its kind and the version of the format.

    `names` are what `-o name` prints instead.
    """
    if flags.output is not OutputFormat.NAME:
        show_document({"version": VERSION, "kind": kind, **values}, flags)
    elif names is not None:
        show_names(names)


def show_names(names: Iterable[object]) -> None:
    """Write names, one per line."""
    note_handled("-o name")
    emit("".join(f"{name}\n" for name in names))


def show_rows(values: Iterable[Any], flags: Flags) -> None:
    """Write values as CSV: keys of objects are columns, other values are in the column `value`."""
    note_handled("-o csv")
    rows = [
        value if isinstance(value, dict) else {"value": value} for value in map(builtin, values)
    ]
    if keys := tables.keys_of(rows):
        header = tables.header(keys) if flags.headers else ""
        emit_csv(header + tables.rows(rows, keys))


def show_items(kind: str, items: Sequence[Document], flags: Flags) -> None:
    """Write what a command created: the IDs, one per line, or a document or row for each."""
    with item_writer(kind, flags) as write:
        write(items)


@contextmanager
def item_writer(kind: str, flags: Flags) -> Iterator[Callable[[Sequence[Document]], None]]:
    """Yield a function that writes further items as `show_items` does.

    A document is completed even after an error.
    """
    is_whole_query = bool(flags.jq) and flags.output is not OutputFormat.JSONL
    if is_for_programs(flags) and not flags.jq:
        note_handled(f"-o {flags.output}")
    pages: list[Table] = []
    # A writer pulls pages, but here they are pushed: `write` adds one page and lets the writer take
    # it. Advanced without a page, the writer ends the document.
    next_pages = iter(lambda: pages.pop() if pages else None, None)
    writer = _WRITERS.get(flags.output, _write_names)(next_pages, flags)
    kept: list[Document] = []
    has_begun = False

    def write(items: Sequence[Document]) -> None:
        nonlocal has_begun
        has_begun = True
        if is_whole_query:
            kept.extend(items)
        # An empty page would give CSV an empty header.
        elif items or flags.output is not OutputFormat.CSV:
            pages.append(Table(kind, (), (), tuple(items), tuple(item["id"] for item in items)))
            next(writer)
            sys.stdout.flush()

    try:
        yield write
    finally:
        if has_begun and is_whole_query:
            show_object(kind, {"items": kept}, flags)
        elif has_begun:
            next(writer, None)  # the end of the document


def show_lines(values: Iterable[Any], flags: Flags) -> None:
    """Write values, or the results of `--jq` for them, as JSON Lines.

    Strings from `--jq` have no quotes.

    Raises:
        InvalidInput: the format is CSV, whose columns must be known in advance.
    """
    if flags.output is OutputFormat.CSV:
        raise InvalidInput("-o csv cannot follow changes", remedy="use -o jsonl")
    if flags.output is OutputFormat.YAML and "-o yaml" not in HANDLED:
        warn_ignored(flags, {"-o yaml": True}, "on lines of JSON")
    if not flags.jq:
        emit_json("".join(json_line(value) for value in values))
        return
    note_handled("--jq", "-o json", "-o jsonl")
    results = [result for value in values for result in run_jq(builtin(value), flags.jq)]
    for result in results:
        if isinstance(result, str):
            emit(f"{result}\n")
        else:
            emit_json(json_line(result))


def show_done(flags: Flags, kind: str, name: str, sentence: str, document: Document) -> None:
    """Write the result of a change: a sentence, or a document."""
    if not is_for_programs(flags):
        print_message(flags, sentence)
    elif flags.output is OutputFormat.NAME:
        show_names([f"{kind}/{name}"])
    else:
        show_object(kind, {"name": name, **document}, flags)


def show_deleted(flags: Flags, noun: str, count: int) -> None:
    """Write the number of deleted calls: a sentence, or a document."""
    print_message(flags, f"{plural(count, noun)} deleted")
    if is_for_programs(flags):
        show_object("deleted", {"count": count}, flags)


def _encode(value: Any) -> bytes:
    return msgspec.json.Encoder(decimal_format="number").encode(value)


def json_text(value: Any) -> str:
    """Return a value as indented JSON."""
    return msgspec.json.format(_encode(value), indent=2).decode() + "\n"


def json_line(value: Any) -> str:
    """Return a value as JSON on one line."""
    return _encode(value).decode() + "\n"


def grid(table: Table, flags: Flags) -> str:
    """Return a table as text; without rows, the text is empty, so that pipes get no header."""
    note_handled("-o wide")
    if not table.rows:
        return ""

    is_wide = flags.output is OutputFormat.WIDE
    if table.columns[-1].fills and not (is_wide or flags.columns) and sys.stdout.isatty():
        table = _within_terminal(table)

    shown_columns = [
        index for index, column in enumerate(table.columns) if is_wide or not column.wide
    ]
    rows = [
        [_cell(row[index], table.columns[index].width) for index in shown_columns]
        for row in table.rows
    ]
    titles = [table.columns[index].title for index in shown_columns]
    if flags.headers:
        rows.insert(0, titles)

    lines = aligned_lines(rows, [table.columns[index].right for index in shown_columns])
    if colorful(flags.color):
        lines = [colorize_status(line) for line in lines]
    return "\n".join(lines) + "\n"


def _within_terminal(table: Table) -> Table:
    """Return a table whose last column ends at the edge of the terminal.

    If that leaves it too little room, the columns before it are omitted, except the first.
    """
    *others, last = table.columns
    room = get_terminal_size().columns
    columns = []
    for index, column in enumerate(others):
        cells = (column.title, *(_cell(row[index], column.width) for row in table.rows))
        needed = max(map(text_width.size, cells)) + 2
        is_shown = not column.wide and (not index or room - needed >= _MIN_LAST_COLUMN_WIDTH)
        room -= needed if is_shown else 0
        columns.append(replace(column, wide=not is_shown))
    return replace(
        table, columns=(*columns, replace(last, width=max(room, _MIN_LAST_COLUMN_WIDTH)))
    )


def _cell(text: str, width: int) -> str:
    text = printable(text)
    return f"{text[: width - 1]}…" if 0 < width < len(text) else text


_STATUS = rf"(?<![\w./-])({'|'.join(STATUS_TONES)})(?![\w./-])"


def colorize_status(line: str) -> str:
    """Return a line with the first status word in it coloured."""
    return re.sub(
        _STATUS,
        lambda match: f"\x1b[{_COLORS[STATUS_TONES[match[1]]]}m{match[1]}\x1b[0m",
        line,
        count=1,
    )


def sheet_text(sheet: Sheet, flags: Flags) -> str:
    """Return everything about one object as text."""
    note_handled("-o wide")
    width = max((len(key) for key, _ in sheet.properties), default=0) + 1
    properties = ((printable(key), harmless(value)) for key, value in sheet.properties)
    parts = ["".join(f"{key + ':':<{width}}  {value}\n" for key, value in properties)]
    for title, table in sheet.tables:
        if table.rows:
            parts.append(f"{printable(titled(title, table.cuts))}\n{_indent(grid(table, flags))}")
    parts += [f"{printable(title)}\n{_indent(harmless(text))}" for title, text in sheet.texts]
    return "\n".join(parts)


def _indent(text: str) -> str:
    return "".join(f"  {line}\n" for line in text.splitlines())
