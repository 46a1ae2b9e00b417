"""The cockpit for colleagues in a browser, each with the rights of an API token or of an account.

Each window runs a cockpit as a separate process, which gets the token or the URLs of the account in
its environment. If a token expires, or a token or an account is deleted, its windows are closed.
"""

import asyncio
import logging
import os
import secrets
import ssl
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from urllib.parse import urlsplit

import aiohttp_jinja2
from aiohttp import web
from textual_serve.server import to_int

from flowctl.errors import Denied, FlowError, Misconfigured, NotFound
from flowctl.model.cluster.access import DAEMONS, LIMITED
from flowctl.services.control import Control, check_servers, open_control
from flowctl.tui.web.page_server import CockpitProcess, Handler, PageServer, listen
lazy from flowctl.services.access import accounts, tokens

MOST_WINDOWS = 30
"""Cockpits that run at the same time; each needs about 100 MB."""
_MOST_LOGINS = 1000
_DELAY = 0.5
"""Seconds until the answer to a wrong password."""
_CHECKED = 2.0
"""Seconds between checks of the tokens in use."""
VARIABLE = "FLOWCTL_TOKEN"
"""The environment variable with the token of a cockpit."""
_LOGIN_TIMEOUT = 5.0
"""Seconds until the broker counts as unreachable."""
_COOKIE = "flowctl-session"


@dataclass(frozen=True)
class WebOptions:
    """Where to listen, and who encrypts."""

    host: str
    port: int
    certificate: str = ""
    key: str = ""
    behind_proxy: bool = False
    """Whether a proxy adds TLS."""


@dataclass(eq=False)
class Login:
    """A browser whose user has shown a valid token or password."""

    name: str
    environment: Mapping[str, str]
    """What the cockpits of this user need to connect."""
    check: Callable[[], object]
    """Raises `Denied` or `NotFound` if the token or the account is no longer valid; blocks."""
    windows: set[web.WebSocketResponse] = field(default_factory=set)
    was_opened: bool = False


def _token_login(control: Control, secret: str) -> Login:
    """Log a user in with a token.

    Raises:
        Denied: the token is not valid.
    """
    check = partial(tokens.check, control, secret)
    token = check()
    if token.role in LIMITED:
        raise Denied(f"a token with the role {token.role} cannot open the cockpit")
    return Login(token.name, {VARIABLE: secret}, check)


def _password_login(control: Control, name: str, password: str) -> Login:
    """Log a user in with an account; both servers check the password.

    Raises:
        Denied: there is no such account, or it has another password.
    """
    check = partial(accounts.find, control, name)
    try:
        account = check()
        context = accounts.context_of(control, account, password)
        settings = replace(control.settings, state=context.state, broker=context.broker)
        with open_control(
            settings, name="flowctl ui", connect_timeout=_LOGIN_TIMEOUT
        ) as user_control:
            check_servers(user_control)
    except (Denied, NotFound) as error:
        raise Denied("wrong name or password") from error
    if account.role in DAEMONS:
        raise Denied(f"{name} is an account of a daemon")
    if account.role in LIMITED:
        raise Denied(f"an account with the role {account.role} cannot open the cockpit")
    urls = {"FLOWCTL_STATE": context.state, "FLOWCTL_BROKER": context.broker}
    return Login(name, {**urls, "FLOWCTL_NETWORK": context.network}, check)


class SharedServer(PageServer):
    """Serves a cockpit to each window of browsers that have logged in."""

    def __init__(self, words: Sequence[str], options: WebOptions, control: Control) -> None:
        super().__init__(words[0], options.host, options.port)
        self._words = words
        self._control = control
        self._is_encrypted = bool(options.certificate) or options.behind_proxy
        self._logins: dict[str, Login] = {}
        self._attempt = asyncio.Lock()

    async def application(self) -> web.Application:
        """Return what answers requests."""
        app = await super().application()
        app.add_routes([web.post("/login", self._log_in), web.post("/logout", self._log_out)])
        app.cleanup_ctx.append(self._watch_logins)
        return app

    async def answer(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Answer a request of a browser that has logged in; show the login page to others."""
        origin = request.headers.get("Origin")
        if (origin is None and request.path == "/ws") or (
            origin is not None and urlsplit(origin).netloc != request.host
        ):
            raise web.HTTPForbidden(text="requests from other pages are refused\n")
        if request.path == "/login":
            return await handler(request)
        login = self._logins.get(request.cookies.get(_COOKIE, ""))
        if login is None or not await self._is_valid(login):
            if request.path == "/":
                return self._login_page(request)
            raise web.HTTPUnauthorized(text="log in first\n")
        request["login"] = login
        return await handler(request)

    async def handle_index(self, request: web.Request) -> web.Response:
        """Return the page with the terminal."""
        size = to_int(request.query.get("fontsize", ""), 16)
        values = {"application": {"name": self.title}, "font_size": size, "login": request["login"]}
        return aiohttp_jinja2.render_template("app_index.html", request, values)

    async def handle_websocket(self, request: web.Request) -> web.WebSocketResponse:
        """Run a cockpit until its user quits, the window closes or the token ends."""
        login: Login = request["login"]
        if sum(len(other.windows) for other in self._logins.values()) >= MOST_WINDOWS:
            raise web.HTTPServiceUnavailable(text=f"{MOST_WINDOWS} cockpits are open\n")

        window = web.WebSocketResponse(heartbeat=15)
        # A command given for the start runs once for each login.
        words = [*self._words, *(["--reopened"] if login.was_opened else [])]
        login.was_opened = True
        login.windows.add(window)

        cockpit = CockpitProcess(
            words,
            login.environment,
            write_bytes=window.send_bytes,
            write_str=window.send_str,
            close=window.close,
            download_manager=self.download_manager,
        )

        try:
            await window.prepare(request)
            width, height = (
                to_int(request.query.get(name, ""), 80) for name in ("width", "height")
            )
            await cockpit.start(width, height)
            await self.relay(window, cockpit)
        finally:
            login.windows.discard(window)
            await cockpit.stop()
        return window

    def _login_page(self, request: web.Request, error: str = "") -> web.Response:
        values = {"error": error, "has_accounts": self._control.settings.shared}
        status = 403 if error else 200
        return aiohttp_jinja2.render_template("login.html", request, values, status=status)

    async def _log_in(self, request: web.Request) -> web.StreamResponse:
        given = {key: str(value).strip() for key, value in (await request.post()).items()}
        # One at a time, and slowly after an error, so that passwords cannot be guessed.
        async with self._attempt:
            try:
                login = await asyncio.to_thread(self._authenticate, given)
            except FlowError as error:
                await asyncio.sleep(_DELAY)
                return self._login_page(request, error.message)
        for name in [name for name, login in self._logins.items() if not login.windows]:
            if len(self._logins) >= _MOST_LOGINS:
                del self._logins[name]
        session = secrets.token_urlsafe(32)
        self._logins[session] = login
        redirect = web.HTTPSeeOther("/")
        redirect.set_cookie(
            _COOKIE, session, httponly=True, samesite="Strict", secure=self._is_encrypted
        )
        raise redirect

    def _authenticate(self, given: Mapping[str, str]) -> Login:
        if name := given.get("name", ""):
            return _password_login(self._control, name, given.get("password", ""))
        return _token_login(self._control, given.get("token", ""))

    async def _log_out(self, request: web.Request) -> web.StreamResponse:
        await self._end(request["login"])
        raise web.HTTPSeeOther("/")

    async def _end(self, login: Login) -> None:
        """Forget a login and close its windows, which ends their cockpits."""
        for name in [name for name, known in self._logins.items() if known is login]:
            del self._logins[name]
        await asyncio.gather(*(window.close() for window in list(login.windows)))

    async def _is_valid(self, login: Login) -> bool:
        """Check a token or an account; end its login if it was deleted or has expired."""
        try:
            await asyncio.to_thread(login.check)
        except Denied, NotFound:
            await self._end(login)
            return False
        except FlowError:  # the database does not respond, which the cockpit shows
            pass
        return True

    async def _watch_logins(self, _app: web.Application) -> AsyncIterator[None]:
        """Check the logins with open windows while the server runs.

        Others are checked with each request.
        """

        async def watch() -> None:
            while True:
                await asyncio.sleep(_CHECKED)
                for login in [login for login in self._logins.values() if login.windows]:
                    await self._is_valid(login)

        task = asyncio.create_task(watch())
        yield
        task.cancel()

    async def on_shutdown(self, app: web.Application) -> None:
        """Close all windows, for which the server would wait."""
        await asyncio.gather(*(self._end(login) for login in list(self._logins.values())))


def serve(
    words: Sequence[str],
    environment: Mapping[str, str],
    options: WebOptions,
    control: Control,
    on_ready: Callable[[str], None],
) -> None:
    """Serve cockpits until Ctrl-C; `on_ready` gets the address.

    Raises:
        OSError: the port is in use.
        Misconfigured: the certificate cannot be used.
    """
    logging.getLogger("textual-serve").setLevel(logging.ERROR)
    context = None
    if options.certificate:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        try:
            context.load_cert_chain(options.certificate, options.key)
        except OSError as error:
            raise Misconfigured(
                f"cannot use the certificate {options.certificate}: {error}"
            ) from error
    os.environ.update(environment)
    with listen(options.host, options.port) as listener:
        name, port = listener.getsockname()[:2]
        url_host = f"[{name}]" if ":" in name else name
        on_ready(f"{'https' if context else 'http'}://{url_host}:{port}/")
        server = SharedServer(words, options, control)
        web.run_app(
            server.application(), sock=listener, ssl_context=context, print=None, access_log=None
        )
