"""Runs the API until SIGTERM or Ctrl-C."""

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from itertools import islice

import uvicorn
from starlette.middleware.cors import CORSMiddleware
from starlette.types import ASGIApp

from flowctl.api.access import Limits as Limits
from flowctl.api.application import application
from flowctl.api.streams import Streams
from flowctl.base.config.settings import Settings
from flowctl.base.daemons import systemd
from flowctl.base.system.polling import poll
from flowctl.client.session import ClientSession
from flowctl.errors import FlowError, Misconfigured
from flowctl.services.calls.known_access import RENEWAL, KnownAccess
from flowctl.services.outages import sending

_THREADS = 32
"""Threads that wait for the database and the broker."""
_WATCHDOG_TICKS = 50
"""Five seconds: uvicorn ticks ten times a second."""
_SHUTDOWN = 30
"""Seconds that requests have to end after SIGTERM."""


@dataclass(frozen=True, slots=True)
class ServerOptions:
    """Where and how to serve."""

    host: str
    port: int
    certificate: str
    key: str
    limits: Limits
    origins: tuple[str, ...] = ()
    """Those whose pages may use the API in a browser; `*` for all."""


class _Server(uvicorn.Server):
    def __init__(
        self, config: uvicorn.Config, streams: Streams, on_ready: Callable[[], None]
    ) -> None:
        super().__init__(config)
        self._streams = streams
        self._on_ready = on_ready

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Accept requests, then report it."""
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(_THREADS, "api"))
        await super().startup(sockets)
        if self.started:
            self._on_ready()
            systemd.notify(systemd.READY)

    async def on_tick(self, counter: int) -> bool:
        """Report to systemd's watchdog that the event loop runs."""
        if counter % _WATCHDOG_TICKS == 0:
            systemd.notify(systemd.WATCHDOG)
        return await super().on_tick(counter)

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        """End the streams, which would last for ever, and wait for the other requests."""
        self._streams.end()
        await super().shutdown(sockets)


def serve(settings: Settings, options: ServerOptions, on_ready: Callable[[str], None]) -> None:
    """Serve until a signal; `on_ready` gets the address once requests are accepted.

    Raises:
        Misconfigured: the port is in use, or the certificate cannot be used.
    """
    listener = _listen(options.host, options.port)
    scheme = "https" if options.certificate else "http"
    name, port = listener.getsockname()[:2]
    address = f"{scheme}://{f'[{name}]' if ':' in name else name}:{port}"

    session = ClientSession(settings)
    session.open()

    with closing(listener), closing(session), _prepared_for_outages(session) as known:
        app, streams = application(session, options.limits, known)
        config = uvicorn.Config(
            _with_cors(app, options.origins),
            log_config=None,
            access_log=False,
            lifespan="off",
            server_header=False,
            ssl_certfile=options.certificate or None,
            ssl_keyfile=options.key or None,
            timeout_graceful_shutdown=_SHUTDOWN,
        )

        try:
            config.load()
        except (OSError, ValueError) as error:
            raise Misconfigured(
                f"cannot use the certificate {options.certificate}: {error}"
            ) from error

        _Server(config, streams, lambda: on_ready(address)).run(sockets=[listener])


@contextmanager
def _prepared_for_outages(session: ClientSession) -> Iterator[KnownAccess]:
    """Keep up to date what sends need while the database is unreachable."""
    known = KnownAccess()
    stop = threading.Event()

    def renew() -> None:
        known.renew(session.control)
        with suppress(FlowError), sending():
            session.prepare_for_outage()

    def renew_regularly() -> None:
        for _ in islice(poll(RENEWAL, stop=stop), 1, None):
            renew()

    renew()
    thread = threading.Thread(target=renew_regularly, name="renewal")
    thread.start()
    try:
        yield known
    finally:
        stop.set()
        thread.join()


def _with_cors(app: ASGIApp, origins: tuple[str, ...]) -> ASGIApp:
    """Add CORS around the whole application.

    Thus pages can also read internal errors and the 503 of overload.
    """
    if not origins:
        return app
    exposed = ("Flowctl-Call", "Flowctl-Warning", "Location", "Retry-After")
    methods = ("GET", "POST", "DELETE")
    return CORSMiddleware(app, origins, methods, allow_headers=["*"], expose_headers=exposed)


def _listen(host: str, port: int) -> socket.socket:
    try:
        candidates = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        family, kind, protocol, _, address = candidates[0]
        # With the protocol: without it, asyncio does not set TCP_NODELAY, and responses take 40 ms.
        listener = socket.socket(family, kind, protocol)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
    except OSError as error:
        raise Misconfigured(
            f"cannot listen on {host}:{port}: {error.strerror}",
            remedy="choose another --port or --host",
        ) from error
    return listener
