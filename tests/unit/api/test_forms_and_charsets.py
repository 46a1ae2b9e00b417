"""The limits of multipart forms, and bodies whose encoding is not declared."""

import json

import pytest

from flowctl.errors import InvalidInput, TooLarge
from flowctl.services.calls.http_bodies import FORM, MAX_FIELDS, MULTIPART, payload_of

KIND = f"{MULTIPART}; boundary=b"
FIELD = b"--b\r\nContent-Disposition: form-data; name=a\r\n\r\nx\r\n"
END = b"--b--"


def test_a_form_has_a_limited_number_of_fields() -> None:
    assert json.loads(payload_of(FIELD * MAX_FIELDS + END, KIND).body) == {"a": ["x"] * MAX_FIELDS}
    with pytest.raises(TooLarge, match="1,000 fields"):
        payload_of(FIELD * (MAX_FIELDS + 1) + END, KIND)


def test_a_long_header_of_a_field_is_refused() -> None:
    with pytest.raises(InvalidInput, match="the form is damaged"):
        payload_of(FIELD.replace(b"name=a", b"name=" + b"a" * 5000) + END, KIND)


def test_text_before_and_after_the_fields_is_ignored() -> None:
    assert json.loads(payload_of(b"before\r\n" + FIELD + END + b"\r\nafter", KIND).body) == {
        "a": "x"
    }


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_a_text_is_read_with_or_without_its_mark(encoding: str) -> None:
    assert json.loads(payload_of("Zoë".encode(encoding), "text/plain").body) == "Zoë"


def test_a_nul_in_a_field_does_not_make_it_utf_16() -> None:
    assert json.loads(payload_of(b"name=a%00", FORM).body) == {"name": "a\0"}


def test_a_text_in_a_code_page_is_refused_with_its_line() -> None:
    with pytest.raises(InvalidInput, match="line 2, column 3 of the text: the byte 0xEB") as caught:
        payload_of("name\nZoë".encode("cp1252"), "text/plain")
    assert "name its charset" in caught.value.remedy
