"""The secrets in URLs of adaptors: passwords, and the paths of webhooks.

An *adaptor* is a URL in the setting `adaptors`, to which the scheduler sends events or alerts.
"""

import re
from collections.abc import Iterator
from urllib.parse import SplitResult, urlsplit

from flowctl.base.config.settings import redact

_SHORTEST_TOKEN = 16
"""Shorter parts of a path, such as `services`, are words that also occur in messages."""


def split_url(url: str) -> SplitResult | None:
    """Return the parts of a URL; None if it is none, or its password may be read as the host."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return None
    _, colon, port = parts.netloc.rpartition("@")[2].rpartition("]")[2].partition(":")
    names = [pair.partition("=")[0] for pair in parts.query.split("&")]
    # An unescaped `/`, `?` or `#` in a password ends the host early, so the `@` comes after it.
    is_cut = ":" in parts.netloc and "@" in "".join((parts.path, parts.fragment, *names))
    is_valid = parts.scheme and (parts.netloc or "@" not in parts.path or parts.path[0] == "/")
    return parts if is_valid and not is_cut and (not colon or port.isdecimal()) else None


def redact_url(url: str) -> str:
    """Return a URL for messages and listings.

    >>> redact_url("webhook+https://me:secret@example.org/services/secret")
    'webhook+https://example.org/***'
    >>> redact_url("file:///events")
    'file:///events'
    >>> redact_url("smtp://me:secret@example.org?to=ana@example.org")
    'smtp://example.org'
    >>> redact_url("smtp://me:12#34@host")
    'smtp://***'
    """
    parts = split_url(url)
    if parts is None:
        name = re.match(r"[\w+.-]+:(//)?", url)
        return f"{name[0] if name else ''}***"
    if parts.scheme == "socket":
        return f"socket:{parts.netloc}{parts.path}"
    if not parts.netloc:  # `slack+https:/host/secret` is a mistyped address
        return f"{parts.scheme}:***" if "http" in parts.scheme else redact(url.partition("#")[0])
    path = "" if parts.scheme.startswith("smtp") else "/***"
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{path}"


def secrets_in(url: str) -> Iterator[str]:
    """Yield what must not appear in any text, such as a response that repeats the address."""
    parts = split_url(url)
    if parts is None:
        yield url
    elif parts.netloc and parts.scheme != "socket":
        yield from filter(None, [parts.password])
        if parts.path.strip("/"):
            yield parts.netloc.rpartition("@")[2] + parts.path
        tokens = [parts.path, *parts.path.split("/")]
        if parts.path.strip("/") or "http" in parts.scheme:
            tokens += [parts.query, *(pair.partition("=")[2] for pair in parts.query.split("&"))]
        yield from (token for token in tokens if len(token) >= _SHORTEST_TOKEN)
