"""Call sockets, and read the results of calls."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from flowctl import decoding
from flowctl.api.access import Limits, body_of, call_id_of, check, token_of
from flowctl.api.documents import json_response
from flowctl.api.openapi import requires_body, takes_text
from flowctl.api.problems import UnsupportedType
from flowctl.client.session import ClientSession
from flowctl.clock import within
from flowctl.errors import InvalidInput, NotFound, TimedOut
from flowctl.model.access import Right, Token
from flowctl.model.call_queries import CancelledCall
from flowctl.model.calls import Answer
from flowctl.model.flow import Socket
from flowctl.model.ids import CallId
from flowctl.services import calls, cancellations, queued
from flowctl.services.calls import Payload
from flowctl.services.replies import PendingCall
from flowctl.services.results import RecordedCall

_WAIT = re.compile(r"(?:^|,)\s*wait\s*=\s*(\d+)", re.IGNORECASE)
_ASYNC = re.compile(r"(?:^|,)\s*respond-async\s*(?:,|;|$)", re.IGNORECASE)
_KEY = "idempotency-key"
MAX_KEY = 255
_TRACEPARENT = 55
"""Characters of this header."""
_SMALL = 100_000
"""Bytes of a body that is read before the token is checked."""


class Calls:
    """Handlers for calls."""

    def __init__(self, session: ClientSession, limits: Limits) -> None:
        self._session = session
        self._limits = limits

    async def call(self, request: Request) -> Response:
        """Call a socket, and return its result, or the address of the result."""
        network, name = request.path_params["network"], request.path_params["socket"]
        preference = request.headers.get("prefer", "")
        given = request.headers.get(_KEY, "")
        if len(given) > MAX_KEY:
            raise InvalidInput(f"Idempotency-Key is longer than {MAX_KEY} characters")
        is_async = bool(_ASYNC.search(preference))
        calls.TRACEPARENT.set(request.headers.get("traceparent", "")[:_TRACEPARENT])

        def permitted() -> Token:
            token = token_of(self._session, request)
            check(token, Right.SEND, network)
            return token

        if int(request.headers.get("content-length") or _SMALL + 1) > _SMALL:
            await asyncio.to_thread(permitted)  # before anything large is read
        body = await body_of(request, self._limits)

        def begin() -> PendingCall:
            # All in one thread: each change of threads costs as much as a query.
            token = permitted()
            # With the token, as programs do not know the keys of others.
            key = f"{token.name} {given}" if given else ""
            kind, named = request.headers.get("content-type", ""), request.query_params.get("named")
            payloads = payloads_of(body, kind, is_named=named in ("", "1", "true"))
            socket = self._session.socket(f"{network}/{name}", is_awaited=not is_async)
            _refuse_impossible(socket, kind, has_input=bool(body) or payloads[0].body != b"null")
            if is_async:
                return PendingCall(calls.send(self._session.control, socket, payloads, key=key))
            requester = self._session.requester
            return requester.send(socket, payloads, key=key, will_wait=requester.is_idle)

        seconds = self._patience(preference)
        with within(seconds):
            pending = await asyncio.to_thread(begin)
            if is_async:
                return _accepted(pending.ids[-1])
            return await self._answer(pending, seconds)

    def _patience(self, preference: str) -> float:
        found = _WAIT.search(preference)
        return min(float(found[1]), self._limits.wait) if found else self._limits.wait

    async def _answer(self, pending: PendingCall, seconds: float) -> Response:
        try:
            answer = await pending.awaited(self._session.control, seconds)
        except TimedOut as error:
            raise TimedOut(
                f"no result {error.message}",
                remedy=f"the call continues: GET /v1/calls/{pending.ids[-1]}/result",
            ) from error
        return _result(answer)

    async def result(self, request: Request) -> Response:
        """Return the result of a call, or 202 if it has none yet."""
        call_id = call_id_of(request)

        def look() -> Answer | None:
            token = token_of(self._session, request)
            control = self._session.control
            try:
                call = calls.find(control, call_id)
            except NotFound:
                return None  # it is still queued, or never existed: nothing tells its network
            check(token, Right.READ, call.network)
            return RecordedCall(call.id).poll(control)

        answer = await asyncio.to_thread(look)
        return _result(answer) if answer else _accepted(call_id)

    async def cancel(self, request: Request) -> Response:
        """Cancel a call: 204, or 202 if a worker that does not respond may still run it."""
        call_id = call_id_of(request)

        def act() -> CancelledCall:
            token, control = token_of(self._session, request), self._session.control
            try:
                network = queued.find(control.limited(token), call_id).call.network
            except NotFound:
                if token.networks:
                    raise
                network = ""
            check(token, Right.SEND, network)
            return cancellations.cancel(control, call_id)

        gone = await asyncio.to_thread(act)
        return _accepted(call_id) if gone.unconfirmed else Response(status_code=204)


def _refuse_impossible(socket: Socket, content_type: str, *, has_input: bool) -> None:
    """Refuse a request whose body cannot be the input of the function, or lacks it."""
    if content_type.lower().startswith((calls.TEXT, calls.BYTES)) and not takes_text(socket):
        raise UnsupportedType(
            f'{socket.name} cannot read "{content_type}"', remedy="send application/json"
        )
    if not has_input and requires_body(socket):
        raise InvalidInput(f"{socket.name} needs an input", remedy="send it as the body")


def _json_payload(body: bytes) -> Payload:
    """Return the payload of a JSON body; errors name no options of the command line."""
    try:
        return calls.json_payload(body)
    except InvalidInput as error:
        if "--" not in error.remedy:
            raise
        remedy = "send one JSON value, or text with Content-Type: text/plain"
        raise InvalidInput(error.message, remedy=remedy) from error


def payloads_of(body: bytes, content_type: str, *, is_named: bool = False) -> Sequence[Payload]:
    """Return the input of a call; with `is_named`, each member of a JSON object is an argument.

    >>> [item.body for item in payloads_of(b"", "")]
    [b'null']
    >>> [(item.argument, item.body) for item in payloads_of(b'{"a": 1, "b": [2]}', "", is_named=True)]
    [('a', b'1'), ('b', b'[2]')]

    Raises:
        InvalidInput: the body is not what its type says.
    """
    kind = content_type.partition(";")[0].strip().lower()
    if kind == calls.BYTES:
        return [calls.bytes_payload(body)]
    if kind == "text/plain":
        try:
            return [calls.text_payload(body.decode())]
        except UnicodeDecodeError as error:
            raise InvalidInput("the text is not UTF-8") from error
    if kind not in (
        "",
        "application/json",
        "application/x-www-form-urlencoded",
    ) and not kind.endswith("+json"):
        raise UnsupportedType(
            f'cannot read "{kind}"',
            remedy="send application/json, text/plain or application/octet-stream",
        )
    payload = _json_payload(body or b"null")
    if not is_named:
        return [payload]
    try:
        members = decoding.decode(payload.body, dict[str, msgspec.Raw])
    except msgspec.ValidationError as error:
        raise InvalidInput("with ?named the body must be a JSON object of arguments") from error
    if not members:
        raise InvalidInput("with ?named the body must name at least one argument")
    return [Payload(body=bytes(value), argument=name) for name, value in members.items()]


def _accepted(call_id: CallId) -> Response:
    place = f"/v1/calls/{call_id}/result"
    headers = {"Location": place, "Retry-After": "1"}
    return json_response({"call": call_id, "result": place}, status=202, headers=headers)


def _result(answer: Answer) -> Response:
    calls.refuse_failed(answer)
    headers = {"Flowctl-Call": answer.id}
    return Response(answer.body or b"null", headers=headers, media_type=answer.content_type)
