r"""Marks the secrets in a JSON text that programs need whole, so that screens can mask them. Pure.

The mark is a spelling that no encoder chooses: each character is an escape, also the letters. So
the value stays the same for every parser, and a screen needs no key to find the secret.

    >>> marked = KnownSecrets(["live-4711"]).marked(b'{"key": "is live-4711"}')
    >>> json.loads(marked), masked(marked), unmarked(marked)
    ({'key': 'is live-4711'}, b'{"key": "is ***"}', b'{"key": "is live-4711"}')
"""

import json
import re
from collections.abc import Callable, Iterable

from flowctl.base.text.approval_links import hide_links
from flowctl.base.text.secret_forms import MASK

_DISTINCTIVE = re.compile(r"(?![a-z_]{,11}$|[A-Z][a-z]{,10}$).{8,}", re.DOTALL)
_LARGEST = 2 << 20
"""Bytes of a text that is marked; it fits into a message even if it consists of secrets."""
_STRING = rb'"[^"\\]*(?:\\.[^"\\]*)*"'
_OWN_PART = rb'\{"\$flowctl":(?:%b|[^"{}])*|"\$flowctl_\w+": ?(?:%b|\[(?:%b|[^"\]])*)' % (
    (_STRING,) * 3
)
"""References and other members that flowctl finds by their spelling."""
_PART = re.compile(rb"%b|(%b)" % (_OWN_PART, _STRING))
_ESCAPED_LETTER = re.compile(rb"\\u00(?:3[0-9]|[46][1-9a-f]|[57][0-9a])")
_ESCAPES = re.compile(rb"\\\\|(?:\\u[0-9a-f]{4}){8,}")
"""An escaped backslash comes first, so that its second half begins no escape."""


class KnownSecrets:
    """Finds secrets in JSON texts; a value that may be an ordinary word does not count."""

    def __init__(self, values: Iterable[str]) -> None:
        distinctive = filter(_DISTINCTIVE.fullmatch, set(values))
        self._values = sorted(distinctive, key=len, reverse=True)
        spellings = {
            spelling
            for value in self._values
            for spelling in (_plain(value), json.dumps(value)[1:-1].encode(), _escaped(value))
        }
        self._spellings = sorted(spellings, key=len, reverse=True)

    def removed(self, body: bytes) -> bytes | None:
        """Return a body as text without the secrets; None if it has none.

        >>> secrets = KnownSecrets(["postgres", "live-4711"])
        >>> secrets.removed(b'["postgres"]'), secrets.removed(b'["live-4711"]')
        (None, b'["***"]')
        """
        shown = body
        for secret in self._spellings:
            if secret in shown:
                shown = shown.replace(secret, MASK.encode())
        return None if shown is body else shown.decode(errors="replace").encode()

    def marked(self, body: bytes) -> bytes:
        """Return a JSON text with its secrets marked; the same object if it has none."""
        if len(body) > _LARGEST or not any(secret in body for secret in self._spellings):
            return body

        # Records drop the links of approvals, which they find by their spelling too.
        values = [re.escape(value) for value in self._values if hide_links(value) == value]
        if not values:
            return body

        secret = re.compile(f"({'|'.join(values)})")
        return _PART.sub(lambda part: _marked_string(part[1], secret) if part[1] else part[0], body)


def masked(body: bytes) -> bytes:
    """Return a JSON text with stars for its marked secrets; the same object if it has none."""
    return _replaced(body, lambda _escapes: MASK.encode())


def masked_text(text: str) -> str:
    """Return the same for a text that may contain JSON, such as the note of an event."""
    return masked(text.encode(errors="replace")).decode() if "\\u00" in text else text


def unmarked(body: bytes) -> bytes:
    """Return a JSON text in its usual spelling; the same object if it has no marked secret."""
    return _replaced(body, lambda escapes: _plain(json.loads(b'"%b"' % escapes)))


def _replaced(body: bytes, replacement: Callable[[bytes], bytes]) -> bytes:
    if not _ESCAPED_LETTER.search(body):
        return body
    return _ESCAPES.sub(
        lambda run: replacement(run[0]) if _ESCAPED_LETTER.search(run[0]) else run[0], body
    )


def _marked_string(string: bytes, secret: re.Pattern[str]) -> bytes:
    try:
        parts = secret.split(json.loads(string))
    except ValueError:  # a sender can call any bytes JSON
        return string

    if len(parts) == 1:
        return string
    spelled = (_escaped(part) if at % 2 else _plain(part) for at, part in enumerate(parts))
    return b'"%b"' % b"".join(spelled)


def _plain(text: str) -> bytes:
    return json.dumps(text, ensure_ascii=False)[1:-1].encode(errors="backslashreplace")


def _escaped(text: str) -> bytes:
    units = text.encode("utf-16-be", errors="surrogatepass").hex(" ", 2)
    return f" {units}".replace(" ", "\\u").encode()
