"""Reads the values of a stream from its record, while its call runs or later.

So a reader gets each value once and in order, whatever happens to workers, and a slow one delays
nothing.
"""

from collections.abc import Callable
from contextlib import suppress
lazy import asyncio

from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.addresses import address_of
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.values import Value
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import Socket
from flowctl.services.calls.replies import PendingCall
from flowctl.services.calls.results import RecordedCall
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls
lazy from flowctl.services.networks import sockets


def is_stream(socket: Socket) -> bool:
    """Return whether callers of a socket get values.

    Callers of a network get the first result that leaves it.
    """
    return socket.spec.stream and not isinstance(socket, EntrySocket)


def no_stream(socket: Socket) -> Refused:
    """Return the error for an iteration over a socket that is no stream."""
    remedy = "set the option `stream` of a task that yields, or read the result"
    return Refused(f"{socket.name} is not a stream", remedy=remedy)


def check_readable(control: Control, socket: Socket) -> None:
    """Refuse to iterate over the values of a socket that records none.

    Raises:
        Refused: it is no stream, or its processor does not record all calls.
    """
    if not is_stream(socket):
        raise no_stream(socket)
    calls.refuse_unrecorded(control, socket)


class StreamReader:
    """Returns the values of a call page by page.

    After the last page, `pending.answer` is its outcome.
    """

    def __init__(self, control: Control, pending: PendingCall, start: int = 0) -> None:
        if start < 0:
            raise InvalidInput(f"start must be at least 0, got {start}")
        self._control = control
        self.pending = pending
        self.position = start
        """The position of the next value."""
        self._ids = () if isinstance(pending, RecordedCall) else pending.ids
        self._may_have_more = True

    def next_page(
        self, timeout: float | None = None, on_change: Callable[[str], None] | None = None
    ) -> list[Value]:
        """Wait for further values; return none if the call has ended.

        Raises:
            TimedOut: neither happened within `timeout` seconds.
        """
        if self._is_due and (page := self.look()) is not None:
            return page
        return self.pending.wait_for(self.look, self._control, timeout, on_change)

    async def next_page_async(self, timeout: float | None = None) -> list[Value]:
        """Do the same as `next_page` in an event loop."""
        if self._is_due and (page := await asyncio.to_thread(self.look)) is not None:
            return page
        return await self.pending.wait_for_async(
            lambda: asyncio.to_thread(self.look), self._control, timeout
        )

    @property
    def _is_due(self) -> bool:
        return self._may_have_more or self.pending.answer is not None

    def look(self) -> list[Value] | None:
        """Return further values without waiting.

        Returns an empty list after the last value, and None if the call may still yield some.
        """
        if self.pending.answer is None:
            if page := self._read():
                return page
            if self.pending.poll(self._control) is None:
                return None
        return self._read()  # after the outcome, which is committed after all values

    def outcome(self) -> Answer:
        """Return the outcome of the call, which has ended.

        Raises:
            Refused: it had no values because its socket records none.
        """
        answer = self.pending.answer
        assert answer is not None
        if not self.position and answer.failure is None:
            with suppress(NotFound):
                call = calls.find(self._control, answer.id)
                socket = sockets.find(self._control, address_of(call.network, call.socket))
                check_readable(self._control, socket)
        return answer

    def _read(self) -> list[Value]:
        if self.pending.answer:  # another call may have completed its join
            self._ids = (self.pending.answer.id,)
        elif not self._ids:
            try:
                self._ids = (calls.find(self._control, self.pending.ids[0]).id,)
            except NotFound:
                return []
        page, self._may_have_more = self._control.store.traffic.streams.page(
            self._ids, self.position
        )
        self.position += len(page)
        return page
