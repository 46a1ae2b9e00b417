"""TOML files of users (`config.toml`, `keymap.toml`, `alerts.toml`); errors name the line."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
lazy import tomllib

from msgspec import Struct

from flowctl.errors import Misconfigured, NotText
lazy from flowctl.base.text import texts

_REMEDY = "correct or remove the file"
_HEADER = re.compile(r"\s*(\[\[?)([^\]]+)\]")
_PAIR = re.compile(
    r"""\s*((?:[\w-]+|"[^"]*"|'[^']*')(?:\s*\.\s*(?:[\w-]+|"[^"]*"|'[^']*'))*)\s*="""
)
_WORD = re.compile(r"""[\w-]+|"[^"]*"|'[^']*'""")


class Written(Struct, frozen=True):
    """The content of a file, with the positions of its keys."""

    file: str
    """Its name, for error messages."""
    document: Mapping[str, Any] = {}
    text: str = ""

    def wrong(
        self, keys: Sequence[str], message: str, *, remedy: str = "", word: str = ""
    ) -> Misconfigured:
        """Return an error about the value at a path of keys, or about a word in it."""
        number = line_of(self.text, keys, word)
        place = f"{self.file}:{number}" if number else self.file
        return Misconfigured(f"{place}: {message}", remedy=remedy)


def read(path: Path) -> Written:
    """Return the content of a file; it is empty if there is no file.

    Raises:
        Misconfigured: it cannot be read.
    """
    try:
        return parse(texts.read(path), str(path))
    except FileNotFoundError, NotADirectoryError:
        return Written(str(path))
    except OSError as error:
        raise Misconfigured(
            f"{path}: {error.strerror}", remedy="correct or remove the file"
        ) from error
    except NotText as error:
        raise Misconfigured(error.message, remedy=error.remedy) from error


def parse(text: str, file: str) -> Written:
    """Return the content of a TOML text; lines may also end as on old Macs.

    Raises:
        Misconfigured: the text is not TOML.
    """
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    try:
        return Written(file, tomllib.loads(text), text)
    except tomllib.TOMLDecodeError as error:
        reason = texts.with_character(error.msg, text, error.pos)
        raise Misconfigured(f"{file}:{error.lineno}: {reason}", remedy=_REMEDY) from error
    except RecursionError:
        raise Misconfigured(f"{file}: it is nested too deeply", remedy=_REMEDY) from None


def line_of(text: str, keys: Sequence[str], word: str = "") -> int:
    """Return the line number of a path of keys, or of its longest part that exists; 0 if none does.

    If `word` is given, return the first line from there on that contains it.

    >>> line_of("[a]\\nx = 1\\n[b]\\ny = [\\n  'one',\\n  'two']", ["b", "y"], "two")
    6
    """
    lines = text.splitlines()
    best = 0
    depth = 0
    table = []

    for number, line in enumerate(lines, 1):
        if header := _HEADER.match(line):
            table = _key_parts(header[2])
            path = table
        elif pair := _PAIR.match(line):
            path = [*table, *_key_parts(pair[1])]
        else:
            continue

        if len(path) > depth and path == list(keys[: len(path)]):
            best = number
            depth = len(path)

    if word and best:
        with_word = (n for n, line in enumerate(lines[best - 1 :], best) if word in line)
        return next(with_word, best)
    return best


def _key_parts(text: str) -> list[str]:
    return [word.strip("\"'") for word in _WORD.findall(text)]
