"""Removes the links of approvals from what others can read: whoever has a link can decide.

A link ends with `fca_` and 64 hexadecimal digits: 32 are the ID of the call, and 32 are random
(`model/calls/approvals.py`).
"""

import re
from collections.abc import Iterable, Iterator

LINK_PREFIX = "fca_"
_MARK = LINK_PREFIX.encode()
_HIDDEN = LINK_PREFIX + "***"
_LINK = re.compile("(?:(?<![0-9a-f])|(?<=%2f))" + LINK_PREFIX + "[0-9a-f]{48,64}")
"""The ID of a call, and at least half of the random part: a text may have been shortened, and less
is of no use.

The end of a hexadecimal name before `_` and a checksum is no link.
"""
_CUT_LINK = re.compile(r"f(?:c(?:a(?:_[0-9a-f]{0,64})?)?)?\Z")
"""Also a whole link: its last digits must not be taken for the start of another."""
_LENGTH = len(LINK_PREFIX) + 64


def hide_links(text: str, mask: str = _HIDDEN) -> str:
    """Return a text with `mask` in place of the last part of each link.

    >>> hide_links("https://example.org/approve/fca_" + "0" * 64 + " is new")
    'https://example.org/approve/fca_*** is new'
    >>> names = ["a35f1fca_" + "0" * 64, "fca_" + "0" * 40]
    >>> [hide_links(name) == name for name in names]
    [True, True]
    """
    return _LINK.sub(mask, text) if LINK_PREFIX in text else text


def hide_links_in_body(body: bytes) -> bytes:
    """Return the body of a message without the secret parts of links; all other bytes stay."""
    if body.find(_MARK) < 0:  # `in` takes four times as long
        return body
    return hide_links(body.decode("latin-1")).encode("latin-1")


def has_hidden_link(body: bytes) -> bool:
    """Return whether the secret part of a link was removed from a body."""
    return _HIDDEN.encode() in body


def hide_links_in_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a body in parts, without the secret parts of links, also of those that span two parts.

    >>> b"".join(hide_links_in_chunks([b"see /fca_" + b"0" * 20, b"0" * 44 + b" of"]))
    b'see /fca_*** of'
    """
    rest = b""
    for chunk in chunks:
        body = rest + chunk
        end = body[-_LENGTH:].decode("latin-1")
        cut = len(body) - len(end) + start_of_cut_link(end)
        rest = body[cut:]
        yield hide_links_in_body(body[:cut])
    yield hide_links_in_body(rest)


def start_of_cut_link(text: str) -> int:
    """Return where a link may begin that further text completes; else the length of the text.

    >>> start_of_cut_link("see fca_01"), start_of_cut_link("see it")
    (4, 6)
    """
    match = _CUT_LINK.search(text, max(0, len(text) - _LENGTH))
    return match.start() if match else len(text)
