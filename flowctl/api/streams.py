"""Server-sent events: those of the cluster, and the values of a call that streams.

A client that connects again sends the ID of its last event: the position of a value, or a `Mark`,
which is a position in the events of the cluster. A line that begins with `:` is a comment, which
only keeps the connection open.
"""

import asyncio
from base64 import b64encode
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from math import inf

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.types import Message, Send

from flowctl.api.access import Limits, token_of
from flowctl.api.problems import response_of
from flowctl.api.reading import scope_control
from flowctl.client.session import ClientSession
from flowctl.errors import CallFailed, FlowError, InvalidInput, Unavailable
from flowctl.model.calls.call_events import Mark, parse_mark
from flowctl.model.calls.values import JSON, NULL, Value, unmarked_value
from flowctl.model.cluster.event_documents import EventDocument
from flowctl.portable.formats.references import MARK
from flowctl.services.calls.streams import StreamReader
from flowctl.services.control import Control
from flowctl.services.values.payloads import self_contained
lazy from flowctl.services.calls import calls
lazy from flowctl.services.records import stream

_PAUSE = 0.25
_SIGN = 15.0
"""Seconds without an event after which a comment is sent, so that proxies keep the connection."""
EVENT_STREAM = "text/event-stream"
END = "end"
"""The name and the ID of the last event of a call that has finished."""
_AUTHORIZED_FOR = 2.0
"""Seconds after which a token is checked again."""


def start_of(request: Request) -> int:
    """Return the position of the first value that a request is to get."""
    last = request.headers.get("last-event-id", "")
    if last and not (last.isascii() and last.isdigit() and len(last) < 19):
        raise InvalidInput(f'invalid Last-Event-ID "{last[:40]}": expected the id of a value')
    return int(last) + 1 if last else 0


def _event(value: Value, id_: object, name: str = "") -> bytes:
    """Return a value as an event: JSON in one line, and other types in Base64."""
    if value.content_type == JSON:
        data = unmarked_value(value).body.replace(b"\n", b" ").replace(b"\r", b" ")
    else:
        data = b'"%s"' % b64encode(value.body)
        name = name or "bytes"
    head = f"event: {name}\n" if name else ""
    if id_ is not None:
        head += f"id: {id_}\n"
    return b"%sdata: %s\n\n" % (head.encode(), data)


def _error_event(error: FlowError) -> bytes:
    name = "failed" if isinstance(error, CallFailed) else "problem"
    return _event(Value(bytes(response_of(error).body)), None, name)


class _ValuesResponse(StreamingResponse):
    """Gives up a reader that accepts nothing for `seconds`; it can continue later."""

    seconds = 0.0

    async def stream_response(self, send: Send) -> None:
        async def send_in_time(message: Message) -> None:
            await asyncio.wait_for(send(message), self.seconds)

        with suppress(TimeoutError):
            await super().stream_response(send_in_time)


class Streams:
    """Handlers of streams."""

    def __init__(self, session: ClientSession, limits: Limits) -> None:
        self._session = session
        self._limits = limits
        self._open = 0
        self._is_ending = asyncio.Event()

    def end(self) -> None:
        """End all streams; clients connect again and continue after the last event."""
        self._is_ending.set()

    def values(self, reader: StreamReader, authorize: Callable[[], object]) -> Response:
        """Return the response with the values of a call; `authorize` is repeated while it lasts."""
        call_id = reader.pending.ids[-1]
        headers = {"Cache-Control": "no-store", "X-Accel-Buffering": "no", "Flowctl-Call": call_id}
        headers["Location"] = f"/v1/calls/{call_id}/values"
        response = _ValuesResponse(self._values(reader, authorize), 200, headers, EVENT_STREAM)
        response.seconds = self._limits.wait
        return response

    async def _values(
        self, reader: StreamReader, authorize: Callable[[], object]
    ) -> AsyncIterator[bytes]:
        """Yield the values, then the outcome. After any other end, the reader may connect again."""
        now = self._session.control.clock.monotonic
        checked_at = -inf
        ending = asyncio.ensure_future(self._is_ending.wait())
        page = None

        try:
            yield b": connected\n\n"
            while not ending.done():
                page = page or asyncio.ensure_future(reader.next_page_async())
                await asyncio.wait((ending, page), timeout=_SIGN, return_when="FIRST_COMPLETED")
                has_news = page.done()  # before that, the socket of the call may be unknown

                if now() - checked_at > _AUTHORIZED_FOR:
                    await asyncio.to_thread(authorize)
                    checked_at = now() if has_news else -inf

                if not has_news:
                    yield b": no values\n\n"
                elif values := page.result():
                    page = None
                    start = reader.position - len(values)
                    async for events in self._value_events(values, start):
                        yield events
                else:  # an empty page: the call has ended
                    answer = await asyncio.to_thread(reader.outcome)
                    calls.refuse_failed(answer)
                    yield _event(await self._self_contained(answer.result or NULL), END, END)
                    return
        except FlowError as error:
            yield _error_event(error)
        finally:
            ending.cancel()
            (page or ending).cancel()

    async def _value_events(self, values: Sequence[Value], start: int) -> AsyncIterator[bytes]:
        """Yield the events of a page at once, or one by one if there are large values."""
        if not any(MARK in value.body for value in values):
            yield b"".join(_event(value, position) for position, value in enumerate(values, start))
            return
        for position, value in enumerate(values, start):
            yield _event(await self._self_contained(value), position)

    async def _self_contained(self, value: Value) -> Value:
        return await asyncio.to_thread(self_contained, self._session.control, value)

    async def events(self, request: Request) -> Response:
        """Stream events as they happen; `Last-Event-ID` continues after an event."""
        if self._open >= self._limits.streams:
            raise Unavailable(f"{self._open} event streams are open", remedy="try again later")
        last = request.headers.get("last-event-id", "")
        query = request.query_params
        event_filter = stream.EventFilter(
            channels=tuple(query.getlist("channel")),
            processor=query.get("processor", ""),
            run=query.get("run", ""),
            kind=query.get("kind", ""),
        )

        def begin() -> tuple[Control, Mark]:
            token = token_of(self._session, request)
            control = scope_control(self._session.control, token, query.get("network", ""))
            return control, parse_mark(last) if last else stream.begin(control, None)

        control, after = await asyncio.to_thread(begin)
        body = self._events(request, control, after, event_filter)
        return StreamingResponse(
            body, media_type=EVENT_STREAM, headers={"Cache-Control": "no-store"}
        )

    async def _events(
        self, request: Request, control: Control, after: Mark, event_filter: stream.EventFilter
    ) -> AsyncIterator[bytes]:
        """Yield events until the token ends or the server does."""
        clock = control.clock
        last_sent_at = clock.monotonic()
        self._open += 1

        try:
            yield b": connected\n\n"
            async for page in self._pages(request, control, after, event_filter):
                for mark, document in page:
                    body = msgspec.json.encode(document)
                    yield b"id: %s\ndata: %s\n\n" % (str(mark).encode(), body)

                if page:
                    last_sent_at = clock.monotonic()
                elif clock.monotonic() - last_sent_at > _SIGN:
                    last_sent_at = clock.monotonic()
                    yield b": no events\n\n"
        finally:
            self._open -= 1

    async def _pages(
        self, request: Request, control: Control, after: Mark, event_filter: stream.EventFilter
    ) -> AsyncIterator[Sequence[tuple[Mark, EventDocument]]]:
        """Yield new events; an empty page if there are none."""

        def read() -> tuple[Sequence[tuple[Mark, EventDocument]], Mark]:
            token_of(self._session, request)  # it may have been deleted
            return stream.read(control, after, event_filter)

        while not self._is_ending.is_set():
            try:
                page, after = await asyncio.to_thread(read)
            except Unavailable:
                page = []
            except FlowError:
                return
            yield page
            if not page:
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._is_ending.wait(), _PAUSE)
