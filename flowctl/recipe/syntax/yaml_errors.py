"""Explanations of YAML errors that name their cause.

A frequent cause in pasted text is a character of `BLANK`, such as a no-break space.
"""

import re
import unicodedata
from typing import NamedTuple

from flowctl.recipe.syntax.document import Position

BLANK = "[\u00a0\u1680\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff]"
"""Characters that look like a space, or are invisible, but are letters in YAML."""
_BEFORE = 3
"""Number of lines before an error in which its cause is searched."""
_AFTER_COLON = re.compile(rf"""^[ -]*[\w."'-]+:({BLANK})""")
_INDENT = re.compile(rf"^[ -]*({BLANK})")
_IN_KEY = re.compile(rf"^({BLANK})|:({BLANK})|({BLANK})$")


class Mistake(NamedTuple):
    """A problem with its position and remedy."""

    message: str
    position: Position
    remedy: str = ""


def blank_in_key(key: str) -> str:
    """Return the problem of an unquoted key with such a character.

    >>> blank_in_key("price:\\u00a012")
    'a no-break space (U+00A0) stands where a space must'
    """
    match = _IN_KEY.search(key)
    return _blank_message(match[0].strip(":")) if match else ""


def blank_after_colon(text: str) -> str:
    """Return the problem of an unquoted text that should be `key: value`."""
    match = _AFTER_COLON.match(text)
    return _blank_message(match[1]) if match else ""


def misplaced_blank(text: str, first: int = 1, last: int | None = None) -> Mistake | None:
    """Find such a character in the syntax of some lines."""
    for number, line in enumerate(text.splitlines()[first - 1 : last], first):
        if match := _AFTER_COLON.match(line) or _INDENT.match(line):
            position = Position(number, match.start(1) + 1)
            return Mistake(_blank_message(match[1]), position, "type a plain space")
    return None


def explain(
    problem: str, context: str, begun: Position | None, position: Position, text: str
) -> Mistake:
    """Return the explanation of an error of the YAML library; its context starts at `begun`."""
    lines = text.splitlines()
    line = lines[position.line - 1] if position.line <= len(lines) else ""
    if line.lstrip().startswith("```"):
        return Mistake(
            "a Markdown fence is not YAML", position, "remove the lines that begin with ```"
        )
    if "\t" in line[: len(line) - len(line.lstrip())] or "'\\t'" in problem:
        return Mistake("tabs cannot be used for indentation", position, "use spaces")
    # YAML reads the text after such a character as a continuation, until a line is invalid.
    if mistake := misplaced_blank(text, max(1, position.line - _BEFORE), position.line):
        return mistake
    if context and begun and begun.line != position.line:
        context += f" that begins in line {begun.line}"
    remedy = "" if "quoted" in context else "quote texts that hold : # { } [ ] , & * ! | > % @"
    return Mistake(f"not YAML: {problem}{context and ' '}{context}", position, remedy)


def _blank_message(blank: str) -> str:
    return f"a {unicodedata.name(blank).lower()} (U+{ord(blank):04X}) stands where a space must"
