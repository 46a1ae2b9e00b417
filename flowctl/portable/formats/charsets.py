"""Decode text: by its byte-order mark, else in the declared encoding, else as UTF-8.

Windows writes UTF-16 (`>` in PowerShell, "Unicode" in editors) and puts a byte-order mark before
UTF-8. Code pages cannot be distinguished, so undeclared ones are refused with the position and the
remedy.
"""

from __future__ import annotations

import codecs
import io
from collections.abc import Generator
from typing import BinaryIO

MARK = "\ufeff"
"""The byte-order mark."""
_MARKED = ("utf-8", "utf-32-le", "utf-32-be", "utf-16-le", "utf-16-be")
"""The mark of UTF-16-LE is the beginning of that of UTF-32-LE, so it comes later."""
_BINARY = {
    b"PK\x03\x04": (
        "this is a ZIP archive or a workbook (.xlsx, .ods): unpack it, or save it as CSV"
    ),
    b"\xd0\xcf\x11\xe0": "this is an Office file (.xls): save it as CSV",
    b"\x1f\x8b\x08": "this is a gzip file: unpack it",
}
"""The remedies for files that users take for text, by their first bytes."""


class Undecodable(ValueError):
    """A byte is invalid in the encoding of its text; `line` and `column` begin at 1."""

    def __init__(
        self, byte: int, encoding: str, name: str, line: int, column: int, start: bytes
    ) -> None:
        character = bytes([byte]).decode("cp1252", errors="ignore")
        shown = f' ("{character}" in Windows-1252)' if character.isprintable() and character else ""
        self.reason = f"the byte 0x{byte:02X}{shown} is not {encoding.upper()}"
        self.remedy = next(
            (remedy for magic, remedy in _BINARY.items() if start.startswith(magic)),
            f"save it as UTF-8, or convert it: iconv -f WINDOWS-1252 -t UTF-8 {name}",
        )
        self.name = name
        self.line = line
        self.column = column
        super().__init__(f"{name}:{line}:{column}: {self.reason}; {self.remedy}")


def encoding_of(start: bytes, declared: str = "") -> str:
    """Return the encoding of a text from its first bytes, as a codec without byte-order mark.

    Raises:
        ValueError: the declared encoding is needed, but unknown.
    """
    import json

    for encoding in _MARKED:
        if start.startswith(MARK.encode(encoding)):
            return encoding
    detected = json.detect_encoding(start[:4])  # by the positions of NULs
    try:
        "a".encode(declared or detected)  # `lookup` also finds codecs that are not for text
    except LookupError:
        raise ValueError(f'unknown encoding "{declared}"') from None
    name = codecs.lookup(declared or detected).name
    if name in ("utf-16", "utf-32"):
        return detected if detected.startswith(name) else f"{name}-le"
    return "utf-8" if name == "utf-8-sig" else name


def decode(content: bytes, name: str, declared: str = "") -> str:
    """Return a text without its byte-order mark; `name` is used in errors.

    Raises:
        Undecodable: it is in another encoding, or damaged.
    """
    encoding = encoding_of(content[:4], declared)
    try:
        return content.decode(encoding).lstrip(MARK)
    except UnicodeDecodeError as error:
        before = content[: error.start].decode(encoding, errors="replace").lstrip(MARK)
        line = before.count("\n") + 1
        column = len(before) - before.rfind("\n")
        raise Undecodable(content[error.start], encoding, name, line, column, content[:4]) from None


def encode(text: str, like: bytes, declared: str = "", *, appended: bool = False) -> bytes:
    """Return a text in the encoding of a file that begins with `like`, with its byte-order mark.

    Text that is `appended` gets no mark, unless the file is empty and the declared encoding has
    one.
    """
    encoding = encoding_of(like[:4], declared)
    if not like:
        return text.encode(declared or encoding)
    has_mark = encoding in _MARKED and like.startswith(MARK.encode(encoding))
    if has_mark and not appended:
        text = MARK + text
    return text.encode(encoding)


def lines(stream: BinaryIO, name: str, declared: str = "") -> Generator[str, None, None]:
    """Yield the lines of a stream as they arrive, with their line ends. The stream remains open.

    Raises:
        Undecodable: a line is in another encoding, or damaged; those before it were returned.
    """
    buffered = stream if isinstance(stream, io.BufferedReader) else io.BufferedReader(stream)  # type: ignore[type-var]
    start = buffered.peek(4)[:4]
    encoding = encoding_of(start, declared)
    errors = "strict" if encoding.startswith(("utf-16", "utf-32")) else "surrogateescape"
    text = io.TextIOWrapper(buffered, encoding, errors=errors, newline="")

    number = 0
    try:
        for number, line in enumerate(text, 1):
            yield _check_line(
                line.lstrip(MARK) if number == 1 else line, encoding, name, number, start
            )
    except UnicodeDecodeError as error:
        raise Undecodable(error.object[error.start], encoding, name, number + 1, 1, start) from None
    finally:
        if not stream.closed:  # each wrapper would close it
            text.detach()
            if buffered is not stream:
                buffered.detach()


def _check_line(line: str, encoding: str, name: str, number: int, start: bytes) -> str:
    """Return a line if all of its bytes were decoded."""
    try:
        line.encode()
    except UnicodeEncodeError as error:
        byte = ord(line[error.start]) & 0xFF  # as "surrogateescape" hides it
        raise Undecodable(byte, encoding, name, number, error.start + 1, start) from None
    return line
