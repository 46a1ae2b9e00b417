"""CSV as spreadsheets save it and as people type it."""

import gzip
import io
import itertools
import operator

import pytest

from flowctl.portable.formats import charsets, tables

CLEAN = 'id,name,price\n1,"Äpfel, rot",2.5\n2,"a;b",3\n'
ROWS = [
    {"id": "1", "name": "Äpfel, rot", "price": "2.5"},
    {"id": "2", "name": "a;b", "price": "3"},
]
SEMICOLONS = 'id;name;price\n1;Äpfel, rot;2.5\n2;"a;b";3\n'


def rows(text: str) -> list[dict[str, str | None]]:
    return list(tables.read(text, "a.csv"))


@pytest.mark.parametrize(
    "text",
    [
        CLEAN,
        "\ufeff" + CLEAN,
        CLEAN.replace("\n", "\r\n"),
        CLEAN.replace("\n", "\r"),
        SEMICOLONS,
        "sep=;\r\n" + SEMICOLONS,
        SEMICOLONS.replace('"a;b"', "a%b").replace(";", "\t").replace("%", ";"),
        '"id","name","price"\n"1","Äpfel, rot","2.5"\n"2","a;b","3"',
        "\n\n" + CLEAN.replace("\n", "\n,,\n\n"),
        "Prices 2024\n\n" + CLEAN,
        "Prices\n" + CLEAN,
        SEMICOLONS.replace('"a;b"', "a%b").replace(";", "|").replace("%", ";"),
        "Prices 2024,,\n" + CLEAN,
        'id, name, price\n1, "Äpfel, rot", 2.5\n2, a;b, 3\n',
        "Prices, 2024\n" + SEMICOLONS,
        CLEAN.replace("\n", ",,\n"),
        "Prices,,\n" + CLEAN,
        CLEAN + "\x1a",
    ],
    ids=lambda text: ascii(text)[:30],
)
def test_every_form_gives_the_same_rows(text: str) -> None:
    assert rows(text) == ROWS


def test_several_lines_above_the_header_are_skipped() -> None:
    text = "# Exported: 2024-05-01\n# Source: shop\n" + CLEAN + "3,c,4\n4,d,5\n"
    assert rows(text)[:2] == ROWS


def test_decimal_commas_stay_in_their_column() -> None:
    text = "name;price\nred;2,5\nblue;3,75\n"
    assert rows(text) == [{"name": "red", "price": "2,5"}, {"name": "blue", "price": "3,75"}]


def test_single_column_is_not_taken_for_a_title() -> None:
    assert rows("id\n1\n2\n") == [{"id": "1"}, {"id": "2"}]
    assert rows('id\n1,\n""\n"2;x"\n') == [{"id": "1"}, {"id": ""}, {"id": "2;x"}]
    assert rows("note\na; b\nc\nd\n") == [{"note": "a; b"}, {"note": "c"}, {"note": "d"}]
    assert rows("") == rows("id,name\n") == []


def test_two_possible_separators_are_refused_until_one_is_declared() -> None:
    text = "a,b;c\n1,2;3\n"
    with pytest.raises(ValueError, match="separated by ',' or ';': add the line sep=;"):
        rows(text)
    assert rows("sep=,\n" + text) == [{"a": "1", "b;c": "2;3"}]


@pytest.mark.parametrize(
    ("encoding", "charset"),
    [
        ("utf-8", ""),
        ("utf-8-sig", ""),
        ("utf-16", ""),
        ("utf-16", "utf-8"),
        ("cp1252", "cp1252"),
    ],
)
def test_the_encoding_is_that_of_the_mark_or_the_declared_one(encoding: str, charset: str) -> None:
    assert rows(charsets.decode(CLEAN.encode(encoding), "a.csv", charset)) == ROWS


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("price\n12,5\n7,25\n", "2: the row has 2 cells, but the header has 1"),
        ("unit price\n-12,5\n7,25\n8,5\n", "2: the row has 2 cells"),
        ("id,name,city\n1,Lopez, Ana,Madrid\n2,Ben,Leeds\n", "2: the row has 4 cells"),
        ('a,b\n"1\n2",3\n' + "4,5\n" * 200 + "6,7,8\n", "204: the row has 3 cells"),
        ("full name\nLopez, Ana\nSmith, Ben\nLee, Cy\n", "2: the row has 2 cells"),
        ("name\nAna\nLopez, Ana\nBen\nCy\n", "3: the row has 2 cells"),
        ("name\nAna\nBen\n\nLopez, Ana\n", "5: the row has 2 cells"),
        ("name,tags\nAna,a;b\nLee, Cy,c;d\nBen,e;f\n", "3: the row has 3 cells"),
        ('id,name\n1,"Ana\n2,Ben\n', "2: invalid CSV"),
        ('id;name\n1;"Big" Ben\n', "2: invalid CSV"),
        ("name,\nAna,new\nBen,old\n", "2: .* or name each column"),
        ("name,\nAna,new\n", "2: .* or name each column"),
        ("name,\nAna,\nBen,left\nCy,\nDi,\n", "3: .* or name each column"),
        ("PK\x03\x04\x14\0\0\0", "1: NUL bytes"),
        (CLEAN + "\0\0\0", "4: NUL bytes"),
        (CLEAN + "\ufeff" + CLEAN, "4: another file begins here"),
    ],
    ids=lambda text: ascii(text)[:30],
)
def test_lossy_input_is_rejected_before_the_first_row(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=f"^a.csv:{message}"):
        next(tables.read(text, "a.csv"))


@pytest.mark.parametrize("content", [gzip.compress(b"a,b", mtime=0), b"PK\x03\x04\x14\0\xa4"])
def test_compressed_files_are_refused(content: bytes) -> None:
    message = r"^a.csv:1:\d: the byte .* is not UTF-8; save it as UTF-8$"
    with pytest.raises(charsets.Undecodable, match=message):
        charsets.decode(content, "a.csv")
    with pytest.raises(charsets.Undecodable, match=message):
        list(charsets.lines(io.BytesIO(content), "a.csv"))


def test_repeated_and_unnamed_columns_keep_their_values() -> None:
    assert rows(",phone,phone,\n0,111,222,x\n") == [
        {"": "0", "phone": "111", "phone_2": "222", "_2": "x"}
    ]


def test_cells_arrive_unchanged() -> None:
    for cell in ("x" * 140_000, "a\r\nb\rc\nd", "a\u2028b\x0cc", " 007 ", 'a "b"'):
        quoted = cell.replace('"', '""')
        assert rows(f'id," text"\r\n1,"{quoted}"\r\n') == [{"id": "1", " text": cell}]


def test_stream_reads_only_the_beginning_before_its_first_row() -> None:
    lines = iter(["a,b,\n", *["1,2,\n"] * 5000, "3,4,5\n", "6,7,8,9\n"])
    found = tables.stream(lines, "a.csv")
    assert next(found) == {"a": "1", "b": "2"}
    assert operator.length_hint(lines) > 3900
    assert list(itertools.islice(found, 4999, 5000)) == [{"a": "3", "b": "4", "": "5"}]
    with pytest.raises(tables.Malformed, match=r"a\.csv:5003: the row has 4 cells"):
        next(found)
