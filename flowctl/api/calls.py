"""Call sockets, and read the results of calls.

A call that is still queued has no record, so its network is unknown. Then `check` gets any
network of the token, and so checks only its role; `control.limit_to(token)` hides the objects of
other networks.
"""

import asyncio
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from itertools import chain

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from flowctl.api import inputs
from flowctl.api.access import Limits, body_of, call_id_of, check, check_socket, token_of
from flowctl.api.documents import json_response, with_warnings
from flowctl.api.problems import RejectedInput, response_of, result_address
from flowctl.api.reading import scope_control
from flowctl.api.streams import END, EVENT_STREAM, Streams, start_of
from flowctl.base.clock import within
from flowctl.base.text.approval_links import hide_links_in_chunks
from flowctl.client.session import ClientSession
from flowctl.errors import Denied, InvalidInput, NotFound, TimedOut, Unavailable
from flowctl.model.addresses import Address, address_of, split_address
from flowctl.model.calls.call_queries import Cancelled, CancelledCall
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.field_paths import canonical
from flowctl.model.calls.messages import UNKNOWN_SENDER, Payload, SendOptions
from flowctl.model.calls.tags import selector
from flowctl.model.calls.values import NULL, unmarked_value
from flowctl.model.cluster.access import Right, Role, Token
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.output.render.basics.table import VERSION, builtin
from flowctl.portable.formats.references import MARK
from flowctl.portable.tasks.derived_ids import vendor_state
from flowctl.portable.tasks.run_summaries import RunSummary
from flowctl.portable.tasks.sending import EMPTY_KEY
from flowctl.services.calls.known_access import KnownAccess
from flowctl.services.calls.outcomes import MissingCall
from flowctl.services.calls.replies import PendingCall
from flowctl.services.calls.results import RecordedCall
from flowctl.services.calls.streams import StreamReader, is_stream
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.outages import sending
from flowctl.services.values.payloads import content
lazy from flowctl.services.calls import calls, cancellations, http_bodies, queued, run_summaries
lazy from flowctl.services.cluster import health
lazy from flowctl.services.networks import renamed_queues, sockets
lazy from flowctl.services.records import send_warnings
lazy from flowctl.services.runs import tagged_cancellations

_WAIT = re.compile(r"(?:^|,)\s*wait\s*=\s*(\d+)", re.IGNORECASE)
_ASYNC = re.compile(r"(?:^|,)\s*respond-async\s*(?:,|;|$)", re.IGNORECASE)
_KEY = "idempotency-key"
MAX_KEY = 255
_TRACEPARENT = 55
"""Characters of this header."""
_SMALL = 100_000
"""Bytes of a body that is read before the token is checked."""
_FOLLOWED = 10_000
"""Calls without a record that are followed from one request for their result to the next."""


class CallHandlers:
    """Handlers for calls."""

    def __init__(
        self,
        session: ClientSession,
        limits: Limits,
        streams: Streams,
        known: KnownAccess | None = None,
    ) -> None:
        self._session = session
        self._streams = streams
        self._limits = limits
        self._known = known
        # Kept between requests: only two searches in a row show that a message is lost.
        self._missing = lru_cache(_FOLLOWED)(lambda call_id: MissingCall([call_id]))

    async def call(self, request: Request) -> Response:
        """Call a socket, and return its result, or the address of the result."""
        warnings: list[str] = []
        with send_warnings.shown_by(warnings.append):
            response = await self._call(request)
        return with_warnings(response, warnings)

    async def _call(self, request: Request) -> Response:
        preference = request.headers.get("prefer", "")
        if len(request.headers.get(_KEY, "")) > MAX_KEY:
            raise InvalidInput(f"Idempotency-Key is longer than {MAX_KEY} characters")
        is_async = bool(_ASYNC.search(preference))

        address = ""

        def authorize() -> Token:
            nonlocal address
            token = token_of(self._session, request, self._known)
            address = self._present_address(request, token)
            network, name = split_address(Address(address))
            check_socket(token, Right.SEND, network, name)
            return token

        if int(request.headers.get("content-length") or _SMALL + 1) > _SMALL:
            await _in_send_thread(authorize)  # before anything large is read
        body = await body_of(request, self._limits)

        def begin() -> PendingCall | StreamReader:
            # All in one thread: each change of threads costs as much as a query.
            token = authorize()
            options = _options(request, token)
            socket, payloads = self._checked_input(request, address, body, is_awaited=not is_async)
            payloads = calls.with_checked_references(
                self._session.control.limit_to(token), payloads
            )

            if is_async:
                return PendingCall(calls.send(self._session.control, socket, payloads, options))

            requester = self._session.requester
            if is_stream(socket) and _accepts_events(request):
                start = start_of(request)
                return StreamReader(
                    self._session.control, requester.send(socket, payloads, options), start
                )
            return requester.send(socket, payloads, options, will_wait=requester.is_idle)

        seconds = self._wait_limit(preference)
        with within(seconds):
            pending = await _in_send_thread(begin)
            if not isinstance(pending, StreamReader):
                return (
                    _accepted_response(pending.ids[-1])
                    if is_async
                    else await self._answer(pending, seconds)
                )
        return self._streams.values(pending, authorize)

    def _present_address(self, request: Request, token: Token) -> str:
        """Return the socket of a request.

        Tokens contain the present, full name of a socket; senders may use a former or short one.
        """
        network = scope(self._session.control, request.path_params["network"])
        address = address_of(network, request.path_params["socket"])
        try:
            present = self._full_address(address)
        except InvalidInput:  # other tokens do not learn which tasks have the name
            check_socket(token, Right.SEND, *split_address(address))
            raise
        with suppress(Denied, NotFound):  # nor the full or the new name
            check_socket(token, Right.SEND, *split_address(Address(present)))
            return present
        return address

    def _full_address(self, address: Address) -> str:
        """Return the address for a short or former name; any other is unchanged."""
        try:
            socket = self._session.socket(address, follows=False)
        except NotFound:
            return sockets.present_address(self._session.control, address)
        return (
            socket.address if address_of(socket.network, socket.spec.name) == address else address
        )

    def _checked_input(
        self, request: Request, address: str, body: bytes, *, is_awaited: bool
    ) -> tuple[Socket, Sequence[Payload]]:
        """Return the socket of a request and the input of its call; raise if that is invalid."""
        kind = request.headers.get("content-type", "")
        encoding = request.headers.get("content-encoding", "")
        body = http_bodies.decompress(body, encoding, self._limits.body)
        payloads = inputs.payloads_of(body, kind, is_named=_is_set(request, "named"))
        find = partial(self._session.socket, address, is_awaited=is_awaited, follows=False)
        has_input = bool(body) or payloads[0].body != b"null"
        try:
            self._check(socket := find(), payloads, kind, has_input=has_input)
        except InvalidInput, RejectedInput:
            self._session.forget()  # workers report a changed function without a new revision
            self._check(socket := find(), payloads, kind, has_input=has_input)
        return socket, payloads

    def _check(
        self, socket: Socket, payloads: Sequence[Payload], content_type: str, *, has_input: bool
    ) -> None:
        inputs.refuse_impossible(socket, content_type, has_input=has_input)
        inputs.refuse_violations(socket, payloads)
        try:
            inputs.refuse_unknown_arguments(socket, payloads)
        except RejectedInput:
            # Without workers, the known function may be that of earlier code.
            if not health.unserved_reason(self._session.control, socket.network, socket.processor):
                raise

    def _wait_limit(self, preference: str) -> float:
        match = _WAIT.search(preference)
        return min(float(match[1]), self._limits.wait) if match else self._limits.wait

    async def _answer(self, pending: PendingCall, seconds: float) -> Response:
        """Return the result; an error of the wait has the address at which it can be read later."""
        call_id = pending.ids[-1]
        try:
            answer = await pending.wait_async(self._session.control, seconds)
        except TimedOut as error:
            remedy = f"the call continues: GET {result_address(call_id)}"
            return response_of(TimedOut(f"no result {error.message}", remedy=remedy), call_id)
        except Unavailable as error:
            return response_of(error, call_id)
        return await self._result(answer)

    async def result(self, request: Request) -> Response:
        """Return the result of a call; 202 if it has none yet, 404 if none will come."""
        call_id = call_id_of(request)

        def look() -> Answer | None:
            token = token_of(self._session, request)
            if token.role is Role.METRICS:  # refused here; a `caller` lacks READ too, but may go on
                check(token, Right.READ, next(iter(token.networks), ""))

            control = self._session.control
            try:
                call = calls.find(control, call_id)
            except NotFound:
                # It is still queued, or never existed: nothing shows its network.
                missing = self._missing(call_id)
                answer = missing.cancelled_outcome(control.limit_to(token), at_once=True)
                if answer is None:
                    missing.refuse_unknown(control)
                    missing.outcome(control)  # only for its error: the token may not see the call
                return answer

            _check_record(control, token, call)
            return RecordedCall(call.id).poll(control)

        answer = await asyncio.to_thread(look)
        if answer is None:
            return _accepted_response(call_id)
        return await self._result(answer, is_recorded=True)

    async def _result(self, answer: Answer, *, is_recorded: bool = False) -> Response:
        """Return a result; a large one is passed on from its store, as a file if it is one."""
        calls.refuse_failed(answer)
        headers = {"Flowctl-Call": answer.id}
        result = answer.result or NULL
        if MARK not in result.body:  # it has no reference to a large value
            body = unmarked_value(result).body
            return Response(body, headers=headers, media_type=result.content_type)
        kind, chunks = await asyncio.to_thread(content, self._session.control, result)
        if is_recorded:  # the record of a small result hides the secrets of approval links, too
            chunks = hide_links_in_chunks(chunks)
        first = await asyncio.to_thread(next, chunks, b"")  # its errors still decide the status
        return StreamingResponse(chain([first], chunks), headers=headers, media_type=kind)

    async def run_summary(self, request: Request) -> Response:
        """Return the status and the progress of the run of a call; 404 if there is none."""
        call_id = call_id_of(request)

        def read() -> RunSummary:
            token = token_of(self._session, request)
            if not token.sockets:
                check(token, Right.READ, next(iter(token.networks), ""))
            return self._summary(token, call_id)

        return json_response(await asyncio.to_thread(read))

    def _summary(self, token: Token, call_id: CallId) -> RunSummary:
        control = self._session.control
        limited = control.limit_to(token)

        try:
            call = calls.find(control, call_id)
        except NotFound:
            may_read = not token.sockets  # only a record shows that a run is a caller's own
        else:
            _check_record(control, token, call)
            may_read = True

        if may_read:
            with suppress(NotFound):
                return run_summaries.read(limited, call_id)

        summary = run_summaries.without_record(limited, call_id)
        if not summary.has_ended:
            self._missing(call_id).refuse_unknown(control)
        return summary

    async def values(self, request: Request) -> Response:
        """Return the values of a stream as server-sent events.

        `Last-Event-ID` continues after a value.
        """
        call_id = call_id_of(request)

        def authorize() -> Control:
            token = token_of(self._session, request)
            control = self._session.control
            try:
                call = calls.find(control, call_id)
            except NotFound:  # it may be queued; this is repeated before anything of it is sent
                if not token.sockets:
                    check(token, Right.READ, next(iter(token.networks), ""))
            else:
                _check_record(control, token, call)
            return control.limit_to(token)

        control = await asyncio.to_thread(authorize)
        if request.headers.get("last-event-id") == END:
            return Response(status_code=204)  # by which a browser stops connecting again
        reader = StreamReader(control, RecordedCall(call_id), start_of(request))
        return self._streams.values(reader, authorize)

    async def cancel(self, request: Request) -> Response:
        """Cancel a call: 204, or 202 if a worker that does not respond may still run it."""
        call_id = call_id_of(request)

        def act() -> CancelledCall:
            token = token_of(self._session, request)
            control = self._session.control
            check(token, Right.SEND, next(iter(token.networks), ""))
            try:
                call = queued.find(control.limit_to(token), call_id).call
            except NotFound:
                if token.networks:
                    raise
            else:
                _check_call(control, token, Right.SEND, call)
            return cancellations.cancel(control.limit_to(token).for_user("api"), call_id)

        cancelled = await asyncio.to_thread(act)
        return _accepted_response(call_id) if cancelled.unconfirmed else Response(status_code=204)

    async def cancel_runs(self, request: Request) -> Response:
        """Cancel the unfinished runs with the tags of the query; return what each contained."""

        def act() -> list[Cancelled]:
            token = token_of(self._session, request)
            query = request.query_params
            check(token, Right.SEND, next(iter(token.networks), ""))

            # To ignore a filter would cancel too much.
            if query.keys() - {"tag", "network", "only_tagged", "force"}:
                raise InvalidInput(
                    "runs are cancelled only by `tag` and `network`",
                    remedy="remove the other parameters",
                )

            control = scope_control(self._session.control, token, query.get("network", ""))
            return tagged_cancellations.cancel(
                control.for_user("api"),
                selector(query.getlist("tag")),
                only_tagged=_is_set(request, "only_tagged"),
                force=_is_set(request, "force"),
            )

        warnings: list[str] = []
        with send_warnings.shown_by(warnings.append):
            cancelled_runs = await asyncio.to_thread(act)

        status = 202 if any(run.unconfirmed for run in cancelled_runs) else 200
        response = json_response(
            {"version": VERSION, "kind": "cancelled runs", "items": builtin(cancelled_runs)},
            status=status,
        )
        return with_warnings(response, warnings)


async def _in_send_thread[T](step: Callable[[], T]) -> T:
    """Return the result of a step of a send, which runs in a thread."""
    with sending():
        return await asyncio.to_thread(step)


def _check_call(control: Control, token: Token, right: Right, call: Call) -> None:
    """Refuse as `check_socket` does, by the present name of the socket of a call.

    Tokens contain the present names; a call has those from when it was made.
    """
    network_and_socket = call.network, call.socket
    if token.networks:
        network_and_socket = renamed_queues.present_sockets(control, [call])[call.id]
    check_socket(token, right, *network_and_socket)


def _check_record(control: Control, token: Token, call: Call) -> None:
    """Refuse a recorded call that a token may not read.

    That includes a call of a deleted network with the same name.
    """
    _check_call(control, token, Right.READ, call)
    if token.sockets and call.sender not in (token.author, UNKNOWN_SENDER):
        raise NotFound("call", call.id, remedy="a caller reads only the calls that it has sent")
    if token.networks:
        calls.find(control.limit_to(token), call.id)


def _options(request: Request, token: Token) -> SendOptions:
    """Return the options of a request.

    A key includes the name of the token, since programs do not know each other's keys.
    """
    headers = request.headers
    given_key = headers.get(_KEY)
    if given_key == "":
        raise InvalidInput(EMPTY_KEY, remedy="give Idempotency-Key a value, or omit the header")
    key = f"{token.name} {given_key}" if given_key else ""

    restart_failed = headers.get("flowctl-restart-failed", "false")
    if restart_failed not in ("true", "false"):
        raise InvalidInput("invalid value of Flowctl-Restart-Failed", remedy="write true or false")

    options = SendOptions(
        key=key,
        traceparent=headers.get("traceparent", "")[:_TRACEPARENT],
        tracestate=vendor_state(",".join(headers.getlist("tracestate"))),
        restart_failed=restart_failed == "true",
        sender=token.author if token.sockets else "",
    )

    tags = request.query_params.getlist("tag")
    # A search cannot derive the call from the key without the name of the token.
    if given_key:
        tags.append(f"{_KEY}={canonical(given_key)}")
    options = options.with_tags(tags or None)

    return options.with_urgency(headers.get("flowctl-priority", ""), headers.get("flowctl-expires"))


def _accepts_events(request: Request) -> bool:
    accepted = request.headers.get("accept", "").lower() or "*/*"
    return any(kind in accepted for kind in (EVENT_STREAM, "text/*", "*/*"))


def _accepted_response(call_id: CallId) -> Response:
    address = result_address(call_id)
    headers = {"Location": address, "Flowctl-Call": call_id, "Retry-After": "1"}
    return json_response({"call": call_id, "result": address}, status=202, headers=headers)


def _is_set(request: Request, name: str) -> bool:
    """Return the value of a flag in the query.

    Raises:
        InvalidInput: it is neither true nor false.
    """
    value = request.query_params.get(name, "false")
    if value not in ("", "1", "true", "0", "false"):
        raise InvalidInput(f"invalid value of {name}", remedy="write true or false")
    return value not in ("0", "false")
