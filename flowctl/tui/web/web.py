"""The cockpit in one browser of this machine.

The link contains a token that is valid for one request and becomes a cookie that no script can
read. Requests without either, under another name of this machine, or from another page are refused.
The page loads nothing from elsewhere, which its Content-Security-Policy enforces.
"""

import hmac
import logging
import os
import secrets
from collections.abc import Callable, Mapping

from aiohttp import web

from flowctl.tui.web.page_server import Handler, PageServer, listen
from flowctl.tui.web.shared_web import WebOptions as Options
from flowctl.tui.web.shared_web import serve as serve_all

__all__ = ["Options", "serve", "serve_all"]

HOST = "127.0.0.1"
_FAILED = "this link was already used or is invalid; run flowctl ui --serve for a new one\n"


class Guard:
    """Accepts the token once, and then only the cookie."""

    def __init__(self, port: int) -> None:
        self.token = secrets.token_urlsafe(24)
        self._used = False
        self._secret = secrets.token_urlsafe(24)
        self._cookie = f"flowctl-{port}"
        self._names = {f"{name}:{port}" for name in (HOST, "localhost")}

    async def answer(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Answer a request, or refuse it."""
        origin = request.headers.get("Origin", f"http://{request.host}")
        if request.host not in self._names or origin.partition("://")[2] not in self._names:
            raise web.HTTPForbidden(text="the cockpit accepts connections from this machine only\n")
        shown = request.cookies.get(self._cookie, "").encode(errors="replace")
        if hmac.compare_digest(shown, self._secret.encode()):
            return await handler(request)
        given = request.query.get("token", "")
        if self._used or not hmac.compare_digest(given.encode(), self.token.encode()):
            raise web.HTTPForbidden(text=_FAILED)
        self._used = True
        redirect = web.HTTPSeeOther("/")
        redirect.set_cookie(self._cookie, self._secret, httponly=True, samesite="Strict")
        raise redirect


class BrowserServer(PageServer):
    """Serves one cockpit to one browser."""

    def __init__(self, command: str, port: int, guard: Guard) -> None:
        super().__init__(command, HOST, port)
        self._guard = guard
        self._first = command
        self._opened = False

    async def answer(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Answer a request of the one browser."""
        return await self._guard.answer(request, handler)

    async def handle_websocket(self, request: web.Request) -> web.WebSocketResponse:
        """Start a cockpit; a reloaded page must not repeat the command of the first one."""
        if self._opened:
            self.command = f"{self._first} --reopened"
        self._opened = True
        return await super().handle_websocket(request)


def serve(
    command: str, environment: Mapping[str, str], port: int, on_ready: Callable[[str], None]
) -> None:
    """Serve a cockpit until Ctrl-C; pass its link to `on_ready`. Port 0 selects a free port.

    Raises:
        OSError: the port is in use.
    """
    logging.getLogger("textual-serve").setLevel(logging.ERROR)
    os.environ.update(environment)
    with listen(HOST, port) as listener:
        bound = int(listener.getsockname()[1])
        guard = Guard(bound)
        on_ready(f"http://{HOST}:{bound}/?token={guard.token}")
        server = BrowserServer(command, bound, guard)
        web.run_app(server.application(), sock=listener, print=None, access_log=None)
