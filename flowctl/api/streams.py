"""The event stream as server-sent events."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from flowctl.api.access import Limits, token_of
from flowctl.api.reading import scope_control
from flowctl.client.session import ClientSession
from flowctl.errors import FlowError, Unavailable
from flowctl.model.calls.call_events import Mark, parse_mark
from flowctl.model.cluster.event_documents import EventDocument
from flowctl.services.control import Control
from flowctl.services.monitoring import stream

_PAUSE = 0.25
_SIGN = 15.0
"""Seconds without an event after which a comment is sent, so that proxies keep the connection."""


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

    async def events(self, request: Request) -> Response:
        """Stream events as they happen; `Last-Event-ID` continues after an event."""
        if self._open >= self._limits.streams:
            raise Unavailable(f"{self._open} event streams are open", remedy="try again later")
        last = request.headers.get("last-event-id", "")
        given = request.query_params
        event_filter = stream.EventFilter(
            channels=tuple(given.getlist("channel")), processor=given.get("processor", ""),
            run=given.get("run", ""), kind=given.get("kind", ""),
        )  # fmt: skip

        def begin() -> tuple[Control, Mark]:
            token = token_of(self._session, request)
            control = scope_control(self._session.control, token, given.get("network", ""))
            return control, parse_mark(last) if last else stream.begin(control, None)

        control, after = await asyncio.to_thread(begin)
        body = self._events(request, control, after, event_filter)
        return StreamingResponse(
            body, media_type="text/event-stream", headers={"Cache-Control": "no-store"}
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
            async for found in self._pages(request, control, after, event_filter):
                for mark, document in found:
                    body = msgspec.json.encode(document)
                    yield b"id: %s\ndata: %s\n\n" % (str(mark).encode(), body)
                if found:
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
                found, after = await asyncio.to_thread(read)
            except Unavailable:
                found = []
            except FlowError:
                return
            yield found
            if not found:
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._is_ending.wait(), _PAUSE)
