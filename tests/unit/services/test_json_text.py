"""JSON as people type and save it: read exactly, or refused with the cause."""

import pytest

from flowctl.errors import InvalidInput
from flowctl.services.calls.json_text import normalize


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
def test_the_encoding_is_that_of_the_bytes(encoding: str) -> None:
    text = '{"id": 12345678901234567890, "zip": "01234", "city": "Zürich"}'
    assert normalize(text.encode(encoding)) == text.encode()


@pytest.mark.parametrize(
    ("text", "reason", "remedy"),
    [
        ("", "column 1: it is empty", "write null"),
        ("{'a': 1}", "column 2: expecting property name enclosed in double quotes", "--text"),
        ("\u201cx\u201d", "column 1: expecting value, found U+201C (left double quot", "--text"),
        ("```json\n{}\n```", "line 1, column 1: expecting value", "--text"),
        ('{"a": 1,}', "column 8: illegal trailing comma", "--text"),
        ('{\n  "a": 1, // one\n}', "line 2, column 11: expecting property name", "--text"),
        ('{"a":\u00a01}', "column 6: expecting value, found U+00A0 (no-break space)", "--text"),
        ("[None]", "column 2: expecting value", "--text"),
        ("[1, NaN]", "NaN is not valid JSON", "write text as"),
        ("tea", "column 1: expecting value", "--text"),
        ('[{"a": 1},', "column 11: the value is not complete", "each value on one line"),
        ('"\\ud800"', "is half a character", "remove it"),
        (b'\n"caf\xe9"', "line 2, column 5: the byte 0xE9 is not UTF-8", "--bytes"),
    ],
)
def test_invalid_json_is_rejected_with_its_cause(
    text: str | bytes, reason: str, remedy: str
) -> None:
    with pytest.raises(InvalidInput) as caught:
        normalize(text)
    assert caught.value.message.startswith("the data is not JSON: ")
    assert reason in caught.value.message
    assert remedy in caught.value.remedy
