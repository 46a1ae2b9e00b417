"""One HTTP/1.1 request and its complete response, within a time limit (RFC 9110, RFC 9112)."""

from __future__ import annotations

import base64
import http.client
import io
import re
import socket
import ssl
import time
import zlib
from collections.abc import Mapping
from contextlib import suppress
from email.errors import MissingHeaderBodySeparatorDefect
from email.message import Message
from typing import Any, NamedTuple
from urllib.parse import SplitResult, quote, unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

LARGEST = 64 << 20
"""Bytes of a body, before and after it is unpacked."""
_PORTS = {"http": 80, "https": 443}
_TOKEN = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")
_FIELD = re.compile(r"[\t\x20-\x7e\x80-\xff]*")
_WINDOW_BITS = {"gzip": (31,), "x-gzip": (31,), "deflate": (15, -15)}
"""The formats of zlib for each coding; some servers send deflate without its header."""


class Response(NamedTuple):
    """A response; its body is unpacked."""

    status: int
    reason: str
    headers: Message
    body: bytes


class NoResponse(ConnectionError):
    """No complete response arrived.

    The message contains no part of the address; the cause is chained.
    """

    def __init__(self, reason: str, was_sent: bool) -> None:
        super().__init__(reason)
        self.was_sent = was_sent
        """The server may have received the request."""


def exchange(
    method: str,
    url: str,
    headers: Mapping[str, str],
    body: bytes | None,
    timeout: float,
    tls: ssl.SSLContext | None = None,
) -> Response:
    """Send a request once and return its response, with any status; `timeout` is for all of it.

    A user and a password in the URL are sent as Basic authentication. The variables `http_proxy`,
    `https_proxy` and `no_proxy` apply.

    Raises:
        ValueError: the request is invalid, or the body of the response is too large or cannot be
            unpacked.
        NoResponse: the connection failed, or the response is late, malformed or incomplete.
    """
    deadline = time.monotonic() + timeout
    parts = split(url)
    connection, target, added = _route(parts, timeout, tls)
    sent = _fields(method, {"User-Agent": "flowctl", "Connection": "close", **added}, headers, body)

    was_sent = False
    try:
        connection.connect()
        connection.sock.settimeout(_seconds_left(deadline))
        was_sent = True
        # A server that refuses a body early has responded already.
        with suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, target, body, sent)
        return _receive(_Incoming(connection.sock, deadline), method)
    except (OSError, http.client.HTTPException) as error:
        raise NoResponse(_reason(error, timeout), was_sent) from error
    finally:
        connection.close()


def split(url: str) -> SplitResult:
    """Return the parts of an HTTP address.

    Raises:
        ValueError: it is none; the message does not repeat it, since it may contain a password.
    """
    with suppress(ValueError, AttributeError):
        parts = urlsplit(url.strip())
        is_printable = url.strip().isprintable() and " " not in parts.netloc.rpartition("@")[2]
        if parts.scheme in _PORTS and parts.hostname and parts.port != 0 and is_printable:
            return parts
    raise ValueError("the URL is not an HTTP address such as https://host:port/path")


def origin(url: str) -> str:
    """Return scheme, host and port of an address; a default port is omitted."""
    parts = split(url)
    host = f"[{parts.hostname}]" if ":" in str(parts.hostname) else parts.hostname
    port = "" if parts.port in (None, _PORTS[parts.scheme]) else f":{parts.port}"
    return f"{parts.scheme}://{host}{port}"


def _route(
    parts: SplitResult, timeout: float, tls: ssl.SSLContext | None
) -> tuple[http.client.HTTPConnection, str, dict[str, str]]:
    """Return a connection that is not open yet, the target of the request, and its credentials."""
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    target = quote(target, safe="%/:=&?~+!$,;'@()*[]")
    headers = _login("Authorization", parts)

    host = str(parts.hostname).encode("idna").decode()
    port = parts.port or _PORTS[parts.scheme]
    proxy = getproxies().get(parts.scheme, "")
    via = None
    if proxy and not proxy_bypass(f"{host}:{port}"):
        via = split(proxy if "://" in proxy else f"http://{proxy}")
    peer = (str(via.hostname), via.port or _PORTS[via.scheme]) if via else (host, port)

    if parts.scheme == "https":
        secure = http.client.HTTPSConnection(*peer, timeout=timeout, context=tls)
        if via:
            secure.set_tunnel(host, port, _login("Proxy-Authorization", via))
        return secure, target, headers

    if via:
        target = origin(parts.geturl()).replace(str(parts.hostname), host) + target
        headers.update(_login("Proxy-Authorization", via))
        if via.scheme == "https":
            return http.client.HTTPSConnection(*peer, timeout=timeout), target, headers
    return http.client.HTTPConnection(*peer, timeout=timeout), target, headers


def basic(user: str, password: str) -> str:
    """Return the value of Authorization for Basic authentication."""
    login = f"{user}:{password}".encode(errors="surrogateescape")
    return f"Basic {base64.b64encode(login).decode()}"


def _login(header: str, parts: SplitResult) -> dict[str, str]:
    if parts.username is None:
        return {}
    credentials = (parts.username, parts.password or "")
    return {header: basic(*(unquote(text, errors="surrogateescape") for text in credentials))}


def _fields(
    method: str, defaults: Mapping[str, str], given: Mapping[str, str], body: bytes | None
) -> dict[str, str]:
    """Return the headers of a valid request. Errors omit the values, which may be secret."""
    if not _TOKEN.fullmatch(method):
        raise ValueError(f"invalid method {method!r}")
    for name, value in given.items():
        if not _TOKEN.fullmatch(name):
            raise ValueError(f"invalid name of a header: {name!r}")
        if not _FIELD.fullmatch(value):
            raise ValueError(f"the header {name} has a line break or a character beyond Latin-1")
        is_length = name.lower() == "content-length"
        if name.lower() == "transfer-encoding" or (is_length and value != str(len(body or b""))):
            raise ValueError(f"the header {name} does not match the body; omit it")
    names = {name.lower() for name in given}
    return {**{k: v for k, v in defaults.items() if k.lower() not in names}, **given}


def _seconds_left(deadline: float) -> float:
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError
    return seconds


def _reason(error: Exception, timeout: float) -> str:
    if isinstance(error, TimeoutError):
        return f"no complete response within {timeout:.3g} s"
    if isinstance(error, http.client.IncompleteRead):
        return "the connection ended before the end of the body"
    if isinstance(error, http.client.BadStatusLine) and not isinstance(error, OSError):
        return "the response is not HTTP"
    return getattr(error, "strerror", None) or str(error)


class _Incoming(io.RawIOBase):
    """The bytes of a socket until a deadline; its timeout would restart with each byte."""

    def __init__(self, connection: socket.socket, deadline: float) -> None:
        self._connection = connection
        self._deadline = deadline
        self.has_ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._connection.settimeout(_seconds_left(self._deadline))
        count = self._connection.recv_into(buffer)
        self.has_ended = count == 0
        return count

    def makefile(self, _mode: str) -> io.BufferedReader[_Incoming]:
        """Return the file that `HTTPResponse` expects of a socket."""
        return io.BufferedReader(self)


def _receive(incoming: _Incoming, method: str) -> Response:
    with http.client.HTTPResponse(incoming, method=method) as response:  # type: ignore[arg-type]
        response.begin()
        while 101 < response.status < 200:  # `begin` skips only 100, not 103 Early Hints
            response.headers = None  # type: ignore[assignment]
            response.begin()

        headers = response.headers
        if incoming.has_ended:
            raise http.client.HTTPException("the connection ended before the end of the headers")
        if any(isinstance(defect, MissingHeaderBodySeparatorDefect) for defect in headers.defects):
            raise http.client.HTTPException("the response has a malformed header")

        has_body = method != "HEAD" and response.status not in (204, 304)
        body = _body(response) if has_body else b""

    for coding in reversed(_values(headers, "Content-Encoding") if body else []):
        body = body if coding == "identity" else _unpack(body, coding)
    return Response(response.status, response.reason, headers, body)


def _values(headers: Message, name: str) -> list[str]:
    """Return the elements of a header that is a list, in lower case."""
    return ",".join(headers.get_all(name, [])).lower().replace(",", " ").split()


def _body(response: http.client.HTTPResponse) -> bytes:
    codings = _values(response.headers, "Transfer-Encoding")
    if codings not in ([], ["identity"]) and not response.chunked:
        raise ValueError(f"unsupported Transfer-Encoding: {', '.join(codings)}")
    lengths = set() if response.chunked else set(_values(response.headers, "Content-Length"))
    if len(lengths) > 1 or not all(length.isdecimal() for length in lengths):
        raise http.client.HTTPException("the response has an invalid Content-Length")
    expected = int(lengths.pop()) if lengths else None
    _check_size(expected or 0)
    body: bytes = response.read(LARGEST + 1 if expected is None else expected)
    _check_size(len(body))
    if expected is not None and len(body) < expected:
        reason = f"the connection ended after {len(body):,} of {expected:,} bytes"
        raise http.client.HTTPException(reason)
    return body


def _check_size(size: int) -> None:
    if size > LARGEST:
        raise ValueError(f"the body of the response is larger than {LARGEST >> 20} MiB")


def _unpack(body: bytes, coding: str) -> bytes:
    if coding not in _WINDOW_BITS:
        raise ValueError(f"unsupported Content-Encoding {coding}; accept only gzip and deflate")

    for bits in _WINDOW_BITS[coding]:
        rest = body
        unpacked = bytearray()
        try:
            while rest:  # gzip may have several members
                member = zlib.decompressobj(bits)
                unpacked += member.decompress(rest, LARGEST + 1 - len(unpacked))
                _check_size(len(unpacked))
                if not member.eof:
                    raise http.client.IncompleteRead(b"")
                rest = member.unused_data
        except zlib.error:
            continue
        return bytes(unpacked)

    raise ValueError(f"the body of the response is not valid {coding}")
