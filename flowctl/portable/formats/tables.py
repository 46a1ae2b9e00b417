"""Read and write CSV: RFC 4180, and what spreadsheets and users make of it.

Reading finds the separator (`,`, `;`, tab, `|`, or that of a first line `sep=;`) and skips a title
above the header, rows without any value and empty columns at the end. What would lose a cell is
refused.

In writing, a text that a spreadsheet could take for a formula begins with an apostrophe: one whose
first character is `=`, `+`, `-`, `@`, a tab or a line break. Numbers are written as they are, also
negative ones.
"""

from __future__ import annotations

import csv
import functools
import itertools
import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from flowctl.portable.formats.charsets import MARK
from flowctl.portable.formats.written_numbers import dump_as_written, has_noted_digits

_SEPARATORS = ",;\t|"
_DECLARED = re.compile(r'"?sep=(.)"?[,;\t]*[\r\n]*', re.IGNORECASE)
"""The line by which Excel learns the separator."""
_LINE = re.compile(r"[^\r\n]*(?:\r\n?|\n)|[^\r\n]+")
_QUOTED = re.compile(r'(?<![^\r\n,;\t|"])"[^"]*"')
_NUMBER = re.compile(r"\s*[-+\u20ac$\u00a3]?\s?\d[\d\s.,:/%-]*")
_CAPTION = re.compile(r"^#|:| \d")
"""Found in titles, but hardly in the name of a column."""
_SAMPLE = 100
"""Rows that show what the separator is."""
_CHECKED = 1000
"""Rows of a stream that are checked before the first one leaves."""
_FORMULA = ("=", "+", "-", "@", "\t", "\r", "\n")
_QUOTING = 'put cells that contain the separator in "quotes"'
_NOT_TEXT = "NUL bytes: the file is damaged or not text; save it again as CSV"
_COMPACT: dict[str, Any] = {"ensure_ascii": False, "separators": (",", ":")}
_json = json.JSONEncoder(**_COMPACT).encode


class Malformed(ValueError):
    """A line of a table cannot be read without losing or changing a cell."""

    def __init__(self, name: str, line: int, reason: str) -> None:
        super().__init__(f"{name}:{line}: {reason}")
        self.line = line


class _TableRecord(NamedTuple):
    line: int
    last_line: int
    cells: list[str]


class Layout(NamedTuple):
    """The separator and the header of a table."""

    separator: str
    names: list[str]
    """Empty if there is no header yet."""
    line: int = 0
    """Where the header begins."""
    trims: bool = False
    """Typed by hand, with a space after each separator."""
    line_end: str = "\r\n"


def read(text: str, name: str, separator: str = "") -> Iterator[dict[str, str | None]]:
    """Yield the rows of a CSV text as objects; `name` is used in errors.

    Cells that a row lacks are None. Columns of the same name are numbered.

    >>> list(read("Prices\\n\\nb;a;a\\nx;1;2,5\\n;;\\n", "prices.csv"))
    [{'b': 'x', 'a': '1', 'a_2': '2,5'}]

    Raises:
        ValueError: before the first row, if the text is malformed or ambiguous.
    """
    return stream((line[0] for line in _LINE.finditer(text.lstrip(MARK))), name, separator, None)


def stream(
    lines: Iterable[str], name: str, separator: str = "", checked: int | None = _CHECKED
) -> Iterator[dict[str, str | None]]:
    """Yield the same as `read` from lines, in constant memory.

    Raises:
        ValueError: before the first row, if one of the first `checked` is malformed; else at that
            row.
    """
    rest = (line for line in lines if line != "\x1a")  # the end-of-file mark of `copy` of Windows
    start: list[str] = []
    from_start = functools.partial(_remembering, start, rest)

    def body(lines: Iterable[str]) -> Iterator[_TableRecord]:
        records = _records(lines, name, table.separator, table.trims)
        return (record for record in records if record.line > table.line)

    table = layout(from_start, name, separator)
    if "\0" in "".join(table.names):
        raise Malformed(name, table.line, _NOT_TEXT)
    width = _width(table.names)
    for record in itertools.islice(body(from_start()), checked):
        width = max(width, _checked_width(record, len(table.names), name))
    names = unique(table.names[:width])
    for record in body(itertools.chain(start, rest)):
        used = _checked_width(record, len(table.names), name)
        if used > len(names):  # the first value in a column without a name
            names = unique(table.names[:used])
        if used or len(names) == 1:
            yield dict(itertools.zip_longest(names, record.cells[: len(names)]))


def _remembering(start: list[str], rest: Iterator[str]) -> Iterator[str]:
    """Yield the lines that were read so far, and further ones, which are added to them."""
    yield from start
    for line in rest:
        start.append(line)
        yield line


def _checked_width(record: _TableRecord, columns: int, name: str) -> int:
    """Return the width of a record, if it is a row of a table with so many columns."""
    if record.cells[0].startswith("\0"):
        raise Malformed(name, record.line, _NOT_TEXT)
    if record.cells[0].startswith(MARK):
        reason = "another file begins here with a byte order mark; remove it and its header"
        raise Malformed(name, record.line, reason)
    used = _width(record.cells)
    if used > columns:
        raise Malformed(
            name,
            record.line,
            f"the row has {used} cells, but the header has {columns}; {_QUOTING}, or name the "
            "separator in a first line such as sep=;",
        )
    return used


def unique(names: Sequence[str]) -> list[str]:
    """Return names of columns with a number after each repetition.

    >>> unique(["phone", "phone", "phone_2"])
    ['phone', 'phone_3', 'phone_2']
    """
    taken: dict[str, None] = {}
    given = set(names)
    for name in names:
        numbered = (f"{name}_{number}" for number in itertools.count(2))
        free = (other for other in numbered if other not in given and other not in taken)
        taken[next(free) if name in taken else name] = None
    return list(taken)


def layout(lines: Callable[[], Iterator[str]], name: str, separator: str = "") -> Layout:
    """Return the layout of a table from its beginning.

    Each call of `lines` starts at the first line.

    Raises:
        ValueError: it is malformed or ambiguous.
    """
    if len(separator) > 1 or separator in ('"', "\r", "\n"):
        raise ValueError(f"invalid separator {separator!r}: expected one character, such as ';'")
    start = list(itertools.islice(lines(), _SAMPLE))
    first = start[0] if start else ""
    declared = _DECLARED.fullmatch(first)
    separator = separator or (declared[1] if declared else "")
    sample = _QUOTED.sub("", "".join(start))
    marks = separator or [mark for mark in _SEPARATORS if mark in sample]
    table = _best(lines, name, marks) or _candidate(lines, name, separator or ",")[0]
    return table._replace(line_end=first[len(first.rstrip("\r\n")) :] or table.line_end)


def _best(lines: Callable[[], Iterator[str]], name: str, marks: Iterable[str]) -> Layout | None:
    """Return the layout whose separator splits the header, and gives rows of one length."""
    ranked = []
    errors = []
    for mark in marks:
        try:
            table, is_ragged = _candidate(lines, name, mark)
        except Malformed as error:
            errors.append(error)
            continue
        if len(table.names) > 1:
            # The lowest rank wins: any separator before `|`, then even rows, then the earliest
            # header.
            ranked.append(((mark == "|", is_ragged, table.line), table))

    if not ranked:
        if errors:  # the separator that was read furthest is the likeliest
            raise max(errors, key=lambda error: error.line)
        return None

    top = min(rank for rank, _ in ranked)
    best = [table for rank, table in ranked if rank == top]
    if len(best) > 1:
        shown = " or ".join(repr(table.separator) for table in best)
        raise ValueError(
            f"{name}: the columns are separated by {shown}: add the line sep=; above the header"
        )
    return best[0]


def _candidate(
    lines: Callable[[], Iterator[str]], name: str, separator: str
) -> tuple[Layout, bool]:
    """Return the layout with a separator, and whether its first rows differ in length."""

    def sample(trims: bool) -> list[_TableRecord]:
        records = _records(lines(), name, separator, trims)
        return list(itertools.islice((r for r in records if _width(r.cells)), _SAMPLE))

    records = sample(trims=False)
    title = _title(records, name)
    if not records:
        return Layout(separator, []), False
    names = records[title].cells
    trims = False
    if len(names) > 1 and all(cell[:1] == " " for cell in names[1:]):
        trimmed = sample(trims=True)
        if trimmed[title].cells != names:  # else the spaces are in quotes
            records = trimmed
            trims = True
    is_ragged = len({len(record.cells) for record in records[title:]}) > 1
    return Layout(separator, records[title].cells, records[title].line, trims), is_ragged


def _records(
    lines: Iterable[str], name: str, separator: str, trims: bool
) -> Iterator[_TableRecord]:
    """Yield the records except blank lines and `sep=`."""
    csv.field_size_limit(sys.maxsize)
    rest = iter(lines)
    first = next(rest, "")
    kept = itertools.chain(["\n" if _DECLARED.fullmatch(first) else first], rest)
    reader = csv.reader(kept, delimiter=separator, skipinitialspace=trims, strict=True)
    line = 1
    try:
        for cells in reader:
            if cells:
                yield _TableRecord(line, reader.line_num, cells)
            line = reader.line_num + 1
    except csv.Error as error:
        reason = f'invalid CSV ({error}); close each quoted cell, and write " in it as ""'
        raise Malformed(name, line, reason) from None


def _width(cells: Sequence[str]) -> int:
    """Return the number of cells without the blank ones at the end."""
    width = len(cells)
    while width and not cells[width - 1].strip():
        width -= 1
    return width


def _title(records: Sequence[_TableRecord], name: str) -> int:
    """Return the number of records that are a title above the header; 0 if there is none.

    A title has lines with a single value, and a header has different names. They count as such
    if an empty line is between them, or if other signs agree, such as a column of numbers below.

    Raises:
        ValueError: these lines may as well be the beginning of a table with one column.
    """
    above = list(itertools.takewhile(lambda record: _width(record.cells) == 1, records))
    if not above or len(above) == len(records):
        return 0

    header, *body = records[len(above) :]
    names = [cell for cell in header.cells if cell]
    if len(set(names)) < 2 or _NUMBER.fullmatch(names[0]):
        return 0

    is_table = bool(body) and all(len(record.cells) > 1 for record in body)
    is_caption = bool(_CAPTION.search(above[0].cells[0]))
    is_evident = is_table and (is_caption or _has_numeric_column(header, body))
    if len(above) > max(len(body), 1) and not is_evident:
        return 0

    # Spreadsheets fill up the row of a title with separators, but also a header with unnamed
    # columns.
    is_filled = len(above[0].cells) > 1
    if header.line > above[-1].last_line + 1 or (is_filled and is_caption):
        return len(above)
    if not is_table and not is_filled:
        return 0

    if not is_evident or any(map(_NUMBER.fullmatch, names)):
        remedy = "name each column in the header" if is_filled else _QUOTING
        raise Malformed(
            name,
            header.line,
            f"the row has {len(header.cells)} cells, but the line above it has one; put an empty "
            f"line below a title, or {remedy}",
        )
    return len(above)


def _has_numeric_column(header: _TableRecord, body: Sequence[_TableRecord]) -> bool:
    columns = zip(*(record.cells for record in (header, *body)), strict=False)
    return any(all(map(_NUMBER.fullmatch, column[1:])) for column in columns)


def keys_of(items: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the keys of objects, in the order in which they first appear."""
    return list(dict.fromkeys(key for item in items for key in item))


def header(keys: Sequence[str]) -> str:
    """Return the first row, after the byte-order mark without which Excel does not read UTF-8.

    >>> header(["id", "=socket"])
    "\\ufeffid,'=socket\\r\\n"
    """
    return MARK + _line([cell_text(key) for key in keys], Layout(",", []), _SEPARATORS)


def header_line(table: Layout) -> str:
    """Return the header of a table, quoted so that its separator is evident."""
    return _line(table.names, table, _SEPARATORS)


def rows(items: Iterable[Mapping[str, Any]], keys: Sequence[str]) -> str:
    """Return a row for each object, with its values under these keys.

    >>> rows([{"a": "=1+1", "b": -1}, {"a": None, "b": True}], ["a", "b"])
    "'=1+1,-1\\r\\n,true\\r\\n"
    """
    form = Layout(",", [])
    return "".join(_line([cell_text(item.get(key)) for key in keys], form) for item in items)


def continuation(items: Sequence[Mapping[str, Any]], table: Layout, protect: bool) -> str:
    """Return the rows of objects for the end of a table, and a header if it has none yet.

    Without `protect`, texts that look like formulas get no apostrophe.

    Raises:
        ValueError: a key is not a column of the table.
    """
    keys = keys_of(items)
    names = table.names or [cell_text(key, protect) for key in keys]
    if not names:
        raise ValueError("the rows have no columns")

    places = {name: place for place, name in enumerate(unique(names))}
    columns = {key: places.get(key, places.get(cell_text(key))) for key in keys}
    by_place = {place: key for key, place in columns.items()}
    for key, place in columns.items():
        if place is None or by_place[place] != key:
            raise ValueError(
                f'the file has no column "{key}", only {", ".join(places)}; '
                "remove the key, or add the column to the file"
            )

    ordered = [by_place.get(place) for place in range(len(names))]
    return ("" if table.names else _line(names, table, _SEPARATORS)) + "".join(
        _line(["" if key is None else cell_text(item.get(key), protect) for key in ordered], table)
        for item in items
    )


def cell_text(value: Any, protect: bool = True) -> str:
    """Return a value as a cell: texts as they are, None as nothing, everything else as JSON."""
    if value is None:
        return ""
    if isinstance(value, str):
        return f"'{value}" if protect and value.startswith(_FORMULA) else value
    return dump_as_written(value, **_COMPACT) if has_noted_digits() else _json(value)


def _line(cells: Sequence[str], table: Layout, marks: str = "") -> str:
    """Return a row; cells with one of `marks` are quoted, too, so that the separator is evident."""
    if len(cells) == 1:
        marks = _SEPARATORS
    # `csv.writer` leaves line breaks unquoted that are not part of its line end.
    special = re.compile(f'^ |["\r\n{re.escape(table.separator + marks)}]').search
    quoted = ['"' + cell.replace('"', '""') + '"' if special(cell) else cell for cell in cells]
    return (table.separator.join(quoted) or '""') + table.line_end
