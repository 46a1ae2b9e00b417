"""Decode text: by its byte-order mark, else in the declared encoding, else as UTF-8.

Windows writes UTF-16 (`>` in PowerShell, "Unicode" in editors) and puts a byte-order mark before
UTF-8. Code pages cannot be distinguished, so undeclared ones are refused with the position and the
remedy.
"""

from __future__ import annotations

import codecs
import io
import json
from collections.abc import Generator
from typing import BinaryIO

MARK = "\ufeff"
"""The byte-order mark."""
_WITH_MARK = ("utf-8-sig", "utf-16", "utf-32")
"""What `json.detect_encoding` returns for a text that begins with the mark."""


class Undecodable(ValueError):
    """A byte is invalid in the encoding of its text; `line` and `column` begin at 1."""

    remedy = "save it as UTF-8"

    def __init__(self, byte: int, encoding: str, name: str, line: int, column: int) -> None:
        self.reason = f"the byte 0x{byte:02X} is not {encoding.removesuffix('-sig').upper()}"
        self.name = name
        self.line = line
        self.column = column
        super().__init__(f"{name}:{line}:{column}: {self.reason}; {self.remedy}")


def encoding_of(content: bytes, declared: str = "") -> str:
    """Return the codec of a text, of which the first four bytes are enough.

    Raises:
        ValueError: the declared encoding is needed, but unknown.
    """
    detected = json.detect_encoding(content[:4])
    if not declared or detected in _WITH_MARK:
        return detected

    try:
        "a".encode(declared)  # `lookup` also finds codecs that are not for text
    except LookupError:
        raise ValueError(f'unknown encoding "{declared}"') from None

    # The text has no mark, which these three codecs would expect and write.
    name = codecs.lookup(declared).name
    if name in ("utf-16", "utf-32"):
        return detected if detected.startswith(name) else f"{name}-le"
    return name.removesuffix("-sig")


def decode(content: bytes, name: str, declared: str = "") -> str:
    """Return a text without its byte-order mark; `name` is used in errors.

    Raises:
        Undecodable: it is in another encoding, or damaged.
    """
    encoding = encoding_of(content, declared)
    try:
        return content.decode(encoding).lstrip(MARK)
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(encoding, errors="replace").lstrip(MARK)
        line = before.count("\n") + 1
        column = len(before) - before.rfind("\n")
        raise Undecodable(error.object[error.start], encoding, name, line, column) from None


def encode(text: str, like: bytes, declared: str = "", *, appended: bool = False) -> bytes:
    """Return a text in the encoding of a file that begins with `like`, with its byte-order mark.

    Text that is `appended` gets no mark, unless the file is empty and the declared encoding has
    one.
    """
    encoding = encoding_of(like, declared)
    if not like:
        return text.encode(declared or encoding)
    if encoding not in _WITH_MARK:
        return text.encode(encoding)

    # These codecs would always write the mark, and use the byte order of this machine.
    order = "be" if like.startswith((codecs.BOM_UTF16_BE, codecs.BOM_UTF32_BE)) else "le"
    unmarked = "utf-8" if encoding == "utf-8-sig" else f"{encoding}-{order}"
    return (text if appended else MARK + text).encode(unmarked)


def lines(stream: BinaryIO, name: str, declared: str = "") -> Generator[str, None, None]:
    """Yield the lines of a stream as they arrive, with their line ends. The stream remains open.

    Raises:
        Undecodable: a line is in another encoding, or damaged; those before it were returned.
    """
    buffered = stream if isinstance(stream, io.BufferedReader) else io.BufferedReader(stream)  # type: ignore[type-var]
    encoding = encoding_of(buffered.peek(4), declared)
    errors = "strict" if encoding.startswith(("utf-16", "utf-32")) else "surrogateescape"
    text = io.TextIOWrapper(buffered, encoding, errors=errors, newline="")

    number = 0
    try:
        for number, line in enumerate(text, 1):
            yield _check_line(line.lstrip(MARK) if number == 1 else line, encoding, name, number)
    except UnicodeDecodeError as error:
        raise Undecodable(error.object[error.start], encoding, name, number + 1, 1) from None
    finally:
        if not stream.closed:  # each wrapper would close it
            text.detach()
            if buffered is not stream:
                buffered.detach()


def _check_line(line: str, encoding: str, name: str, number: int) -> str:
    """Return a line if all of its bytes were decoded."""
    try:
        line.encode()
    except UnicodeEncodeError as error:
        byte = ord(line[error.start]) & 0xFF  # as "surrogateescape" hides it
        raise Undecodable(byte, encoding, name, number, error.start + 1) from None
    return line
