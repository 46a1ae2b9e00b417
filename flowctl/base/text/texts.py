"""Text of files and pipes, decoded by `portable.formats.charsets`, with the errors of flowctl."""

import re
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
_PASTED = (
    (re.compile("```"), "a Markdown fence", "remove the lines that begin with ```"),
    (
        re.compile("[\u00b4\u2018-\u201f\u00ab\u00bb\u2033]"),
        "the quotation mark {}",
        'use " instead',
    ),
    (
        re.compile("[^\\S \t\r\n]|[\u200b\u2060\ufeff]"),
        "a {name} (U+{code:04X})",
        "type a plain space",
    ),
)
"""Characters that word processors, chats and web pages substitute for syntax, with remedies."""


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


def find_pasted_character(rest: str) -> tuple[str, str] | None:
    """Return the character at the start of `rest` that is syntax of no format, and the remedy.

    >>> find_pasted_character("\u00a012")
    ('a no-break space (U+00A0)', 'type a plain space')
    """
    for pattern, reason, remedy in _PASTED:
        if match := pattern.match(rest):
            name = unicodedata.name(rest[0], "control character").lower()
            return reason.format(match[0], name=name, code=ord(rest[0])), remedy
    return None
