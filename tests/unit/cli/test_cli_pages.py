"""Listings that come in pages: the same text as a whole one, and each page written before the next is read."""

import csv
import io
import json
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
import yaml

from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.output import json_text, show_lines, show_pages, show_rows, show_table
from flowctl.errors import InvalidInput
from flowctl.output.render.basics.table import Field, Table, build, listing
from flowctl.output.render.basics.yaml import to_yaml

NOW = datetime(2026, 11, 5, tzinfo=UTC)
FIELDS = (
    Field("name", lambda thing: thing[0]),
    Field("value", lambda thing: thing[1]),
)
THINGS = [
    ("a", 1),
    ("b", {"deep": ["ü", "two\nlines\n"], "empty": []}),
    ("c", None),
    ("d", "-1"),
    ("e", 0.5),
]


def table(*things: object) -> Table:
    return build("things", FIELDS, things, NOW, name=lambda thing: thing[0])


PAGES = [table(*THINGS[:2]), table(), table(*THINGS[2:])]
WHOLE = table(*THINGS)


@pytest.mark.parametrize("pages", [PAGES, [WHOLE], [table()]], ids=["pages", "one", "empty"])
def test_a_document_is_the_same_in_pages(
    capsys: pytest.CaptureFixture[str], pages: list[Table]
) -> None:
    whole = table() if pages == [table()] else WHOLE
    show_pages(pages, Flags(output=OutputFormat.JSON))
    assert capsys.readouterr().out == json_text(listing(whole))
    show_pages(pages, Flags(output=OutputFormat.YAML))
    text = capsys.readouterr().out
    assert text == to_yaml(listing(whole))
    assert yaml.safe_load(text) == json.loads(json_text(listing(whole)))


@pytest.mark.parametrize(
    "output", [item for item in OutputFormat if item not in (OutputFormat.TABLE, OutputFormat.WIDE)]
)
def test_a_page_is_written_before_the_next_is_read(
    capsys: pytest.CaptureFixture[str], output: OutputFormat
) -> None:
    written = []

    def pages() -> Iterator[Table]:
        for name, value in THINGS:
            yield table((name, value))
            written.append(capsys.readouterr().out)

    show_pages(pages(), Flags(output=output))
    assert len(written) == len(THINGS)
    for (name, _), text in zip(THINGS, written, strict=True):
        assert name in text


def test_sort_and_filter_go_over_all_pages(capsys: pytest.CaptureFixture[str]) -> None:
    show_pages(PAGES, Flags(output=OutputFormat.NAME, sort="-name", filter="!name=c"))
    assert capsys.readouterr().out.split() == ["e", "d", "b", "a"]


def test_jq_gets_the_whole_document(capsys: pytest.CaptureFixture[str]) -> None:
    pytest.importorskip("jq")
    show_pages(PAGES, Flags(output=OutputFormat.JSON, jq=".items | length"))
    assert capsys.readouterr().out == "5\n"
    show_pages(PAGES, Flags(output=OutputFormat.JSONL, jq=".name"))
    assert capsys.readouterr().out.split() == list("abcde")


def test_a_table_for_people_keeps_its_footer(capsys: pytest.CaptureFixture[str]) -> None:
    page = build("things", FIELDS, THINGS, NOW, name=str, footer="Page 1 of 3 of 15 total records")
    show_table(page, Flags())
    assert capsys.readouterr().err == "Page 1 of 3 of 15 total records\n"


def test_csv_has_one_header_before_all_pages(capsys: pytest.CaptureFixture[str]) -> None:
    show_pages(PAGES, Flags(output=OutputFormat.CSV))
    first, *rows = csv.reader(io.StringIO(capsys.readouterr().out, newline=""))
    assert first == ["\ufeffname", "value"]
    assert [name for name, _ in rows] == list("abcde")
    assert json.loads(rows[1][1]) == THINGS[1][1]
    show_pages(PAGES, Flags(output=OutputFormat.CSV, headers=False, columns="value,name"))
    assert capsys.readouterr().out.startswith("1,a\r\n")
    show_pages([table()], Flags(output=OutputFormat.CSV))
    assert capsys.readouterr().out == "\ufeffname,value\r\n"


def test_csv_cannot_follow(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(InvalidInput, match="cannot follow"):
        show_lines([{"a": 1}], Flags(output=OutputFormat.CSV))
    assert capsys.readouterr().out == ""


def test_csv_is_utf8_whatever_the_terminal_is(monkeypatch: pytest.MonkeyPatch) -> None:
    raw = io.BytesIO()
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(raw, encoding="latin-1"))
    show_table(table(("\u20ac", 1)), Flags(output=OutputFormat.CSV))
    assert raw.getvalue() == b"\xef\xbb\xbfname,value\r\n\xe2\x82\xac,1\r\n"


def test_values_of_any_type_are_rows_of_csv(capsys: pytest.CaptureFixture[str]) -> None:
    show_rows([{"a": 1}, 7, "=1", {"b": [2]}], Flags(output=OutputFormat.CSV))
    assert capsys.readouterr().out == "\ufeffa,value,b\r\n1,,\r\n,7,\r\n,'=1,\r\n,,[2]\r\n"
    show_rows([], Flags(output=OutputFormat.CSV))
    assert capsys.readouterr().out == ""
