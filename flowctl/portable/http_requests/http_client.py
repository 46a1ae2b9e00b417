"""HTTP requests of calls: redirects, failures that decide about retries, and the values in bodies.

Only ConnectionError and TimeoutError mean that the request may be repeated. Their attribute
`retry_after` makes the worker wait as long as the server requested.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Mapping
from contextlib import suppress
from email.utils import mktime_tz, parsedate_tz
from typing import Any
from urllib.parse import quote, urljoin

from flowctl.portable.formats import charsets, json_values, tables
from flowctl.portable.http_requests.http_exchange import (
    NoResponse,
    Response,
    exchange,
    origin,
    split,
)

IDEMPOTENT = frozenset({"GET", "HEAD", "OPTIONS", "TRACE", "PUT", "DELETE"})
_NOT_PROCESSED = frozenset({408, 425, 429, 503})
"""Statuses with which a server declines a request for now."""
_REDIRECTS = 10
_PUBLIC = ("accept", "cache-control", "content-", "idempotency-key", "if-", "range", "user-agent")
"""Beginnings of the headers that follow a redirect to another origin; any other may be a
credential.
"""
_EXCERPT = 500
_MAY_HAVE_RUN = "the server may have processed the request, so it is not repeated"


def request(
    method: str,
    url: str,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
    *,
    timeout: float = 30.0,
    repeatable: bool = False,
    follow: bool = True,
    name: str = "",
) -> Response:
    """Send a request and return a response with a status from 200 to 299, or with `follow` 304.

    `timeout` includes redirects, which fail without `follow`. A request is `repeatable` if the
    server recognizes repetitions. Errors contain `name`: by default the URL without credentials and
    query.

    Raises:
        ConnectionError, TimeoutError: it failed, and may be repeated.
        RuntimeError: it failed, but may have had an effect that a repetition would have again.
        ValueError: it is invalid or was refused, or the response cannot be used.
    """
    if type(timeout) not in (int, float) or not timeout > 0:
        raise ValueError(f"invalid timeout {timeout!r}: expected a positive number of seconds")

    name = f"{method} {name or address(url)}"
    repeatable = repeatable or method in IDEMPOTENT
    deadline = time.monotonic() + timeout
    sent = dict(headers or {})
    # Whether a server has processed the request, and answered with 303.
    has_run = False

    for _ in range(_REDIRECTS + 1):
        try:
            response = exchange(method, url, sent, body, max(deadline - time.monotonic(), 0.001))
        except NoResponse as error:
            is_safe = repeatable or not (error.was_sent or has_run)
            raise _no_response(name, error, is_safe) from None
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from None

        if 200 <= response.status < 300 or (follow and response.status == 304):
            return response
        if not (follow and _is_redirect(response, method)):
            is_safe = repeatable or (response.status in _NOT_PROCESSED and not has_run)
            raise _refusal(name, response, is_safe)

        if response.status == 303 and method != "HEAD":  # processed; the result is elsewhere
            method = "GET"
            body = None
            has_run = True
            sent = {k: v for k, v in sent.items() if not k.lower().startswith("content-")}
        url, sent, name = _redirect(url, response, sent, name)

    raise ValueError(f"{name}: more than {_REDIRECTS} redirects")


def address(url: str) -> str:
    """Return a URL without user, password and query, for messages."""
    return origin(url) + split(url).path


def _is_redirect(response: Response, method: str) -> bool:
    """Return whether to follow a response.

    After 301 and 302, only the user knows if other methods than GET and HEAD may be sent on.
    """
    statuses = (301, 302, 303, 307, 308) if method in ("GET", "HEAD") else (303, 307, 308)
    return response.status in statuses and "Location" in response.headers


def _location(url: str, response: Response) -> str:
    raw = str(response.headers["Location"]).strip()
    return urljoin(url, quote(raw, safe="%/:=&?~#+!$,;'@()*[]", encoding="latin-1"))


def _redirect(
    url: str, response: Response, headers: dict[str, str], name: str
) -> tuple[str, dict[str, str], str]:
    """Return the URL, the headers and the name of the request after a redirect."""
    try:
        target = _location(url, response)
        before = origin(url)
        after = origin(target)
    except ValueError as error:
        raise ValueError(f"{name}: invalid redirect: {error}") from None
    if after in (before, before.replace("http:", "https:", 1)):
        login, at, _ = split(url).netloc.rpartition("@")
        is_bare = split(target).username is None
        return target.replace("//", f"//{login}{at}", 1) if is_bare else target, headers, name
    kept = {key: value for key, value in headers.items() if key.lower().startswith(_PUBLIC)}
    omitted = ", ".join(key for key in headers if key not in kept)
    name += f", redirected to {after}" + (f" without {omitted}" if omitted else "")
    return target, kept, name


def _no_response(name: str, error: NoResponse, is_safe: bool) -> Exception:
    if not is_safe:
        return RuntimeError(f"{name}: {error}; {_MAY_HAVE_RUN}")
    if isinstance(error.__cause__, ssl.SSLCertVerificationError):
        return ValueError(f"{name}: {error}; SSL_CERT_FILE names a file of trusted authorities")
    is_late = isinstance(error.__cause__, TimeoutError)
    return (TimeoutError if is_late else ConnectionError)(f"{name}: {error}")


def _refusal(name: str, response: Response, is_safe: bool) -> Exception:
    message = f"{name}: status {response.status} {response.reason}".rstrip()
    if 300 <= response.status < 400 and "Location" in response.headers:
        message += f"; it redirects to {_location('', response).partition('?')[0]}"
    elif excerpt := _excerpt(response):
        message += f": {excerpt}"
    if response.status < 500 and response.status not in _NOT_PROCESSED:
        return ValueError(message)
    if not is_safe:
        return RuntimeError(f"{message}; {_MAY_HAVE_RUN}")
    error = ConnectionError(message)
    vars(error)["retry_after"] = _retry_after(response)
    return error


def _excerpt(response: Response) -> str:
    try:
        text = text_of(response, "")
    except ValueError:
        text = response.body.decode("ascii", "backslashreplace")
    text = " ".join(text[: 20 * _EXCERPT].split())
    return text[:_EXCERPT] + "..." if len(text) > _EXCERPT else text


def _retry_after(response: Response) -> float:
    """Return the seconds in Retry-After; a date is compared with the clock of the server."""
    value = str(response.headers.get("Retry-After", "")).strip()
    with suppress(ValueError):
        return float(value)
    until = parsedate_tz(value)
    now = parsedate_tz(response.headers.get("Date", ""))
    if not until:
        return 0.0
    return mktime_tz(until) - (mktime_tz(now) if now else time.time())


def text_of(response: Response, name: str) -> str:
    """Return the body as text; `name` is used in errors.

    Raises:
        ValueError: it is not in the declared encoding, or not in UTF-8 if none is declared.
    """
    declared = response.headers.get_content_charset() or ""
    # As in browsers: what is declared as Latin-1 has the euro sign and the quotes of Windows.
    if charsets.encoding_of(response.body, declared) == "iso8859-1":
        declared = "cp1252"

    try:
        return charsets.decode(response.body, name, declared)
    except charsets.Undecodable as error:
        raise ValueError(
            f"{name}:{error.line}:{error.column}: {error.reason}; "
            "the server must declare the right charset in Content-Type"
        ) from None


def is_json(content_type: str) -> bool:
    """Return whether a media type without parameters is JSON."""
    return content_type in ("application/json", "text/json") or content_type.endswith("+json")


def json_of(response: Response, name: str) -> Any:
    """Return the value in a body; `name` is used in errors.

    Raises:
        ValueError: it is not valid JSON.
    """
    try:
        text = charsets.decode(response.body, name)  # RFC 8259, 11: a charset has no effect
    except charsets.Undecodable:
        text = text_of(response, name)
    try:
        return json_values.parse(text)
    except ValueError as error:
        reason = f"the response with status {response.status} is not valid JSON"
        raise ValueError(f"{name}: {reason}: {error}") from None


def download(url: str) -> Any:
    """Return the object of a data processor: JSON as its value, CSV as rows, else text or bytes."""
    response = request("GET", url, timeout=300.0)
    name = address(url)
    if response.status in (206, 304):
        raise ValueError(f"GET {name}: status {response.status}: the content is not complete")
    content_type = response.headers.get_content_type()
    if is_json(content_type):
        return json_of(response, name)
    if content_type == "text/csv":
        return list(tables.read(text_of(response, name), name))
    return text_of(response, name) if content_type.startswith("text/") else response.body
