"""Sockets as functions: call one and wait for the result, or send to it without waiting."""

from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime
from functools import partial
from typing import Any, Literal, NamedTuple, Self

from flowctl.base.clock import within
from flowctl.client.handles import Approval, Handle, approvals_of, handles_of_list
from flowctl.client.keywords import OMITTED, Invocation, divide
from flowctl.client.patterns import Pattern, PatternPart, bind_socket
from flowctl.client.session import ClientSession
from flowctl.client.streams import handles
from flowctl.client.threads import in_thread
from flowctl.client.values import INSTANT, Duration, as_given, given_payload, timeout_seconds
from flowctl.errors import InvalidInput
from flowctl.model.addresses import socket_name, split_name
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import Socket as Record
from flowctl.services.calls.replies import to_pending_call
from flowctl.services.outages import sending
lazy from flowctl.client import bursts
lazy from flowctl.services.calls import backfills, calls, rebuilds, streams
lazy from flowctl.services.networks import sockets


class _Prepared(NamedTuple):
    record: Record
    payloads: list[Payload]
    options: SendOptions
    timeout: float | None


class _Sent(NamedTuple):
    handle: Handle
    timeout: float | None
    time_left: float | None
    """The part of the timeout that the send has not used."""


class Socket(PatternPart):
    """A socket of a processor, looked up when it is used."""

    def __init__(self, session: ClientSession, name: str) -> None:
        self._session = session
        self._name = name
        self._chosen: dict[str, Any] = {}
        """The `key`, `delay` and `timeout` that `options` got."""

    def __repr__(self) -> str:
        return f"Socket({self._name!r})"

    def options(
        self,
        *,
        priority: Literal["high", "normal", "low"] | None = None,
        expires: Duration | None = None,
        tags: Mapping[str, object] | None = None,
        key: str | None = OMITTED,
        delay: Duration | None = OMITTED,
        timeout: Duration | None = OMITTED,
    ) -> Self:
        """Return a copy with options for its calls and sends; see also `PatternPart.options`.

        If `key`, `delay` or `timeout` is given here, even as None, all keywords of a call or send
        are arguments of the function:
        `flow.files.read.options(timeout=30)(bucket="b", key="a.txt")`.

        Raises:
            InvalidInput: a tag is invalid, or they are too many.
        """
        other = super().options(priority=priority, expires=expires, tags=tags)
        given = {"key": key, "delay": delay, "timeout": timeout}
        chosen = {name: value for name, value in given.items() if value is not OMITTED}
        other._chosen = {**self._chosen, **chosen}  # noqa: SLF001
        return other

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
        self._refuse_chosen("a step", "give them to the call of the whole pattern")
        return bind_socket(self._session, self._name, args, named)

    def __call__(
        self,
        value: object = OMITTED,
        /,
        *,
        timeout: Duration | None = OMITTED,
        key: str = OMITTED,
        **named: object,
    ) -> Any:
        """Call the function, wait, and return its result.

        `timeout` and `key` are options, unless the function requires such an argument; see
        `options`.

        Raises:
            CallFailed: the function raised; `traceback` is that of the function.
            TimedOut: it did not end in time. It continues.
            Refused: its processor does not record results. Nothing was sent.
            NotFound: the socket does not exist.
            InvalidInput: the value cannot be converted to JSON.
        """
        given = self._invocation(value, named, timeout=timeout, key=key)
        sent = self._send_awaited(given, may_block=True)
        with within(sent.time_left):
            return sent.handle.result(sent.timeout)

    async def acall(
        self,
        value: object = OMITTED,
        /,
        *,
        timeout: Duration | None = OMITTED,
        key: str = OMITTED,
        **named: object,
    ) -> Any:
        """Return the same as a plain call, without blocking the event loop.

        Raises:
            CallFailed: the function raised.
            TimedOut: it did not end in time. It continues.
        """
        given = self._invocation(value, named, timeout=timeout, key=key)
        if handle := await self._send_in_burst(given, is_awaited=True):
            return await handle.aresult()

        sent = await in_thread(self._send_awaited, given)
        with within(sent.time_left):
            return await sent.handle.aresult(sent.timeout)

    def stream(
        self,
        value: object = OMITTED,
        /,
        *,
        timeout: Duration | None = OMITTED,
        key: str = OMITTED,
        **named: object,
    ) -> Iterator[Any]:
        """Call a socket with `stream: true`, and return an iterator of its values.

        See `Handle.stream`.
        """
        given = self._invocation(value, named, timeout=timeout, key=key)
        sent = self._send_awaited(given, is_stream=True)
        with within(sent.time_left):
            return sent.handle.stream(sent.timeout)

    async def astream(
        self,
        value: object = OMITTED,
        /,
        *,
        timeout: Duration | None = OMITTED,
        key: str = OMITTED,
        **named: object,
    ) -> AsyncIterator[Any]:
        """Yield the same as `stream`, without blocking the event loop.

        The first iteration sends the call.
        """
        given = self._invocation(value, named, timeout=timeout, key=key)
        sent = await in_thread(self._send_awaited, given, is_stream=True)
        async for streamed in sent.handle.astream(sent.timeout):
            yield streamed

    def _invocation(self, value: object, named: dict[str, object], **shared: object) -> Invocation:
        given = {name: option for name, option in shared.items() if option is not OMITTED}
        if self._chosen:
            return Invocation(value, {**named, **given}, {})
        return Invocation(value, named, given)

    def _prepare(self, given: Invocation, *, is_awaited: bool = False) -> _Prepared:
        timeout = None
        if (limit := given.shared.get("timeout", self._chosen.get("timeout"))) is not None:
            with suppress(InvalidInput):  # it may be an argument; an option is checked below
                timeout = timeout_seconds(limit)
        with sending(), within(timeout):
            record = self._find(is_awaited=is_awaited)
            payloads, options = divide(self._session.control, record, given)
        options = {**self._chosen, **options}
        return _Prepared(
            record,
            payloads,
            self._options(options.get("key"), options.get("delay") or 0.0),
            timeout_seconds(options.get("timeout")),
        )

    def _send_awaited(
        self, given: Invocation, *, may_block: bool = False, is_stream: bool = False
    ) -> _Sent:
        clock = self._session.control.clock
        began = clock.monotonic()
        record, payloads, options, timeout = self._prepare(given, is_awaited=True)
        if is_stream and not streams.is_stream(record):
            raise streams.no_stream(record)

        with within(timeout):
            if options.delay:
                handle = self._send(record, payloads, options)
            else:
                requester = self._session.requester
                will_wait = may_block or requester.is_idle
                pending = requester.send(record, payloads, options, will_wait=will_wait)
                handle = Handle(self._session, pending, record)

        time_left = timeout and max(timeout - (clock.monotonic() - began), INSTANT)
        return _Sent(handle, timeout, time_left)

    def _send(self, record: Record, payloads: list[Payload], options: SendOptions) -> Handle:
        ids = calls.send(self._session.control, record, payloads, options)
        return Handle(self._session, to_pending_call(record, ids), record)

    def send(
        self,
        value: object = OMITTED,
        /,
        *,
        key: str = OMITTED,
        delay: Duration = OMITTED,
        **named: object,
    ) -> Handle:
        """Send a value without waiting for the result. The call is durable when this returns.

        Sends with the same `key` run once. `delay` holds the call back: seconds, a `timedelta`, or
        the `datetime` of its start. Keyword arguments that are all that the function needs make one
        call. Otherwise each waits for the missing ones in the join of the socket, with a warning if
        no plug fills them.
        `key` and `delay` are options, unless the function requires such an argument; see `options`.

        Raises:
            NotFound: the socket does not exist.
            InvalidInput: the value cannot be converted to JSON.
            PublishFailed: the queue is full.
        """
        given = self._invocation(value, named, key=key, delay=delay)
        record, payloads, options, timeout = self._prepare(given)
        with within(timeout):
            return self._send(record, payloads, options)

    async def asend(
        self,
        value: object = OMITTED,
        /,
        *,
        key: str = OMITTED,
        delay: Duration = OMITTED,
        **named: object,
    ) -> Handle:
        """Return the same as `send`, without blocking the event loop."""
        given = self._invocation(value, named, key=key, delay=delay)
        handle = await self._send_in_burst(given, is_awaited=False)
        return handle or await in_thread(self.send, value, key=key, delay=delay, **named)

    async def _send_in_burst(self, given: Invocation, *, is_awaited: bool) -> Handle | None:
        """Send a call with those of other coroutines; None if it has to be sent alone."""
        if given.shared or self._chosen:  # only the socket's record shows which are options
            return None

        def prepare() -> bursts.Prepared:
            record, payloads, options, _ = self._prepare(given, is_awaited=is_awaited)
            return bursts.Prepared(self._session, record, payloads, options)

        target = (self._session, self._name, self._options())
        sent = await bursts.join(bursts.Kind(target, None, is_awaited), prepare)
        return sent and Handle(self._session, sent.pending, sent.record)

    def send_many(
        self, values: Iterable[object], *, key: str | None = None, delay: Duration = 0.0
    ) -> list[Handle]:
        """Send several values, each as a separate call. All are durable when this returns.

        Raises:
            InvalidInput: JSON cannot carry one of them; none was sent.
        """
        payloads = [given_payload(value) for value in as_given(values)]
        if not payloads:
            return []
        with sending(count=len(payloads)):
            record = self._find()
        key = self._chosen.get("key") if key is None else key
        options = self._options(key, delay or self._chosen.get("delay") or 0.0)
        ids = calls.send(self._session.control, record, payloads, options.for_list())
        return handles_of_list(self._session, record, ids)

    def approvals(self, limit: int = 1000) -> list[Approval]:
        """Return the calls that wait for a decision at this approval, oldest first."""
        return approvals_of(self._session, self._find(), limit, partial(Handle, self._session))

    def backfill(
        self, start: date | str, end: date | str = "", *, at_once: int | None = None
    ) -> list[datetime]:
        """Run the due times from `start` to `end` that are missing or have failed; return them.

        `end` is now by default. Times without an offset are in the time zone of the schedule. With
        `period`, both name periods, and the result has their starts. `at_once` limits open runs.

        Raises:
            InvalidInput: the socket has no schedule, or the range is invalid or too long.
            Refused: another user locked the processor.
        """
        control = self._session.control
        address = self._session.address(self._name)
        planned = backfills.plan(control, address, str(start), str(end), at_once=at_once or 0)
        rebuilds.submit(control, rebuilds.prepare(control, planned))
        return planned.times

    def _stream(self, values: Iterable[object], ahead: int) -> Iterator[Handle]:
        self._refuse_chosen("a map", "give the timeout to map(), or use send_many()")

        def submit(batch: Sequence[object]) -> list[Handle]:
            record = self._find()
            pending_calls = self._session.requester.send_each(
                record, [given_payload(value) for value in batch], self._options()
            )
            return [Handle(self._session, pending, record) for pending in pending_calls]

        is_network = isinstance(self._find(is_awaited=True), EntrySocket)
        return handles(self._session, submit, values, ahead, have_results=not is_network)

    def _find(self, *, is_awaited: bool = False) -> Record:
        return self._session.socket(self._name, is_awaited=is_awaited)

    def _refuse_chosen(self, use: str, remedy: str) -> None:
        if names := [name for name, value in self._chosen.items() if value is not None]:
            message = f"{use} of {self._name} cannot have the option {names[0]}"
            raise InvalidInput(message, remedy=remedy)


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
        return Socket(self._session, socket_name(self._name, name))

    def __dir__(self) -> list[str]:
        address = self._session.address(self._name)
        network, processor = split_name(address)
        network_sockets = sockets.list_sockets(self._session.control, network)
        return sorted(
            socket.spec.name for socket in network_sockets if socket.processor == processor
        )
