"""Formats message bodies: indented JSON, plain text, or a hex dump."""

import json

import msgspec

from flowctl.base.text.formatting import printable, size
from flowctl.model.calls.values import TEXT, Value, masked_value, unmarked_value
from flowctl.portable.formats.references import (
    Reference,
    references_in,
    substitute,
    whole_reference,
)
lazy from flowctl.model.calls.secret_fields import without_secret_fields

MOST = 64 * 1024
"""Bytes of a body that are shown."""
_ROW = 16


def pretty(value: Value, *, most: int = MOST) -> str:
    """Return a body as lines; a long body is cut and ends with the number of omitted bytes.

    >>> print(pretty(Value(b'{"a":[1,2]}')))
    {
      "a": [
        1,
        2
      ]
    }
    >>> print(pretty(Value(b"caf\\xc3\\xa9", "text/plain")))
    café
    >>> print(pretty(Value(bytes(range(4)), "application/octet-stream")))
    00000000  00 01 02 03                                      |....|
    """
    value = without_secret_fields(with_descriptions(value))
    shown = value.body[:most]
    left = len(value.body) - most
    more = f"\n... {left:,} bytes more" if left > 0 else ""
    text = _text(shown, whole=left <= 0)
    if text is None:
        return hex_dump(shown) + more
    if left <= 0 and not value.content_type.startswith("text/"):
        text = _indent_json(text)
    return "\n".join(printable(line.expandtabs(4)) for line in text.split("\n")) + more


def describe(reference: Reference) -> str:
    """Return the type, shape and size of the value of a reference.

    >>> describe({"type": "numpy.ndarray", "shape": [1000, 3], "dtype": "float64", "size": 24128})
    '<numpy.ndarray float64 1000x3, 23.6 KiB>'
    """
    shape = reference.get("shape")
    extent = "x".join(map(str, shape)) if isinstance(shape, list) else ""
    words = (reference["type"], reference.get("name"), reference.get("dtype"), extent)
    text = " ".join(str(word)[:80] for word in words if word)
    return printable(f"<{text}, {size(reference['size'])}>")


def with_descriptions(value: Value) -> Value:
    """Return a value to show: with descriptions for references, and stars for marked secrets."""
    value = unmarked_value(masked_value(value))
    if not references_in(value.body):
        return value
    if whole := whole_reference(value.body):
        return Value(describe(whole).encode(), TEXT)
    shown = json.dumps(substitute(value.body, describe), ensure_ascii=False)
    return Value(shown.encode(errors="replace"), value.content_type)


def hex_dump(body: bytes) -> str:
    """Return bytes as rows of an offset, sixteen bytes, and what of them can be printed."""
    rows = []
    for begin in range(0, len(body), _ROW):
        part = body[begin : begin + _ROW]
        characters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        rows.append(f"{begin:08x}  {part.hex(' '):<47}  |{characters}|")
    return "\n".join(rows)


def _text(body: bytes, *, whole: bool) -> str | None:
    """Return a body as text without an incomplete last character; None if it is binary."""
    try:
        text = body.decode()
    except UnicodeDecodeError as error:
        if whole or error.start < len(body) - 3:
            return None
        text = body[: error.start].decode()
    controls = sum(1 for letter in text if ord(letter) < 32 and letter not in "\t\r\n")
    return None if controls else text


def _indent_json(text: str) -> str:
    """Return JSON indented, its numbers and strings as they are written."""
    try:
        return msgspec.json.format(text, indent=2)
    except msgspec.MsgspecError, RecursionError:
        return text
