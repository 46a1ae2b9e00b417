"""Waits for the outcomes of calls: through replies of the workers, and by polling the records.

A worker sends a reply right after its commit. The reply may be lost (the broker restarts, the
worker ends between commit and reply), so the records are polled as well, at long intervals. Without
a reply address in the call only the records are polled, at short intervals first.
"""

import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from itertools import chain, count, takewhile
from weakref import WeakValueDictionary
lazy import asyncio

from msgspec.structs import replace

from flowctl.base.clock import until_deadline, within
from flowctl.base.forking import ProcessBound
from flowctl.base.system.backoff import Backoff
from flowctl.broker.replies import TIMES, read_reply, reply_message
from flowctl.errors import NotFound, TimedOut, Unavailable
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.canvas import Composed, Node
from flowctl.model.calls.messages import DEFAULT_OPTIONS, Message, Payload, SendOptions
from flowctl.model.calls.timing import CallTimes
from flowctl.model.ids import CallId
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import Socket
from flowctl.services.calls.outcomes import MissingCall, on_record
from flowctl.services.control import Control
from flowctl.services.outages import needing_database, sending
lazy from flowctl.services import waiting
lazy from flowctl.services.calls import calls, canvases, publishing, queued
lazy from flowctl.services.cluster import health
lazy from flowctl.services.networks.embedded import outcome as embedded_outcome
lazy from flowctl.services.queues import backlog

SLOW_POLL = Backoff(1.0, 5.0, factor=1.5)
"""Seconds before each poll of the record if a reply is expected."""
_PAUSE_PER_CALL = 0.01
"""Further seconds before the first poll, for each call that was sent ahead in the same burst.

Else thousands of coroutines would poll at once, and slow down the calls that they wait for.
"""
_SHORT_CALL = 0.01
"""Seconds for which a reply is awaited before the confirm of the call.

A refusal is noticed only after this time.
"""
RECEIVED = "a worker received the call and has not finished it"


class PendingCall:
    """Pending calls with one outcome (several if their values are joined)."""

    def __init__(
        self,
        ids: Sequence[CallId],
        *,
        expects_reply: bool = False,
        is_sent: bool = True,
        socket: Socket | None = None,
    ) -> None:
        self.ids = tuple(ids)
        self._is_sent = is_sent
        """Whether this process has sent the calls; otherwise they may never have existed."""
        self._socket = socket
        self.expects_reply = expects_reply
        """Whether a reply is expected."""
        self.ahead = 0
        """The number of calls that were sent before it in one batch, and are awaited meanwhile."""

        self.answer: Answer | None = None
        """The outcome. A result never changes; see `refresh` for a failure."""
        self.times: CallTimes | None = None
        """Filled in while the call proceeds, if its sender wants to know them."""
        self.state = calls.QUEUED
        """The state of the calls at the last poll."""

        self.was_just_polled = False
        """Whether the next wait may begin with a pause instead of a poll."""

        self._has_news = False
        """Whether a reply has arrived since a waiter last looked."""
        self._wakes: list[Callable[[], object]] = []
        """One for each thread or event loop that waits; most calls never have one."""

    def receive(self, answer: Answer) -> None:
        """Accept a reply, or the hint that the outcome or further values are recorded.

        This is thread-safe.
        """
        if self.answer is None and is_whole(answer):
            self.answer = answer
        self._has_news = True
        for wake in list(self._wakes):
            wake()

    def pause(self) -> bool:
        """Wait for the reply for as long as a short call takes; return whether it has arrived."""
        return self._wait_for_news(_SHORT_CALL)

    def _wait_for_news(self, seconds: float) -> bool:
        return self._has_news or self._sleep(seconds)

    def _sleep(self, seconds: float) -> bool:
        """Wait until a reply arrives, also one that comes just now; False after `seconds`."""
        sleep = threading.Lock()  # an `Event` takes several times as long
        sleep.acquire()
        wake = partial(_release, sleep)
        wakes = self._wakes
        wakes.append(wake)
        try:
            return self._has_news or sleep.acquire(timeout=seconds)
        finally:
            wakes.remove(wake)

    def expect_no_reply(self) -> None:
        """Stop expecting a reply: it goes to the parent process after a fork."""
        self.expects_reply = False
        self._has_news = False
        self._wakes = []

    def poll(self, control: Control) -> Answer | None:
        """Return the outcome, polling the record if it is not known yet."""
        if self.answer is None:
            ended, self.state = calls.progress(control, self.ids)
            if ended is not None:
                self.answer = on_record(control, ended)
            elif self.state == calls.QUEUED:
                self.answer = self._missing.outcome(control)
            elif self.state == calls.SUPERSEDED:
                self.expects_reply = False
            elif self.state.startswith(calls.WAITS_AGAIN):
                self.answer = self._missing.cancelled_outcome(control)
        return self.answer

    def refresh(self, control: Control) -> None:
        """Forget a failure that the record no longer has, because the message was queued again."""
        if (answer := self.answer) is None:
            return
        with suppress(NotFound):
            call = calls.find(control, answer.id)
            if (call.status, call.failure) != (answer.status, answer.failure):
                self.answer = None
                self.expects_reply = False

    @property
    def recipient(self) -> Recipient:
        """Where the calls run, as far as that is known."""
        return self._missing.recipient

    @cached_property
    def _missing(self) -> MissingCall:
        socket = self._socket
        return MissingCall(self.ids, socket.name, socket.queue) if socket else MissingCall(self.ids)

    def describe(self, control: Control) -> str:
        """Return the state of the calls at the last poll, and why they do not run, if known."""
        if self.state != calls.QUEUED:
            return self.state
        if delayed := queued.delay_of(control, self.ids[-1]):
            return delayed
        if not self._is_sent:
            return calls.NO_RECORD
        return _describe_queued(control, self._socket) if self._socket else self.state

    def wait(
        self,
        control: Control,
        timeout: float | None = None,
        on_change: Callable[[str], None] | None = None,
    ) -> Answer:
        """Wait for the outcome; `on_change` is called with the state of the calls.

        Raises:
            TimedOut: there was no outcome within `timeout` seconds.
        """
        return self.wait_for(lambda: self.poll(control), control, timeout, on_change)

    def wait_for[T](
        self,
        look: Callable[[], T | None],
        control: Control,
        timeout: float | None = None,
        on_change: Callable[[str], None] | None = None,
    ) -> T:
        """Like `wait`, until `look` returns something.

        It is called after each reply, and at intervals.
        """
        with within(timeout), self._noting_acceptance():
            for pause in self._pauses():
                self._wait_for_news(min(pause, until_deadline()))
                self._has_news = False
                if (outcome := look()) is not None:
                    return outcome
                if on_change is not None:
                    on_change(self.describe(control))
                if not until_deadline():
                    break
            raise self._timeout_error(control, timeout)

    async def wait_async(self, control: Control, timeout: float | None = None) -> Answer:
        """Wait for the outcome in an event loop.

        Raises:
            TimedOut: there was no outcome within `timeout` seconds.
        """

        async def look() -> Answer | None:
            return self.answer or await asyncio.to_thread(self.poll, control)

        return await self.wait_for_async(look, control, timeout)

    async def wait_for_async[T](
        self, look: Callable[[], Awaitable[T | None]], control: Control, timeout: float | None
    ) -> T:
        """Do the same as `wait_for` in an event loop."""
        loop = asyncio.get_running_loop()
        received = asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # the loop was closed
                loop.call_soon_threadsafe(received.set)

        self._wakes.append(wake)
        with within(timeout), self._noting_acceptance():
            try:
                for pause in self._pauses():
                    if self.answer is None and not self._has_news:
                        with suppress(TimeoutError):
                            async with asyncio.timeout(min(pause, until_deadline())):
                                await received.wait()
                    received.clear()
                    self._has_news = False
                    if (outcome := await look()) is not None:
                        return outcome
                    if not until_deadline():
                        break
            finally:
                self._wakes.remove(wake)
            raise await asyncio.to_thread(self._timeout_error, control, timeout)

    @contextmanager
    def _noting_acceptance(self) -> Iterator[None]:
        """Let an error of the wait report that the calls continue.

        Otherwise an error of `call` would look like an error of its send.
        """
        try:
            yield
        except Unavailable as error:
            if self._is_sent:
                error.note_send(self.ids, self.ids)
            raise
        except TimedOut as error:
            if self._is_sent:
                error.accepted = self.ids
            raise

    def _pauses(self) -> Iterator[float]:
        """Yield the seconds before each poll: long while a reply is expected, then short again."""
        first = min(SLOW_POLL.delay(1) + self.ahead * _PAUSE_PER_CALL, SLOW_POLL.cap)
        slow = chain([first], map(SLOW_POLL.delay, count(2)))
        yield from takewhile(lambda _: self.expects_reply, slow)
        if not self.was_just_polled:
            yield 0.0
        self.was_just_polled = False
        yield from map(waiting.PAUSES.delay, count(1))

    def _timeout_error(self, control: Control, timeout: float | None) -> TimedOut:
        self.state = self.describe(control)
        after = "timed out" if timeout is None else f"after {timeout:g} s"
        return TimedOut(f"{after}: {self.state}", remedy="increase --timeout")


def _release(lock: threading.Lock) -> None:
    with suppress(RuntimeError):  # an earlier reply has released it
        lock.release()


class PendingNetwork(PendingCall):
    """A pending call of a network that is used as a processor.

    Its outcome is the first result that leaves.
    """

    def poll(self, control: Control) -> Answer | None:
        """Return the outcome, reading the record if it is not known yet."""
        if self.answer is None and isinstance(self._socket, EntrySocket):
            self.answer = embedded_outcome(control, self._socket, self.ids)
            if self.answer is None:
                ended, self.state = calls.progress(control, self.ids)
                if ended is not None:
                    self.state = f"nothing has left the network; see flowctl trace {ended.id}"
                if self.state == calls.QUEUED:
                    self.answer = self._missing.outcome(control)
        return self.answer


def to_pending_call(socket: Socket, ids: Sequence[CallId]) -> PendingCall:
    """Return calls of a socket as one pending call, without a reply."""
    is_network = isinstance(socket, EntrySocket)
    return PendingNetwork(ids, socket=socket) if is_network else PendingCall(ids)


def _describe_queued(control: Control, socket: Socket) -> str:
    """Describe a call without a record: it has just started, or it waits (and why, if known)."""
    try:
        why = health.unserved_reason(control, socket.network, socket.name)
    except NotFound:
        why = f"{socket.processor} was removed or renamed"
    if why:
        return f"{calls.QUEUED}: {why}"
    depth = backlog.due_depths(control, [socket.queue]).get(socket.queue)
    return calls.QUEUED if depth is None or depth.waiting else RECEIVED


class Requester(ProcessBound):
    """Receives the replies for all pending calls of one process, from the first call on."""

    def __init__(self, control: Control) -> None:
        super().__init__()
        self._control = control
        self._lock = threading.Lock()
        self._address = ""
        self._open: WeakValueDictionary[CallId, PendingCall] = WeakValueDictionary()
        """Weak references: replies for abandoned calls are ignored."""

    @property
    def is_idle(self) -> bool:
        """Whether no call is pending.

        Then the thread of an event loop may block for a short call, since no other call needs it.
        """
        return not self._open

    def send(
        self,
        socket: Socket,
        payloads: Sequence[Payload],
        options: SendOptions = DEFAULT_OPTIONS,
        *,
        ids: Sequence[CallId] = (),
        times: CallTimes | None = None,
        will_wait: bool = False,
    ) -> PendingCall:
        """Send payloads of one call, and return the pending call.

        `ids` is as for `calls.messages`. `times` is filled in until the reply arrives.
        A thread that `will_wait` for the outcome of a short call wakes up once, not also for the
        confirm.

        Raises:
            PublishFailed: the queue refused some.
        """
        with sending(self._control, len(payloads)):
            return self._send(socket, payloads, options, ids, times, will_wait=will_wait)

    def _send(
        self,
        socket: Socket,
        payloads: Sequence[Payload],
        options: SendOptions,
        ids: Sequence[CallId],
        times: CallTimes | None,
        *,
        will_wait: bool,
    ) -> PendingCall:
        if isinstance(socket, EntrySocket):
            calls.refuse_unrecorded(self._control, socket)
            if times is not None:
                times.sent = self._control.clock.monotonic()
            sent = calls.send(self._control, socket, payloads, options, ids=ids)
            return PendingNetwork(sent, socket=socket)

        messages = calls.messages(
            self._control, socket, payloads, options, ids=ids, reply_to=self._listen()
        )
        messages, stored = calls.restart_failed(self._control, socket, messages, options)

        pending = PendingCall(
            [message.id for message in messages], expects_reply=True, socket=socket
        )

        check = calls.reuse_key(self._control, socket, messages, options)
        to_send = check.to_send
        pending.expects_reply = len(to_send) == len(messages)  # else the record has the outcome
        pending.times = times
        self._remember([pending])

        if times is not None:
            to_send = [replace(message, extra={TIMES: "yes"}) for message in to_send]
            times.sent = self._control.clock.monotonic()

        meanwhile = pending.pause if will_wait else None
        with calls.releasing_keys(self._control, check):
            publishing.publish(
                self._control,
                socket,
                calls.publish_restarts(self._control, socket, to_send, stored),
                delay=options.delay,
                meanwhile=meanwhile,
            )
        if times is not None:
            times.confirmed = self._control.clock.monotonic()
        return pending

    def send_each(
        self,
        socket: Socket,
        payloads: Sequence[Payload],
        options: SendOptions = DEFAULT_OPTIONS,
        *,
        ids: Sequence[CallId] = (),
    ) -> list[PendingCall]:
        """Send each payload as a separate call, and return the pending calls.

        `ids` is as for `calls.messages`. With a key, the options are those `for_list`.

        Raises:
            PublishFailed: the queue refused some.
        """
        with sending(self._control, len(payloads)):
            if not isinstance(socket, EntrySocket):
                return self._send_each(socket, payloads, options, ids)

            calls.refuse_unrecorded(self._control, socket)
            sent = calls.send(self._control, socket, payloads, options, ids=ids)
            return [PendingNetwork([call_id], socket=socket) for call_id in sent]

    def _send_each(
        self,
        socket: Socket,
        payloads: Sequence[Payload],
        options: SendOptions,
        ids: Sequence[CallId],
    ) -> list[PendingCall]:
        control = self._control
        messages = calls.messages(
            control, socket, payloads, options, ids=ids, reply_to=self._listen()
        )
        messages, stored = calls.restart_failed(control, socket, messages, options)

        check = calls.reuse_key(control, socket, messages, options)
        replying = {message.id for message in check.to_send}  # the others are on record
        pending_calls = [
            PendingCall([message.id], expects_reply=message.id in replying, socket=socket)
            for message in messages
        ]
        self._remember(pending_calls)

        with calls.releasing_keys(control, check):
            to_send = calls.publish_restarts(control, socket, check.to_send, stored)
            publishing.publish(control, socket, to_send, delay=options.delay)
        return pending_calls

    def send_canvases(
        self,
        program: Node,
        payloads: Sequence[Payload],
        options: SendOptions = DEFAULT_OPTIONS,
        *,
        network: str = "",
        composed: Composed | None = None,
    ) -> list[PendingCall]:
        """Send each payload through a canvas, and return the pending calls.

        Raises:
            InvalidInput: the tree cannot be, or it is too large.
            NotFound: there is no such socket.
        """
        control = self._control

        with sending(control, len(payloads)), needing_database(control, "a composition"):
            self._listen()  # before the first message that expects a reply
            begun = canvases.prepare(
                control,
                program,
                payloads,
                options,
                network=network,
                expects_reply=True,
                composed=composed,
            )

            has_address = begun.expects_reply
            pending_calls = [PendingCall([id_], expects_reply=has_address) for id_ in begun.ids()]
            self._remember(pending_calls)

            committed = canvases.start(control, begun)

        for _, answer in committed.answers:
            self._open[answer.id].receive(answer)
        return pending_calls

    def in_child(self) -> None:
        """Leave the replies to the parent process; the child polls the records."""
        for pending in list(self._open.values()):
            pending.expect_no_reply()

    def _listen(self) -> str:
        with self._lock:
            if not self._address:
                self._address = self._control.broker.listen(self._receive)
            return self._address

    def _remember(self, pending_calls: Sequence[PendingCall]) -> None:
        with self._lock:
            for pending in pending_calls:
                for call_id in pending.ids:
                    self._open[call_id] = pending

    def _receive(self, messages: Sequence[Message]) -> None:
        for message in messages:
            answer = read_reply(message)
            with self._lock:
                pending = self._open.get(message.id)
            if answer is None or pending is None:
                continue
            if pending.times is not None:
                pending.times.replied = self._control.clock.monotonic()
                pending.times.worker = answer.times
            pending.receive(answer)


def send_replies(control: Control, answers: Iterable[tuple[Message, Answer]]) -> None:
    """Send each outcome to the reply address of its message, if any; call only after the commit."""
    outgoing = [reply_message(request, answer) for request, answer in answers if request.reply_to]
    if outgoing:
        control.broker.send_replies(outgoing)


def is_whole(answer: Answer) -> bool:
    """Return whether a reply is complete; otherwise it is a hint to read the record."""
    return answer.failure is not None or answer.result is not None
