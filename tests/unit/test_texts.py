"""Text files and pipes in the encodings that people's programs write."""

import io
from pathlib import Path

import pytest

from flowctl.base.text import texts
from flowctl.errors import NotText
from flowctl.portable.formats import charsets

TEXT = '{"name": "Zoë"}\n{"price": "5 €"}\n'


@pytest.mark.parametrize(
    "encoding",
    ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le"],
)
def test_text_with_a_detectable_encoding_is_read(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "a.jsonl"
    file.write_bytes(TEXT.encode(encoding))
    assert texts.read(file) == TEXT
    with file.open("rb") as stream:
        assert list(texts.lines(stream, "a")) == TEXT.splitlines()
        assert not stream.closed
    assert list(texts.lines(io.BytesIO(TEXT.encode(encoding)), "a")) == TEXT.splitlines()


def test_opposite_endian_byte_order_mark_is_read() -> None:
    assert texts.decode(b"\xfe\xff" + TEXT.encode("utf-16-be"), "a") == TEXT


def test_a_code_page_is_refused_with_place_and_remedy() -> None:
    content = "a: ü\nb: \tZürich é\n".encode().replace("ü".encode(), b"\xfc")
    with pytest.raises(NotText) as caught:
        texts.decode(content, "a.yaml")
    error = caught.value
    assert str(error) == "a.yaml:1:4: the byte 0xFC is not UTF-8"
    assert error.remedy == "save it as UTF-8"
    with pytest.raises(NotText, match=r"^a:2:6: the byte 0xFC"):
        texts.decode(content.replace(b"\xfc", "ü".encode(), 1), "a")


def test_a_mark_does_not_shift_the_place_of_a_damaged_byte() -> None:
    content = "a\nb: ".encode("utf-8-sig") + b"\xfc"
    with pytest.raises(NotText, match=r"^a:2:4: the byte 0xFC is not UTF-8$"):
        texts.decode(content, "a")
    with pytest.raises(NotText, match=r"^a:2:4: the byte 0xFC is not UTF-8$"):
        list(texts.lines(io.BytesIO(content), "a"))


@pytest.mark.parametrize("mark", ["", charsets.MARK])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_text_is_written_like_its_file(encoding: str, mark: str) -> None:
    content = (mark + TEXT).encode(encoding)
    assert texts.decode(content, "a") == TEXT
    assert charsets.encode(TEXT, content) == content
    assert charsets.encode("é\n", content, appended=True) == "é\n".encode(encoding)


def test_lines_before_a_damaged_one_are_read() -> None:
    found = texts.lines(io.BytesIO("1\n\r\n\u20282 é\n".encode() + b'"caf\xe9"\n'), "stdin")
    assert [next(found), next(found), next(found)] == ["1", "", "\u20282 é"]
    with pytest.raises(NotText, match=r"^stdin:4:5: the byte 0xE9 is not UTF-8"):
        next(found)


def test_damaged_utf_16_is_refused() -> None:
    content = "é\n".encode("utf-16-le") + b"\x00\xdc"
    with pytest.raises(NotText, match=r"^a:2:1: .* is not UTF-16"):
        texts.decode(b"\xff\xfe" + content, "a")
    with pytest.raises(NotText, match="is not UTF-16"):
        list(texts.lines(io.BytesIO(b"\xff\xfe" + content), "a"))
