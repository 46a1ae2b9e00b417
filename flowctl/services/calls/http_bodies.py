"""The body of an HTTP request as a value: JSON, the fields of a form, text, or bytes."""

import base64
import binascii
import gzip
import io
import re
import zlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from email.message import Message as MimeHeaders
from email.utils import collapse_rfc2231_value
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from python_multipart.exceptions import FormParserError
from python_multipart.multipart import MultipartParser, MultipartState

from flowctl.errors import InvalidInput, TooLarge
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import JSON
from flowctl.portable.formats import charsets, json_values
from flowctl.services.calls import calls

if TYPE_CHECKING:
    from python_multipart.multipart import MultipartCallbacks

FORM, MULTIPART = "application/x-www-form-urlencoded", "multipart/form-data"
MAX_FIELDS = 1000
_MAX_HEADER = 4096
"""Bytes of a header of a field, and characters of a content type."""
_NO_CHARSETS = ("idna", "punycode", "unicode-escape", "raw-unicode-escape", "undefined")
"""Codecs of Python that no document has; some take quadratic time."""
_XML_CHARSET = re.compile(rb"""<\?xml[^>]{0,200}?encoding\s*=\s*["']([\w.-]+)""")
_FIELDS = re.compile(rb"""[^\s{\["'=\xef\xfe\xff\0][^=]*=""")
"""The beginning of a form. curl gives every body the type of forms, also JSON."""
_ReadJson = Callable[[str | bytes], Payload]


class UnsupportedType(InvalidInput):
    """The server, or the function, cannot read a body of this type."""


@dataclass
class _Part:
    """A field of a multipart form."""

    headers: MimeHeaders = field(default_factory=MimeHeaders)
    content: bytearray = field(default_factory=bytearray)


def decompress(body: bytes, encoding: str, limit: int) -> bytes:
    """Return a body without its `Content-Encoding`.

    Raises:
        UnsupportedType: the encoding is not gzip.
        InvalidInput: the body is damaged.
        TooLarge: it has more than `limit` bytes.
    """
    name = encoding.strip().lower()
    if name in ("", "identity"):
        return body
    if name not in ("gzip", "x-gzip"):
        raise UnsupportedType(f'cannot read Content-Encoding "{name}"', remedy="use gzip, or none")

    try:
        plain = gzip.GzipFile(fileobj=io.BytesIO(body)).read(limit + 1)
    except (OSError, EOFError, zlib.error) as error:
        raise InvalidInput(
            f"the body is not valid gzip: {error}", remedy="compress it, or omit Content-Encoding"
        ) from error

    if len(plain) > limit:
        raise TooLarge(
            f"the decompressed request is larger than {limit:,} bytes",
            remedy="send a path or URL of the data",
        )
    return plain


def is_form(body: bytes, content_type: str) -> bool:
    """Return whether a body has fields in the syntax of URLs."""
    return content_type.lower().startswith(FORM) and bool(_FIELDS.match(body))


def is_text_or_bytes(content_type: str) -> bool:
    """Return whether `payload_of` returns such a body as one text, or unchanged."""
    kind = _media_type(content_type)
    return not (kind in ("", JSON, FORM, MULTIPART) or kind.endswith("+json"))


def payload_of(
    body: bytes, content_type: str, read_json: _ReadJson = calls.json_payload
) -> Payload:
    """Return the value of a body.

    >>> payload_of(b"a=1&b=%C3%A4&a=2", FORM).body.decode(), payload_of(b"<a/>", "text/xml").body
    ('{"a": ["1", "2"], "b": "ä"}', b'"<a/>"')

    Raises:
        InvalidInput: the body is not what its type says.
        UnsupportedType: its charset is unknown.
        TooLarge: a form has more than `MAX_FIELDS` fields.
    """
    kind = _media_type(content_type)
    header = MimeHeaders()
    header["content-type"] = content_type[:_MAX_HEADER]
    charset = _parameter(header, "charset")

    if kind == MULTIPART:
        return _form(_parts(body, _parameter(header, "boundary")))
    if is_form(body, content_type):
        return _form(_fields(body, charset or "UTF-8"))
    if not is_text_or_bytes(content_type):
        return _json(_text(body, charset) if charset and body else body or b"null", read_json)

    if kind.endswith(("/xml", "+xml")):
        declared = _XML_CHARSET.match(body)
        return calls.text_payload(
            _text(body, charset or (declared[1].decode() if declared else ""))
        )

    is_text = kind.startswith("text/")
    return calls.text_payload(_text(body, charset)) if is_text else calls.bytes_payload(body)


def _media_type(content_type: str) -> str:
    return content_type.partition(";")[0].strip().lower()


def _parameter(headers: MimeHeaders, name: str, header: str = "content-type") -> str:
    """Return a parameter of a header, such as the charset; empty if it is missing."""
    try:
        values = [value for key, value in headers.get_params([], header) if key.lower() == name]
        # `filename*` is a tuple; senders put a substitute in ASCII before it.
        return collapse_rfc2231_value(max(values, key=lambda v: isinstance(v, tuple), default=""))
    except (ValueError, TypeError) as error:
        raise InvalidInput(f"invalid {name} in the header {header}") from error


def _text(content: bytes, charset: str) -> str:
    """Decode text; a byte order mark overrides the charset."""
    unknown = f"unknown charset {charset[:40]!r}"
    try:
        encoding = charsets.encoding_of(content, charset)
    except ValueError as error:
        raise UnsupportedType(unknown, remedy="use UTF-8") from error
    if encoding in _NO_CHARSETS:
        raise UnsupportedType(unknown, remedy="use UTF-8")

    remedy = "name its charset in Content-Type, or send it as application/octet-stream"
    try:
        text = charsets.decode(content, "the text", charset)
        text.encode()  # UTF-7 can contain halves of characters
    except charsets.Undecodable as error:
        place = f"line {error.line}, column {error.column}"
        raise InvalidInput(f"{place} of the text: {error.reason}", remedy=remedy) from error
    except UnicodeError as error:
        raise InvalidInput(f"the text is not {encoding}", remedy=remedy) from error
    return text


def _json(body: bytes | str, read_json: _ReadJson) -> Payload:
    """Return the payload of a JSON body; errors name no options of the command line."""
    try:
        return read_json(body)
    except InvalidInput as error:
        if "--" not in error.remedy:
            raise
        remedy = "send one JSON value, or text with Content-Type: text/plain"
        raise InvalidInput(error.message, remedy=remedy) from error


def _form(fields: Iterable[tuple[str, object]]) -> Payload:
    """Return an object of fields; the values of a repeated name are a list."""
    by_name: dict[str, list[object]] = {}
    for name, value in fields:
        by_name.setdefault(name, []).append(value)
    form = {name: values if values[1:] else values[0] for name, values in by_name.items()}
    return Payload(body=json_values.dump(form).encode())


def _check_count(fields: int) -> None:
    if fields > MAX_FIELDS:
        raise TooLarge(f"the form has more than {MAX_FIELDS:,} fields", remedy="send JSON")


def _fields(body: bytes, charset: str) -> Iterator[tuple[str, object]]:
    """Yield the names and values of a form in the syntax of URLs."""
    _check_count(body.count(b"&") + 1)
    for pair in filter(None, body.rstrip(b"\r\n").replace(b"+", b" ").split(b"&")):
        name, _, value = pair.partition(b"=")
        yield _text(unquote_to_bytes(name), charset), _text(unquote_to_bytes(value), charset)


def _parts(body: bytes, boundary: str) -> Iterator[tuple[str, object]]:
    """Yield the fields of RFC 7578; a file is an object with its content as base64."""
    for part in _split(body, boundary):
        headers = part.headers
        is_file = headers.get_param("filename", None, "content-disposition") is not None
        name = _parameter(headers, "name", "content-disposition") or ("file" if is_file else "")
        if not name:
            raise InvalidInput("a field of the form has no name", remedy="see RFC 7578")

        kind = headers.get_content_type()
        content = _decoded(bytes(part.content), headers)
        if not is_file and (kind.startswith("text/") or kind.endswith(("json", "xml"))):
            yield name, _text(content, _parameter(headers, "charset") or "UTF-8")
            continue

        filename = _parameter(headers, "filename", "content-disposition")
        text = base64.b64encode(content).decode()
        yield name, {"filename": filename, "content_type": kind, "content": text}


def _split(body: bytes, boundary: str) -> list[_Part]:
    """Return the parts of a multipart form."""
    remedy = "let the client write the form and set Content-Type"
    if not boundary:
        raise InvalidInput("Content-Type names no boundary of the form", remedy=remedy)

    parts: list[_Part] = []
    name = bytearray()
    value = bytearray()

    def begin_part() -> None:
        parts.append(_Part())
        _check_count(len(parts))

    def end_header() -> None:
        parts[-1].headers[name.decode()] = value.decode(errors="replace")
        name.clear()
        value.clear()

    callbacks: MultipartCallbacks = {
        "on_part_begin": begin_part,
        "on_header_field": lambda data, start, end: name.extend(data[start:end]),
        "on_header_value": lambda data, start, end: value.extend(data[start:end]),
        "on_header_end": end_header,
        "on_part_data": lambda data, start, end: parts[-1].content.extend(data[start:end]),
    }
    try:
        marker = boundary.encode(errors="replace")
        parser = MultipartParser(marker, callbacks, max_header_size=_MAX_HEADER)
        parser.write(body)
    except FormParserError as error:
        raise InvalidInput(f"the form is damaged: {error}", remedy=remedy) from error

    if parser.state != MultipartState.END:
        raise InvalidInput("the form does not end with its boundary", remedy=remedy)
    return parts


def _decoded(content: bytes, headers: MimeHeaders) -> bytes:
    """Return a field without its `Content-Transfer-Encoding`, which libraries for mail add."""
    encoding = headers.get("content-transfer-encoding", "").strip().lower()
    if encoding == "quoted-printable":
        return binascii.a2b_qp(content)
    if encoding != "base64":
        return content
    try:
        return base64.b64decode(content.translate(None, b" \t\r\n"), validate=True)
    except binascii.Error as error:
        remedy = "encode it, or omit Content-Transfer-Encoding"
        raise InvalidInput("a field of the form is not valid base64", remedy=remedy) from error
