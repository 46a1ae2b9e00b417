import io

import pytest

from flowctl.cli.frame.line_input import open_input
from flowctl.cli.frame.piping import ids_of, lines_of, payloads_of
from flowctl.errors import InvalidInput
from flowctl.services.calls.calls import bytes_payload, json_payload


class Piped(io.TextIOWrapper):
    def __init__(self, text: str = "") -> None:
        super().__init__(io.BytesIO(text.encode()))

    def isatty(self) -> bool:
        return False


class Screen(Piped):
    def isatty(self) -> bool:
        return True


def test_lines_come_from_the_data_or_from_stdin(monkeypatch: pytest.MonkeyPatch) -> None:
    assert list(lines_of(open_input("1\n\n 2 \n"))) == ["1", "", " 2 "]
    monkeypatch.setattr("sys.stdin", Piped("3\n\n4"))
    assert list(lines_of(open_input("-"))) == ["3", "", "4"]
    monkeypatch.setattr("sys.stdin", Screen())
    with pytest.raises(InvalidInput, match="nothing was piped in"):
        lines_of(open_input(None))


def test_a_line_that_cannot_be_read_is_named() -> None:
    lines = payloads_of(open_input("1\n \nx"), json_payload)
    assert next(lines).body == b"1"
    with pytest.raises(InvalidInput, match=r"^line 3: the data is not JSON"):
        next(lines)


def test_lines_split_only_at_real_line_endings() -> None:
    text = '"a\u2028b\x85"\r\n2\r3'
    assert [payload.body.decode() for payload in payloads_of(open_input(text), json_payload)] == [
        '"a\u2028b\x85"',
        "2",
        "3",
    ]
    assert [payload.body for payload in payloads_of(open_input("\udcff\n1"), bytes_payload)] == [
        b"\xff",
        b"1",
    ]


def test_ids_are_read_as_send_writes_them() -> None:
    assert list(ids_of(["abc", "call/def ", '{"id":"ghi","socket":"a.b"}'])) == [
        "abc",
        "def",
        "ghi",
    ]
    with pytest.raises(InvalidInput, match="expected a call ID"):
        list(ids_of(['{"socket":"a.b"}']))
