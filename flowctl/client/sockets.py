"""Sockets as functions: call one and wait for the result, or send to it without waiting."""

from __future__ import annotations

import warnings
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any

from flowctl.client.durations import Duration, timeout_seconds
from flowctl.client.handles import Approval, Handle, approvals_of
from flowctl.client.patterns import Pattern, PatternPart, bind_socket
from flowctl.client.session import ClientSession
from flowctl.client.streams import handles
from flowctl.client.threads import in_thread
from flowctl.client.values import payload
from flowctl.clock import within
from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import Payload
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import Socket as Record
from flowctl.services.calls import backfills, calls, streams
from flowctl.services.calls.replies import to_pending_call
from flowctl.services.networks import sockets


class Socket(PatternPart):
    """A socket of a processor, looked up when it is used."""

    def __init__(self, session: ClientSession, name: str) -> None:
        self._session = session
        self._name = name

    def __repr__(self) -> str:
        return f"Socket({self._name!r})"

    def s(self, *args: object, **named: object) -> Pattern:
        """Return this socket as a step of a pattern, with fixed arguments.

        With keyword arguments, the input of the step becomes the first argument that is not given.
        Positional arguments replace the input.

        >>> from flowctl import Flow, pipeline
        >>> flow = Flow("shop", state="sqlite:////tmp/shop/state.db")
        >>> pipeline(flow.price.total, flow.price.scale.s(factor=2))
        pipeline(price.total, price.scale(factor=2))

        Raises:
            InvalidInput: a value cannot be converted to JSON.
        """
        self._refuse_options()
        return bind_socket(self._session, self._name, args, named)

    def __call__(
        self,
        value: object = None,
        /,
        *,
        timeout: Duration | None = None,
        key: str = "",
        **named: object,
    ) -> Any:
        """Call the function, wait, and return its result.

        Arguments of the function that are named `timeout` or `key` are given with `s`.

        Raises:
            CallFailed: the function raised; `traceback` is that of the function.
            TimedOut: it did not end in time. It continues.
            Refused: its processor does not record results. Nothing was sent.
            NotFound: the socket does not exist.
            InvalidInput: the value cannot be converted to JSON.
        """
        timeout = timeout_seconds(timeout)
        with within(timeout):
            return self._send_awaited(value, named, key, timeout, may_block=True).result(timeout)

    async def acall(
        self,
        value: object = None,
        /,
        *,
        timeout: Duration | None = None,
        key: str = "",
        **named: object,
    ) -> Any:
        """Return the same as a plain call, without blocking the event loop.

        Raises:
            CallFailed: the function raised.
            TimedOut: it did not end in time. It continues.
        """
        timeout = timeout_seconds(timeout)
        with within(timeout):
            handle = await in_thread(self._send_awaited, value, named, key, timeout)
            return await handle.aresult(timeout)

    def stream(
        self,
        value: object = None,
        /,
        *,
        timeout: Duration | None = None,
        key: str = "",
        **named: object,
    ) -> Iterator[Any]:
        """Call a socket with `stream: true`, and return an iterator of its values; see `Handle.stream`."""
        timeout = timeout_seconds(timeout)
        with within(timeout):
            return self._send_awaited(value, named, key, timeout, is_stream=True).stream(timeout)

    async def astream(
        self,
        value: object = None,
        /,
        *,
        timeout: Duration | None = None,
        key: str = "",
        **named: object,
    ) -> AsyncIterator[Any]:
        """Yield the same as `stream`, without blocking the event loop; the first iteration sends the call."""
        timeout = timeout_seconds(timeout)
        with within(timeout):
            handle = await in_thread(self._send_awaited, value, named, key, timeout, is_stream=True)
        async for item in handle.astream(timeout):
            yield item

    def _send_awaited(
        self,
        value: object,
        named: dict[str, object],
        key: str,
        timeout: float | None,
        *,
        may_block: bool = False,
        is_stream: bool = False,
    ) -> Handle:
        record, requester = self._find(is_awaited=True), self._session.requester
        _warn_of_options(record, {"key": bool(key), "timeout": timeout is not None}, stacklevel=4)
        if is_stream and not streams.is_stream(record):
            raise streams.no_stream(record)
        will_wait = may_block or requester.is_idle
        pending = requester.send(
            record, _payloads(value, named), self._options(key), will_wait=will_wait
        )
        return Handle(self._session, pending, record)

    def send(
        self, value: object = None, /, *, key: str = "", delay: Duration = 0.0, **named: object
    ) -> Handle:
        """Send a value without waiting for the result. The call is durable when this returns.

        Sends with the same `key` run once. `delay` holds the call back: seconds, a `timedelta`, or the
        `datetime` of its start. Keyword arguments that are all that the function needs make one call. Otherwise each
        waits for the missing ones in the join of the socket. Arguments of the function that are named
        `key` or `delay` are given with `s`.

        Raises:
            NotFound: the socket does not exist.
            InvalidInput: the value cannot be converted to JSON, or positional and keyword arguments are mixed.
            PublishFailed: the queue is full.
        """
        record = self._find()
        _warn_of_options(record, {"key": bool(key), "delay": bool(delay)}, stacklevel=3)
        payloads = _payloads(value, named)
        options = self._options(key, delay)
        ids = calls.send(self._session.control, record, payloads, options)
        return Handle(self._session, to_pending_call(record, ids), record)

    async def asend(
        self, value: object = None, /, *, key: str = "", delay: Duration = 0.0, **named: object
    ) -> Handle:
        """Return the same as `send`, without blocking the event loop."""
        return await in_thread(self.send, value, key=key, delay=delay, **named)

    def send_many(
        self, values: Iterable[object], *, key: str = "", delay: Duration = 0.0
    ) -> list[Handle]:
        """Send several values, each as a separate call. All are durable when this returns.

        Raises:
            InvalidInput: JSON cannot carry one of them; none was sent.
        """
        payloads = [payload(value) for value in values]
        if not payloads:
            return []
        record = self._find()
        options = self._options(key, delay)
        ids = calls.send(self._session.control, record, payloads, options)
        return [
            Handle(self._session, to_pending_call(record, [call_id]), record) for call_id in ids
        ]

    def approvals(self, limit: int = 1000) -> list[Approval]:
        """Return the calls that wait for a decision at this approval, oldest first."""
        return approvals_of(self._session, self._find(), limit, partial(Handle, self._session))

    def backfill(self, start: datetime | str, end: datetime | str = "") -> list[datetime]:
        """Run the due times of the schedule from `start` to `end` (default: now) that have not run; return them.

        Times without an offset are in the time zone of the schedule.

        Raises:
            InvalidInput: the socket has no schedule, or the range is invalid or too long.
            Refused: another user locked the processor.
        """
        address = self._session.address(self._name)
        return backfills.request(self._session.control, address, str(start), str(end)).due

    def _stream(self, values: Iterable[object], ahead: int) -> Iterator[Handle]:
        def submit(some: Sequence[object]) -> list[Handle]:
            record = self._find()
            pending_calls = self._session.requester.send_each(
                record, [payload(value) for value in some], self._options()
            )
            return [Handle(self._session, pending, record) for pending in pending_calls]

        is_network = isinstance(self._find(is_awaited=True), EntrySocket)
        return handles(self._session, submit, values, ahead, have_results=not is_network)

    def _find(self, *, is_awaited: bool = False) -> Record:
        return self._session.socket(self._name, is_awaited=is_awaited)


def _warn_of_options(record: Record, options: Mapping[str, bool], *, stacklevel: int) -> None:
    """Warn about options of the client that are given, and have the name of a parameter of the function."""
    for argument in record.task.arguments if record.task else ():
        if options.get(argument.name) and not argument.kind.startswith("VAR_"):
            warnings.warn(
                f"{record.name} does not receive {argument.name}=: it is an option of the flowctl client."
                f" To pass it to the function, call {record.name}.s({argument.name}=...)(input),"
                " or rename the parameter",
                stacklevel=stacklevel,
            )


def _payloads(value: object, named: dict[str, object]) -> list[Payload]:
    if not named:
        return [payload(value)]
    if value is not None:
        raise InvalidInput("give positional or keyword arguments, not both")
    return [payload(item, argument=name) for name, item in named.items()]


class Processor:
    """The sockets of a processor: `flow.price.total`, or `flow.price["odd-name"]`."""

    def __init__(self, session: ClientSession, name: str) -> None:
        self._session = session
        self._name = name

    def __repr__(self) -> str:
        return f"Processor({self._name!r})"

    def __getattr__(self, name: str) -> Socket:
        if name.startswith("_"):
            raise AttributeError(name)
        return self[name]

    def __getitem__(self, name: str) -> Socket:
        return Socket(self._session, f"{self._name}.{name}")

    def __dir__(self) -> list[str]:
        address = self._session.address(self._name)
        network, _, processor = address.rpartition("/")
        known = sockets.list_sockets(self._session.control, network)
        return sorted(socket.spec.name for socket in known if socket.processor == processor)
