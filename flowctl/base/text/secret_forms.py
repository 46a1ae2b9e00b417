"""The forms in which programs print a secret; everything that masks known values uses them. Pure.

A hash, an encryption or a part of a value is not recognized.
"""

import base64
import html
import json
from collections.abc import Iterator
from urllib.parse import quote, quote_plus, unquote

from flowctl.base.text.terminal_text import final_text

MASK = "***"
MIN_LENGTH = 4
"""Shorter values cannot be masked: they would match other text everywhere."""
MIN_PART = 8
"""The same for a line of a value, and for a value in base64 or in hexadecimal digits."""
_MOST_NESTINGS = 2


def forms_of(secret: str) -> set[str]:
    """Return the texts by which a secret can be recognized.

    >>> {"sü ß", r"s\\xc3\\xbc \\xc3\\x9f", "s%C3%BC+%C3%9F"} <= forms_of("sü ß")
    True
    """
    if len(secret) < MIN_LENGTH:
        return set()

    data = secret.encode(errors="replace")
    forms = {secret, final_text(secret), unquote(secret)}
    if not (secret.isascii() and secret.isalnum()):
        forms.update(_escaped(secret, data))
    if len(secret) >= MIN_PART:
        forms.update(_encoded(data))

    lines = secret.splitlines()
    if len(lines) > 1:
        forms.update(line.strip() for line in lines if len(line.strip()) >= MIN_PART)
    return {form for form in forms if len(form) >= MIN_LENGTH}


def _escaped(secret: str, data: bytes) -> Iterator[str]:
    """Yield a secret as Python, JSON, URLs, HTML and shells write it."""
    quoted = {repr(secret)[1:-1], ascii(secret)[1:-1], repr(data)[2:-1]}
    quoted |= {json.dumps(secret, ensure_ascii=is_ascii)[1:-1] for is_ascii in (True, False)}

    # Again and again, as for the `repr` of a JSON text among the arguments of an exception.
    for _ in range(_MOST_NESTINGS):
        doubled = {text.replace("\\", "\\\\") for text in quoted}
        quoted |= doubled | {text.replace(mark, "\\" + mark) for text in doubled for mark in "'\""}
    yield from quoted

    yield from (quote(data), quote(data, safe=""), quote_plus(data))
    yield from (html.escape(secret), secret.replace("'", "'\"'\"'"))


def _encoded(data: bytes) -> Iterator[str]:
    """Yield bytes in hexadecimal digits, and in base64 also as a part of `user:password`."""
    yield data.hex()
    for encode in (base64.b64encode, base64.urlsafe_b64encode):
        yield encode(data).decode()
        for offset in range(3):
            # Only these characters are independent of the bytes before and after.
            start, end = -(-8 * offset // 6), 8 * (offset + len(data)) // 6
            yield encode(bytes(offset) + data).decode()[start:end]
