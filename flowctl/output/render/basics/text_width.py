"""The width of a text in terminal cells: East Asian characters take two.

Pure. It must agree with the terminal: a wrong width shifts everything to the right of the text and
leaves old cells on the screen.
"""

import re
from functools import lru_cache
from unicodedata import combining, east_asian_width

_UNUSUAL = re.compile(
    "[^\0-\u02ff\u2010-\u2027\u2030-\u205e\u2100-\u22ff\u2500-\u25fc\u2800-\u28ff]"
)
"""Characters that may not take exactly one cell; most texts contain none."""


@lru_cache(4096)
def _width(char: str) -> int:
    if combining(char) or char in "\u200b\u200c\u200d\ufe0e\ufe0f":
        return 0
    return 2 if east_asian_width(char) in "WF" else 1


def split(text: str) -> list[str]:
    """Return the content of each cell; the second cell of a wide character is an empty text.

    >>> split("a東b")
    ['a', '東', '', 'b']
    """
    if text.isascii() or not _UNUSUAL.search(text):
        return list(text)
    cells: list[str] = []
    for char in text:
        width = _width(char)
        if width:
            cells += [char, ""][:width]
        elif cells:
            at = -1 if cells[-1] else -2
            cells[at] += char
    return cells


def size(text: str) -> int:
    """Return how many cells a text takes.

    >>> size("orders"), size("東京")
    (6, 4)
    """
    return len(text) if text.isascii() else len(split(text))


def begin(text: str, width: int) -> str:
    """Return the beginning of a text that fits; half a character is none.

    >>> begin("東京", 3), begin("orders", 3)
    ('東', 'ord')
    """
    cells = split(text)
    if 0 < width < len(cells) and not cells[width]:
        width -= 1
    return "".join(cells[: max(0, width)])


def end(text: str, width: int) -> str:
    """Return the end of a text that fits.

    >>> end("東京", 3), end("orders", 3)
    ('京', 'ers')
    """
    cells = split(text)
    return "".join(cells[max(0, len(cells) - width) :]) if width > 0 else ""


def pad(text: str, width: int, *, right: bool = False) -> str:
    """Return a text with spaces up to a width; `right` puts it at the right.

    >>> pad("東", 4) + "|", pad("7", 3, right=True)
    ('東  |', '  7')
    """
    room = " " * (width - size(text))
    return room + text if right else text + room
