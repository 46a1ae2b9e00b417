"""Common part of both servers of the cockpit for browsers: the pages, and a check of each request."""

from __future__ import annotations

import socket
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from pathlib import Path

from aiohttp import web
from textual_serve.server import Server

_POLICY = (
    "default-src 'self'; script-src 'self' 'unsafe-inline'; style-src 'self' 'unsafe-inline';"
    " img-src 'self' data:; font-src 'self' data:; connect-src 'self' ws://{host} wss://{host};"
    " frame-ancestors 'none'; base-uri 'none'; form-action 'self'"
)
"""The Content-Security-Policy: pages neither load from nor send to other servers."""
_PAGE = Path(__file__).parent / "page"
"""Replaces the page of textual-serve, which loads a font from Google and accepts keys only after a click."""

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class PageServer(Server, ABC):
    """Serves the page; `answer` checks every request."""

    def __init__(self, command: str, host: str, port: int) -> None:
        super().__init__(command, host=host, port=port, title="flowctl", templates_path=_PAGE)

    @abstractmethod
    async def answer(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Answer a request, or refuse it."""

    async def application(self) -> web.Application:
        """Return the web application."""
        app = await self._make_app()

        @web.middleware
        async def guarded(request: web.Request, handler: Handler) -> web.StreamResponse:
            return await self.answer(request, handler)

        async def sealed(request: web.Request, response: web.StreamResponse) -> None:
            response.headers["Content-Security-Policy"] = _POLICY.format(host=request.host)
            # Not `no-referrer`: with it, browsers send forms with `Origin: null`.
            response.headers["Referrer-Policy"] = "same-origin"

        app.on_response_prepare.append(sealed)
        app.middlewares.append(guarded)
        return app

    async def on_startup(self, app: web.Application) -> None:
        """Print nothing: the address was printed already."""


def listen(host: str, port: int) -> socket.socket:
    """Return a listening socket; port 0 selects a free port.

    Raises:
        OSError: the address cannot be used.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family)
