"""A small HTTP server for the health and the metrics of a daemon."""

import socket
import threading
from collections.abc import Callable, Mapping
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import NamedTuple

from flowctl.errors import Misconfigured


class Page(NamedTuple):
    """The answer to a request."""

    status: HTTPStatus
    media_type: str
    body: bytes


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, host: str, port: int, handler: type[BaseHTTPRequestHandler]) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), handler)

    def server_bind(self) -> None:
        """Bind the port without a DNS lookup of this host's name, which can take seconds."""
        TCPServer.server_bind(self)


def serve(pages: Mapping[str, Callable[[], Page]], host: str, port: int) -> ThreadingHTTPServer:
    """Serve pages by their path until the process ends; port 0 picks a free one.

    Raises:
        Misconfigured: the port cannot be opened.
    """

    class Handler(BaseHTTPRequestHandler):
        timeout = 5

        def do_GET(self) -> None:
            page = pages.get(self.path)
            status, media_type, body = page() if page else _not_found(pages)
            self.send_response(status)
            self.send_header("Content-Type", media_type)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - as inherited
            """Do not log requests: probes come every few seconds."""

    try:
        server = _Server(host, port, Handler)
    except OSError as error:
        raise Misconfigured(
            f"cannot listen on {host}, port {port}: {error.strerror}",
            remedy="use another --port or --host",
        ) from error
    threading.Thread(target=server.serve_forever, name="health", daemon=True).start()
    return server


def _not_found(pages: Mapping[str, object]) -> Page:
    return Page(HTTPStatus.NOT_FOUND, "text/plain", f"try {' or '.join(pages)}\n".encode())
