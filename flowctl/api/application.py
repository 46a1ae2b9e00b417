"""The routes of the API, and what applies to every request."""

import asyncio
import logging
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from flowctl.api import openapi
from flowctl.api.access import Limits, SlowRequest, Unauthorized, token_of
from flowctl.api.approvals import ApprovalHandlers
from flowctl.api.calls import CallHandlers
from flowctl.api.documents import json_response
from flowctl.api.fixed_operations import Schema
from flowctl.api.problems import problem, response_of
from flowctl.api.reading import ReadHandlers
from flowctl.api.rollouts import rollout_routes
from flowctl.api.streams import Streams
from flowctl.api.webhooks import WebhookHandler
from flowctl.base.clock import within
from flowctl.base.exit_codes import DENIED, TIMEOUT
from flowctl.client.session import ClientSession
from flowctl.errors import FlowError
from flowctl.features.monitoring.routes.metrics import MetricsHandler
from flowctl.model.calls.approvals import LINK_PATH
from flowctl.model.cluster.access import Right
from flowctl.model.networks import webhooks
from flowctl.services.calls.known_access import KnownAccess
from flowctl.services.control import check_servers
lazy from flowctl.services.networks import sockets

_log = logging.getLogger(__name__)
_PAGE = Path(__file__).parent / "page" / "index.html"
_STREAM = "/v1/events/stream"
_HEALTH = "/health"
_HEALTH_TIMEOUT = 5.0
_HEADERS = {
    # A result may have any type: a browser must neither guess it nor run it as a page.
    b"x-content-type-options": b"nosniff",
    b"content-security-policy": b"default-src 'none'; sandbox",
    b"referrer-policy": b"no-referrer",
}
_PAGE_POLICY = (
    "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self';"
    " frame-ancestors 'none'; base-uri 'none'; form-action 'none'"
)


def application(
    session: ClientSession, limits: Limits, known: KnownAccess
) -> tuple[Starlette, Streams]:
    """Return the application, and its streams, which must be ended before the server."""
    streams = Streams(session, limits)
    calls = CallHandlers(session, limits, streams, known)
    reading = ReadHandlers(session)
    approvals = ApprovalHandlers(session)

    async def call(request: Request) -> Response:
        return await (calls.cancel if request.method == "DELETE" else reading.one)(request)

    # All other handlers begin with `token_of`. Describe these with
    # `fixed_operations.without_token`.
    without_token = [
        Route("/", _page),
        Route(_HEALTH, Health(session).answer),
        Route(LINK_PATH + "{token}", approvals.link, methods=["GET", "POST"]),
        Route(
            webhooks.PATH + "{id}", WebhookHandler(session, limits, known).answer, methods=["POST"]
        ),
    ]
    routes = [
        *without_token,
        Route("/metrics", MetricsHandler(session).answer),
        Route("/openapi.json", partial(_description, session)),
        Route("/v1/networks/{network}/sockets/{socket}", calls.call, methods=["POST"]),
        Route("/v1/calls/{name}/result", calls.result),
        Route("/v1/calls/{name}/values", calls.values),
        Route("/v1/calls/{name}", call, methods=["GET", "DELETE"]),
        Route("/v1/approvals/{name}/approve", approvals.decide, methods=["POST"]),
        Route("/v1/approvals/{name}/reject", approvals.decide, methods=["POST"]),
        *rollout_routes(session),
        Route("/v1/runs", calls.cancel_runs, methods=["DELETE"]),
        Route("/v1/runs/{name}/summary", calls.run_summary),
        Route("/v1/errors/explain", reading.explanations),
        Route("/v1/find", reading.find),
        Route("/v1/logs", reading.logs),
        Route(_STREAM, streams.events),
        Route("/v1/queues/{name}/messages", reading.messages),
        Route("/v1/{kind}", reading.listing),
        Route("/v1/{kind}/{name}", reading.one),
    ]
    app = Starlette(routes=routes)
    app.add_exception_handler(FlowError, _handle_flow_error)
    app.add_exception_handler(HTTPException, _not_found)
    app.add_exception_handler(Exception, _handle_internal_error)
    app.add_middleware(_Guard, limits=limits)
    return app, streams


async def _page(_request: Request) -> Response:
    return FileResponse(_PAGE, headers={"Content-Security-Policy": _PAGE_POLICY})


async def _description(session: ClientSession, request: Request) -> Response:
    def read() -> Schema:
        token = token_of(session, request)
        return openapi.document(
            socket
            for socket in sockets.list_sockets(session.control)
            if token.may(Right.READ, socket.network) or socket.address in token.sockets
        )

    return json_response(await asyncio.to_thread(read))


async def _handle_flow_error(_request: Request, error: Exception) -> Response:
    assert isinstance(error, FlowError)
    if isinstance(error, SlowRequest):
        return problem(408, error.message, headers={"Connection": "close"}, code=TIMEOUT)
    if isinstance(error, Unauthorized):
        headers = {"WWW-Authenticate": 'Bearer realm="flowctl"'}
        return problem(401, error.message, remedy=error.remedy, headers=headers, code=DENIED)
    return response_of(error)


async def _not_found(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return problem(
        error.status_code,
        f"{request.method} {request.url.path}: {error.detail.lower()}",
        remedy="GET /openapi.json lists the operations",
        headers=dict(error.headers or {}),
    )


async def _handle_internal_error(_request: Request, _error: Exception) -> Response:
    return problem(500, "internal error, see the log of flowctl serve")


class Health:
    """Reports whether the database and the broker respond. Concurrent checks share one result."""

    def __init__(self, session: ClientSession) -> None:
        self._session = session
        # Its own thread: all others may be waiting for a database that does not answer.
        self._thread = ThreadPoolExecutor(1, "health")
        self._check: asyncio.Future[None] | None = None

    async def answer(self, _request: Request) -> Response:
        """Answer a request."""
        if self._check is None or self._check.done():
            loop = asyncio.get_running_loop()
            self._check = loop.run_in_executor(self._thread, self._check_servers)
        await asyncio.shield(self._check)
        return json_response({"status": "ok"})

    def _check_servers(self) -> None:
        with within(_HEALTH_TIMEOUT):
            check_servers(self._session.control)


class _Guard:
    """Limits parallel requests and adds headers that apply to every response."""

    def __init__(self, app: ASGIApp, limits: Limits) -> None:
        self._app = app
        self._limits = limits
        self._active: Counter[bool] = Counter()
        """Requests that are being answered; those for the health are counted separately."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def send_guarded(message: Message) -> None:
            if message["type"] == "http.response.start":
                # A name may occur several times, as that of warnings does.
                given = dict(message["headers"])
                defaults = [pair for pair in _HEADERS.items() if pair[0] not in given]
                message["headers"] = [*defaults, *message["headers"]]
            await send(message)

        if scope["path"] == _STREAM:  # `Streams` has a separate limit
            await self._app(scope, receive, send_guarded)
            return
        is_health = scope["path"] == _HEALTH
        if self._active[is_health] >= self._limits.requests:
            overloaded = problem(
                503,
                f"{self._active[is_health]} requests are being answered",
                remedy="try again",
                headers={"Retry-After": "1"},
            )
            await overloaded(scope, receive, send_guarded)
            return
        self._active[is_health] += 1
        try:
            await self._app(scope, receive, send_guarded)
        finally:
            self._active[is_health] -= 1
