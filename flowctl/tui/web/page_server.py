"""Common part of both servers of the cockpit for browsers: the pages, and a check of each request.

The only module that uses private parts of textual-serve: it has no public way to add a middleware,
or to give each window its own environment. `tests/tui/test_tui_textual_internals.py` fails if a
release changes them.
"""

import asyncio
import socket
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from aiohttp import web
from textual_serve.app_service import AppService
from textual_serve.server import Server

_POLICY = (
    "default-src 'self'; script-src 'self' 'unsafe-inline'; style-src 'self' 'unsafe-inline';"
    " img-src 'self' data:; font-src 'self' data:; connect-src 'self' ws://{host} wss://{host};"
    " frame-ancestors 'none'; base-uri 'none'; form-action 'self'"
)
"""The Content-Security-Policy: pages neither load from nor send to other servers."""
_PAGE = Path(__file__).parent / "page"
"""Replaces the page of textual-serve.

That one loads a font from Google, and accepts keys only after a click.
"""
_STOP_TIMEOUT = 5.0
"""Seconds that a cockpit has to end."""

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class CockpitProcess(AppService):
    """The process of a cockpit, and its connection to a window."""

    def __init__(self, words: Sequence[str], environment: Mapping[str, str], **more: Any) -> None:
        super().__init__(words[0], **more)
        self._words = words
        self._environment = environment

    def _build_environment(self, width: int = 80, height: int = 24) -> dict[str, str]:
        return {**super()._build_environment(width, height), **self._environment}

    async def _open_app_process(
        self, width: int = 80, height: int = 24
    ) -> asyncio.subprocess.Process:
        pipe = asyncio.subprocess.PIPE
        self._process = process = await asyncio.create_subprocess_exec(
            *self._words,
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            env=self._build_environment(width, height),
        )
        self._stdin = process.stdin
        return process

    async def stop(self) -> None:
        """End the process; kill it if it does not end in time."""
        with suppress(TimeoutError):
            await asyncio.wait_for(super().stop(), _STOP_TIMEOUT)
        if self._process is None:
            return
        try:
            await asyncio.wait_for(self._process.wait(), _STOP_TIMEOUT)
        except TimeoutError:
            self._process.kill()
            await self._process.wait()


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
        async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
            return await self.answer(request, handler)

        async def add_security_headers(request: web.Request, response: web.StreamResponse) -> None:
            response.headers["Content-Security-Policy"] = _POLICY.format(host=request.host)
            # Not `no-referrer`: with it, browsers send forms with `Origin: null`.
            response.headers["Referrer-Policy"] = "same-origin"

        app.on_response_prepare.append(add_security_headers)
        app.middlewares.append(guard)
        return app

    async def relay(self, window: web.WebSocketResponse, cockpit: CockpitProcess) -> None:
        """Pass the input of a window to its cockpit until the window closes."""
        await self._process_messages(window, cockpit)

    async def on_startup(self, app: web.Application) -> None:
        """Print nothing: the address was printed already."""


def listen(host: str, port: int) -> socket.socket:
    """Return a listening socket; port 0 selects a free port.

    Raises:
        OSError: the address cannot be used.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family)
