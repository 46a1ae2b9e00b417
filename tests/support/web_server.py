"""Servers on loopback that run in a thread; the HTTP server sends any bytes, also invalid ones."""

import http.client
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from email.message import Message
from socketserver import StreamRequestHandler, TCPServer, ThreadingTCPServer
from typing import NamedTuple

Reply = bytes | Callable[[StreamRequestHandler], object]


class Request(NamedTuple):
    method: str
    target: str
    headers: Message
    body: bytes


@contextmanager
def run_server[S: TCPServer](server: S) -> Iterator[S]:
    """Run a server, and wait for its handlers at the end."""
    with server:
        thread = threading.Thread(target=server.serve_forever, args=(0.005,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


class WebServer(ThreadingTCPServer):
    """Sends its replies in order, and the last one to all further requests."""

    def __init__(self, replies: tuple[Reply, ...], tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.replies = replies
        self.requests: list[Request] = []
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_address[1]}"


class _Handler(StreamRequestHandler):
    server: WebServer

    def handle(self) -> None:
        method, target, _ = self.rfile.readline().decode().split()
        headers = http.client.parse_headers(self.rfile)
        body = self.rfile.read(int(headers.get("Content-Length", 0)))
        found = self.server.replies[min(len(self.server.requests), len(self.server.replies) - 1)]
        self.server.requests.append(Request(method, target, headers, body))
        with suppress(OSError):  # the client gave up
            found(self) if callable(found) else self.wfile.write(found)


def web_server(
    *replies: Reply, tls: ssl.SSLContext | None = None
) -> AbstractContextManager[WebServer]:
    return run_server(WebServer(replies, tls))


def reply(status: int = 200, body: bytes = b"", *headers: str) -> bytes:
    """Return a valid response."""
    lines = [f"HTTP/1.1 {status} Reason", *headers, f"Content-Length: {len(body)}", "", ""]
    return "\r\n".join(lines).encode() + body
