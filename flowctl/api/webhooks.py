"""`POST /hooks/ID`: deliveries to webhooks.

They have no token, so answers reveal nothing of the cluster.

A request of another service, such as GitHub, becomes a call. A request that only verifies the
address makes no call.
"""

import asyncio
import logging
from contextlib import suppress
from http import HTTPStatus

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

from flowctl.api import inputs
from flowctl.api.access import Limits, SlowRequest, body_of
from flowctl.api.problems import problem, status_of
from flowctl.base.clock import within
from flowctl.client.session import ClientSession
from flowctl.errors import FlowError, KeyConflict, Misconfigured, NotFound, PublishFailed
from flowctl.model.calls.webhook_signatures import InvalidSignature
from flowctl.model.networks.flow import Socket
from flowctl.services.calls.known_access import KnownAccess
from flowctl.services.outages import sending
from flowctl.services.secret_keys import PrivateKeys
lazy from flowctl.services.calls import calls, http_bodies, webhooks
lazy from flowctl.services.records import keys, send_warnings

_log = logging.getLogger(__name__)
_TIMEOUT = 8.0
"""Seconds to wait for the database and the broker; GitHub waits for ten."""
_RECORD_TIMEOUT = 1.0
_QUIET = 60.0
"""Seconds in which more refusals for the same reason are not recorded: anybody can cause them."""
_REASONS = {
    HTTPStatus.BAD_REQUEST: "the body is not a valid input, or not what its Content-Type says",
    HTTPStatus.REQUEST_TIMEOUT: "the body did not arrive in time",
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE: "the body is too large; see --max-body of flowctl serve",
    HTTPStatus.UNSUPPORTED_MEDIA_TYPE: "the body has an unknown charset or Content-Encoding",
    HTTPStatus.UNPROCESSABLE_ENTITY: "the input does not match the schema or the annotations",
}
"""Recorded instead of the messages of errors, which may quote the body."""


class WebhookHandler:
    """Answers 200 once a delivery is durable, 4xx if a repeat would fail again, else 503."""

    def __init__(self, session: ClientSession, limits: Limits, known: KnownAccess) -> None:
        self._session = session
        self._limits = limits
        self._known = known
        self._keys = PrivateKeys(session.settings.secret_keys)
        self._recorded_at: dict[tuple[str, str], float] = {}
        """By the ID of the socket and the reason."""

    async def answer(self, request: Request) -> Response:
        """Answer a request."""
        socket = None
        try:
            with sending(), within(_TIMEOUT):
                address = request.path_params["id"]
                socket = await asyncio.to_thread(
                    self._known.webhook, self._session.control, address
                )

            body = await body_of(request, self._limits)
            with sending(), within(_TIMEOUT), send_warnings.shown_by(_log.warning):
                return await asyncio.to_thread(self._accept, socket, dict(request.headers), body)
        except FlowError as error:
            # An unknown address gets the ordinary 404.
            if socket is None and isinstance(error, NotFound):
                raise

            await self._report(socket, _reason(error))
            return _refusal(error)

    def _accept(self, socket: Socket, headers: dict[str, str], body: bytes) -> Response:
        control = self._session.control
        encoding = headers.get("content-encoding", "")
        verification = webhooks.authenticate(control, self._signing_secrets, socket, headers, body)
        delivery = verification or webhooks.read(
            socket, headers, http_bodies.decompress(body, encoding, self._limits.body)
        )
        if isinstance(delivery, webhooks.Verification):
            return PlainTextResponse(delivery.text, headers=delivery.headers)
        inputs.refuse_violations(socket, [delivery.payload])
        delivery.check(control, socket)
        # A repeated delivery has the same key, and so the same IDs unless `errors rm` freed it.
        ids = keys.latest_ids(control, socket.network, delivery.options, delivery.ids)
        with suppress(calls.CancelledKey):  # a repeat of a delivery that was accepted
            ids = calls.send(control, socket, [delivery.payload], delivery.options, ids=ids)
        # Slack requires this status, and would show a body to its user.
        return Response(headers={"Flowctl-Call": ids[0]})

    def _signing_secrets(self, socket: Socket) -> list[str]:
        stored = self._known.secrets(self._session.control, socket.network)
        return webhooks.signing_secrets(self._keys, socket, stored)

    async def _report(self, socket: Socket | None, reason: str) -> None:
        control = self._session.control
        key = (socket.id if socket else "", reason)
        now = control.clock.monotonic()
        self._recorded_at = {key: at for key, at in self._recorded_at.items() if now - at < _QUIET}
        if key in self._recorded_at:
            return
        self._recorded_at[key] = now
        name = f"webhook {socket.address}" if socket else "a webhook"
        _log.warning("%s refused a delivery: %s", name, reason)
        if socket:
            with suppress(FlowError), sending(), within(_RECORD_TIMEOUT):
                await asyncio.to_thread(webhooks.record_refusal, control, socket, reason)


def _status(error: FlowError) -> HTTPStatus:
    if isinstance(error, InvalidSignature):
        return HTTPStatus.UNAUTHORIZED
    status = HTTPStatus.REQUEST_TIMEOUT if isinstance(error, SlowRequest) else status_of(error)
    is_server_fault = isinstance(error, Misconfigured) or status not in _REASONS
    return HTTPStatus.SERVICE_UNAVAILABLE if is_server_fault else status


def _reason(error: FlowError) -> str:
    if isinstance(error, KeyConflict):
        return "the ID of the delivery was used before with another body"
    if reason := _REASONS.get(_status(error)):
        return reason
    if isinstance(error, PublishFailed):  # without the ID, which would make each reason a new one
        return f"the queue did not accept it: {', '.join(set(error.reasons.values()))}"
    return f"{error.message}; {error.remedy}" if error.remedy else error.message


def _refusal(error: FlowError) -> Response:
    status = _status(error)
    if status is HTTPStatus.SERVICE_UNAVAILABLE:
        detail = "the delivery cannot be accepted now"
        headers = {"Retry-After": "5"}
        if error.may_be_accepted:
            detail += "; it may have been accepted"
        return problem(
            status,
            detail,
            remedy="send it again later",
            headers=headers,
            may_be_accepted=error.may_be_accepted,
        )

    is_final = status not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.REQUEST_TIMEOUT)
    headers = {"X-Slack-No-Retry": "1"} if is_final else {}
    return problem(status, error.message, remedy=error.remedy, headers=headers)
