"""CSV that spreadsheets open as it is meant: no text becomes a formula, numbers stay numbers."""

import csv
import io
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.output import show_rows
from flowctl.portable.formats import tables


def cell(value: object) -> str:
    text = tables.rows([{"other": 1, "value": value}], ["other", "value"])
    ((_, found),) = csv.reader(io.StringIO(text, newline=""))
    return found


@pytest.mark.parametrize("start", ["=", "+", "-", "@", "\t", "\r", "\n"])
def test_text_is_not_written_as_a_formula(start: str) -> None:
    text = start + 'HYPERLINK("http://x","a,b")'
    assert cell(text) == f"'{text}"
    assert cell(f"a{text}") == f"a{text}"


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (-5, "-5"),
        (-0.5, "-0.5"),
        (True, "true"),
        (None, ""),
        ("", ""),
        ({"a": ["=1"]}, '{"a":["=1"]}'),
    ],
)
def test_other_values_are_unchanged(value: object, text: str) -> None:
    assert cell(value) == text


def test_texts_round_trip() -> None:
    for text in ('a "quoted" word', "two\r\nlines", "one, two", " spaces ", "\u20ac\U0001f600"):
        assert cell(text) == text


def test_lines_end_as_the_standard_says() -> None:
    assert tables.header(["a", "b"]) == "\ufeffa,b\r\n"
    assert tables.rows([{"a": "x,y"}, {"b": 2}], ["a", "b"]) == '"x,y",\r\n,2\r\n'


def test_header_is_not_written_as_a_formula() -> None:
    assert tables.header(["=1+1", "a"]) == "\ufeff'=1+1,a\r\n"


TEXTS = st.text('ab1 ,;|\t"\r\n=', min_size=1).filter(str.strip)


@pytest.mark.slow
@given(st.lists(TEXTS, min_size=1, max_size=3, unique=True), st.sampled_from(",;\t"), st.data())
def test_tables_round_trip(keys: list[str], mark: str, data: st.DataObject) -> None:
    items = data.draw(st.lists(st.fixed_dictionaries(dict.fromkeys(keys, TEXTS)), min_size=1))
    text = tables.continuation(items, tables.Layout(mark, []), protect=False)
    assert list(tables.read(text, "a.csv")) == items


def test_the_command_line_writes_times_as_in_json(capsys: pytest.CaptureFixture[str]) -> None:
    show_rows([{"at": datetime(2024, 1, 2, tzinfo=UTC)}], Flags())
    assert capsys.readouterr().out == "\ufeffat\r\n2024-01-02T00:00:00Z\r\n"
