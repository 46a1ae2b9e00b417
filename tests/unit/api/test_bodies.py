"""Bodies of requests become values."""

import base64
import json

import pytest
from urllib3 import encode_multipart_formdata

from flowctl.errors import FlowError, InvalidInput, TooLarge
from flowctl.model.calls.values import BYTES
from flowctl.services.calls.http_bodies import FORM, MULTIPART, UnsupportedType, payload_of

XML = '<?xml version="1.0" encoding="ISO-8859-1"?><a>ä</a>'


@pytest.mark.parametrize(
    ("body", "kind", "value"),
    [
        (b"From=anna&Body=hi+%C3%A4%2B&empty=&n=1&n=2\n", FORM, {"From": "anna", "Body": "hi ä+", "empty": "", "n": ["1", "2"]}),
        (b"a=%E4", f"{FORM}; charset=ISO-8859-1", {"a": "ä"}),
        (b'{"a": "b=c"}', FORM, {"a": "b=c"}),
        (b' "b=c"', FORM, "b=c"),
        ('"b=c"'.encode("utf-16"), FORM, "b=c"),
        (b"7", FORM, 7),
        (b'"\xe4"', "Application/JSON; Charset=latin1", "ä"),
        (b"", "application/json; charset=utf-8", None),
        (XML.encode("latin1"), "application/soap+xml", XML),
        (XML.encode(), 'text/xml; charset="utf-8"', XML),
        (XML.encode("utf-16"), "application/xml", XML),
        ("a;ä\r\n".encode("utf-8-sig"), "text/csv", "a;ä\r\n"),
    ],
)  # fmt: skip
def test_a_body_is_read_by_its_type(body: bytes, kind: str, value: object) -> None:
    assert json.loads(payload_of(body, kind).body) == value


def test_other_types_are_bytes() -> None:
    found = payload_of(b"\x89PNG", "image/png")
    assert (found.body, found.content_type) == (b"\x89PNG", BYTES)


def test_an_upload_keeps_every_byte() -> None:
    content = bytes(range(256)) + b"\r\n--\r\n\r\n"
    fields = [("note", "ä\r\n"), ("file", ("März.bin", content, "image/png")), ("note", "")]
    assert json.loads(payload_of(*encode_multipart_formdata(fields)).body) == {  # type: ignore[arg-type]
        "note": ["ä\r\n", ""],
        "file": {
            "filename": "März.bin",
            "content_type": "image/png",
            "content": base64.b64encode(content).decode(),
        },
    }


@pytest.mark.parametrize(
    ("head", "content", "filename"),
    [
        ("filename=a", "hi", "a"),
        ("name=file; filename=Marz; filename*=utf-8''M%C3%A4rz", "hi", "März"),
        ("name=file; filename=a\r\nContent-Transfer-Encoding: Base64", "aG\r\nk=", "a"),
        ("name=file; filename=a\r\nContent-Transfer-Encoding: quoted-printable", "h=69", "a"),
    ],
)
def test_uploads_of_other_libraries_are_read(head: str, content: str, filename: str) -> None:
    body = f"--b\r\nContent-Disposition: form-data; {head}\r\n\r\n{content}\r\n--b--".encode()
    assert json.loads(payload_of(body, f"{MULTIPART}; boundary=b").body) == {
        "file": {"filename": filename, "content_type": "text/plain", "content": "aGk="}
    }


@pytest.mark.parametrize(
    ("body", "kind", "error", "text"),
    [
        (b"a=%E4", FORM, InvalidInput, "not UTF-8"),
        (b"hello", FORM, InvalidInput, "not JSON"),
        (b"a=1&" * 1001, FORM, TooLarge, "1,000 fields"),
        (b"a", "text/plain; charset=base64", UnsupportedType, "unknown charset"),
        (b"a", "text/plain; charset=punycode", UnsupportedType, "unknown charset"),
        (b"+2AA-", "text/plain; charset=utf-7", InvalidInput, "not utf-7"),
        (b"--b\r\n\r\nx", f"{MULTIPART}; boundary=b", InvalidInput, "does not end"),
        (b"--b\r\n\r\nx\r\n--b--", f"{MULTIPART}; boundary=b", InvalidInput, "no name"),
        (
            b"--b\r\nContent-Disposition: form-data; name=a\r\nContent-Transfer-Encoding: base64\r\n\r\n!\r\n--b--",
            f"{MULTIPART}; boundary=b",
            InvalidInput,
            "not valid base64",
        ),
        (b"--\r\n----", MULTIPART, InvalidInput, "boundary"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_damaged_body_is_refused(
    body: bytes, kind: str, error: type[FlowError], text: str
) -> None:
    with pytest.raises(error, match=text):
        payload_of(body, kind)
