"""Text of files and pipes, decoded by `portable.formats.charsets`, with the errors of flowctl."""

import unicodedata
from collections.abc import Generator
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from flowctl.errors import InvalidInput, NotText
from flowctl.portable.formats import charsets

STDIN = "stdin"
LONGEST_STREAM = 64 * 2**20
"""Bytes of a text from a pipe or a device, which may have no end."""


def decode(content: bytes, name: str) -> str:
    """Return the text of a file or of stdin; `name` is used in errors.

    >>> decode("ü: 1".encode("utf-16"), "a.yaml")
    'ü: 1'

    Raises:
        NotText: it is in a code page, or damaged.
    """
    try:
        return charsets.decode(content, name)
    except charsets.Undecodable as error:
        raise _not_text(error) from error


def read(path: Path) -> str:
    """Return the text of a file.

    Raises:
        NotText: it is in a code page, or damaged.
        InvalidInput: it is no regular file, and longer than `LONGEST_STREAM`.
        OSError: it cannot be read.
    """
    if path.is_file():
        return decode(path.read_bytes(), str(path))
    with path.open("rb") as stream:
        return read_stream(stream, str(path))


def read_stream(stream: BinaryIO, name: str) -> str:
    """Return the text of a pipe or a device; raises as `read` does."""
    content = stream.read(LONGEST_STREAM + 1)
    if len(content) > LONGEST_STREAM:
        raise InvalidInput(
            f"{name} is longer than {LONGEST_STREAM >> 20} MiB", remedy="name a regular file"
        )
    return decode(content, name)


def lines(stream: BinaryIO, name: str) -> Generator[str]:
    """Yield the lines of a stream as they arrive, without line ends.

    Raises:
        NotText: a line is in a code page, or damaged; those before it were returned.
    """
    try:
        with closing(charsets.lines(stream, name)) as decoded:
            for line in decoded:
                yield line.rstrip("\r\n")
    except charsets.Undecodable as error:
        raise _not_text(error) from error


def _not_text(error: charsets.Undecodable) -> NotText:
    return NotText(
        error.reason, name=error.name, line=error.line, column=error.column, remedy=error.remedy
    )


def with_character(reason: str, text: str, position: int) -> str:
    """Return the message of a parser, with the name of the character at which it has stopped.

    Only characters beyond ASCII are named: they may be invisible, or look like syntax.

    >>> with_character("invalid value", "a =\u00a012", 3)
    'invalid value, found U+00A0 (no-break space)'
    """
    character = text[position : position + 1]
    if character.isascii():
        return reason

    name = unicodedata.name(character, "no name").lower()
    return f"{reason}, found U+{ord(character):04X} ({name})"
