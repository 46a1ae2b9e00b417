"""JSON that is shown on a terminal."""

import re

_RAW = re.compile(r"[\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069]")
"""Characters that can control a terminal and that JSON allows unescaped."""


def escape_controls(text: str) -> str:
    r"""Return JSON text without characters that could control a terminal; its value is the same.

    >>> print(escape_controls('"\x9b2J"'))
    "\u009b2J"
    >>> print(escape_controls('"\x7f"'))
    "\u007f"
    """
    if text.isascii() and "\x7f" not in text:  # much faster than the search
        return text
    return _RAW.sub(lambda match: f"\\u{ord(match[0]):04x}", text)
