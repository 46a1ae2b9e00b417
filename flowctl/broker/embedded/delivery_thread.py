"""The thread that delivers messages of an embedded broker and keeps its session alive.

It sleeps until messages arrive, a delayed message is due, or a second has passed. Each
second it checks for dead or hung sessions and for deleted queues and files, so a lost notification
only causes a delay.

If another process has removed the session as hung, or one of the session's queues was deleted, the
tags become void and a new session is opened, as after a reconnect to RabbitMQ.
"""

import logging
import select
import sqlite3
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import Struct

from flowctl.base.clock import Clock
from flowctl.base.system.waker import Waker
from flowctl.broker.base import Broken, Delivery
from flowctl.broker.embedded import queues, rows, sessions
from flowctl.broker.embedded.consumers import Consumers, EmbeddedSubscription
from flowctl.broker.embedded.file import translate_errors, unpack
from flowctl.broker.embedded.reader import Reader, read_queues
from flowctl.broker.embedded.rows import ReservedMessage
from flowctl.broker.embedded.writer import Writer
from flowctl.errors import BrokerUnavailable, Malformed
from flowctl.model.addresses import QueueName

_log = logging.getLogger(__name__)

TICK = 1.0
MAX_FREE_PAGES = 8192
"""Free pages that the file may keep; more are returned to the disk when idle."""
WRITE_TIMEOUT = 5.0
"""Seconds that this thread waits for the file before it continues with other work."""


class FileState(Struct, frozen=True, kw_only=True):
    """What a tick reads from the file."""

    sessions: list[sessions.KnownSession]
    lost_queues: list[int]
    appeared: list[QueueName]
    """Queues that were missing and exist now."""
    work: bool
    """Whether a queue of this session has ready messages."""
    moment: float | None
    """When the next delayed or expiring message is due."""
    free: int
    """Free pages of the file."""


class DeliveryThread:
    """Delivers messages and maintains the session of one broker object."""

    def __init__(self, path: Path, writer: Writer, reader: Reader, clock: Clock, name: str) -> None:
        self._path = path
        self._writer = writer
        self._reader = reader
        self._clock = clock
        self._name = name

        self._waker = Waker()
        self.consumers = Consumers(writer, self.wake)
        writer.reserve_messages = self.consumers.reserve

        self._presence: sessions.Presence | None = None
        self._thread: threading.Thread | None = None
        self._starting = threading.Lock()
        self._closing = False

        self._old = 0
        """The last lost session, whose messages the next one returns; 0 if there is none."""
        self._why = ""
        self._renewal: Future[bool] | None = None
        self._renewed_at = 0.0
        self._due_job: Future[None] | None = None
        self._next_tick = 0.0
        self._reserving = 0
        """The ID of the thread while it reserves messages after a notification."""

    def start(self) -> None:
        """Open the session and start the thread, unless it runs.

        Raises:
            BrokerUnavailable: the session cannot be recorded now.
        """
        with self._starting:
            if self._thread is not None:
                return
            self._enter()
            self._thread = threading.Thread(target=self._run, name=f"{self._name}-keeper")
            self._thread.daemon = True
            self._thread.start()

    def wake(self) -> None:
        """Wake the thread."""
        if threading.get_ident() == self._reserving:
            return  # it looks for deliveries and due messages next
        self._waker.wake()

    def close(self) -> None:
        """Return all messages and end the thread."""
        if self._closing:
            return
        self._closing = True
        self.wake()
        thread = self._thread
        if thread is not None and thread is not threading.current_thread():
            thread.join(WRITE_TIMEOUT * 2)
        session = self.consumers.void()
        if session:
            with suppress(BrokerUnavailable):
                self._writer.call(lambda tx: sessions.leave(tx, session), WRITE_TIMEOUT)
        self._leave_presence()
        self._waker.close()

    def _run(self) -> None:
        try:
            while not self._closing:
                self._sleep()
                self._deliver()
                if self._clock.monotonic() >= self._next_tick:
                    self._tick()
                self._process_due()
                if self.consumers.is_lost:
                    self._lose("this process did not answer for a while")
        finally:
            # Also after an error in a callback, so that other consumers take over at once.
            if not self._closing:
                self._leave_presence()

    def _sleep(self) -> None:
        """Wait for something to do, and reserve new messages."""
        poller = select.poll()
        poller.register(self._waker, select.POLLIN)
        notifications = -1
        if self._presence is not None:
            notifications = self._presence.socket.fileno()
            poller.register(notifications, select.POLLIN)

        ready = dict(poller.poll(self._time_left() * 1000))
        # More than one read is rarely needed: the rest ends the next sleep at once.
        if self._waker.fileno() in ready:
            self._waker.drain()

        if notifications in ready and self._drain_wakeups():
            self._reserving = threading.get_ident()
            has_room = self.consumers.check_all_queues()
            self._reserving = 0
            if not has_room:
                self._check_due()

    def _time_left(self) -> float:
        left = self._next_tick - self._clock.monotonic()
        due = self.consumers.due
        if due is not None and self._due_job is None:
            left = min(left, due - self._clock.now().timestamp())
        return max(0.0, left)

    def _drain_wakeups(self) -> bool:
        was_woken = False
        with suppress(BlockingIOError):
            while self._presence is not None and self._presence.socket.recv(16):
                was_woken = True
        return was_woken

    def _deliver(self) -> None:
        flushes = len(self.consumers.flushes)
        for subscription, generation, reserved in self.consumers.take():
            self._pass_on(
                subscription, generation, [_read(generation, message) for message in reserved]
            )
        for _ in range(flushes):
            self.consumers.flushes.popleft().set()

    def _pass_on(
        self,
        subscription: EmbeddedSubscription,
        generation: int,
        batch: Sequence[Delivery | Broken],
    ) -> None:
        with subscription.calling:
            if subscription.closed or generation != self.consumers.generation:
                return
            try:
                subscription.on_delivery(batch)
            except Exception:  # noqa: BLE001 - the flow of all others must go on
                _log.exception(
                    "the callback failed; its messages are redelivered with the next session"
                )

    def _tick(self) -> None:
        self._next_tick = self._clock.monotonic() + TICK
        if not self.consumers.session:
            self._return()
            return
        self._renew()
        with suppress(BrokerUnavailable):
            self._act_on(self._reader.run(self._read_state))

    def _read_state(self, connection: sqlite3.Connection) -> FileState:
        session = self.consumers.session
        missing = self.consumers.missing_queues().keys()
        return FileState(
            sessions=sessions.sessions(connection),
            appeared=sorted(missing & set(read_queues(connection))) if missing else [],
            lost_queues=sessions.lost_queues(connection, session),
            work=sessions.has_work(connection, session),
            moment=rows.next_due_time(connection),
            free=int(connection.execute("PRAGMA freelist_count").fetchone()[0]),
        )

    def _act_on(self, state: FileState) -> None:
        self.consumers.due = state.moment
        if dead := self._dead_sessions(state.sessions):
            self._writer.submit(lambda tx: sessions.remove_dead(tx, self._path, dead))
        if state.lost_queues:
            names = ", ".join(sorted(self.consumers.names(state.lost_queues)))
            self._lose(f"deleted and declared again: {names}")
            return
        for name, subscription in self.consumers.missing_queues().items():
            if name in state.appeared:
                subscription.add([name])
        if state.work:
            self.consumers.check_all_queues()
        elif state.free > MAX_FREE_PAGES:
            self._writer.submit(queues.shrink, sync=False)

    def _dead_sessions(self, known: Sequence[sessions.KnownSession]) -> list[int]:
        own_session = self.consumers.session
        now = self._clock.monotonic()
        others = [session for session in known if session.id != own_session]
        dead = sessions.dead_successors(self._path, own_session, [session.id for session in others])
        # If no process could write for a while, all leases have expired although the sessions live.
        if now - self._renewed_at < sessions.LEASE / 2:
            dead |= {session.id for session in others if session.lease_until < now}
        return sorted(dead)

    def _renew(self) -> None:
        now = self._clock.monotonic()
        if self._renewal is None:
            if now - self._renewed_at >= sessions.RENEW:
                session = self.consumers.session
                self._renewal = self._writer.submit(
                    lambda tx: sessions.renew(tx, session), sessions.LEASE
                )
            return

        if not self._renewal.done():
            return

        renewal = self._renewal
        self._renewal = None
        error = renewal.exception()
        if error is None and renewal.result():
            self._renewed_at = now
        elif error is None:
            self._lose("this process did not answer for a while")
        elif now - self._renewed_at > sessions.LEASE:
            self._lose(str(error))

    def _process_due(self) -> None:
        """Process due and expired messages; one request at a time."""
        if self._due_job is not None and self._due_job.done():
            if self._due_job.exception() is None:
                self._check_due()
            else:
                # A full disk fails at once, repeatedly: the next tick retries.
                self.consumers.due = None
            self._due_job = None
        due = self.consumers.due
        if due is None or due > self._clock.now().timestamp() or self._due_job is not None:
            return
        self._due_job = self._writer.submit(rows.process_due, WRITE_TIMEOUT)
        self._due_job.add_done_callback(lambda _: self.wake())

    def _check_due(self) -> None:
        with suppress(BrokerUnavailable):
            self.consumers.due = self._reader.run(rows.next_due_time)

    def _lose(self, why: str) -> None:
        """Void all tags, report the lost session to the consumers, and try to open a new one."""
        self._old = self.consumers.void() or self._old
        self._why = why
        self._renewal = None
        self._notify_all(False)
        self._return()

    def _return(self) -> None:
        """Try to open a new session, and report it to the consumers."""
        with suppress(BrokerUnavailable):
            self._enter()
            self._notify_all(True)
            self.consumers.check_all_queues()

    def _enter(self) -> None:
        """Open a new session, which replaces the old one."""
        self._leave_presence()
        with translate_errors(self._path):
            self._presence = presence = sessions.Presence(self._path)
        self.consumers.entering = presence.id
        enter = partial(self.consumers.enter, session=presence.id, old=self._old, name=self._name)
        try:
            self._writer.call(enter, WRITE_TIMEOUT)
        except BrokerUnavailable:
            self.consumers.entering = 0
            self._leave_presence()
            raise
        self._renewed_at = self._clock.monotonic()

    def _leave_presence(self) -> None:
        if self._presence is not None:
            self._presence.close()
            self._presence = None

    def _notify_all(self, connected: bool) -> None:
        for subscription in self.consumers.all():
            _notify(subscription, connected, self._why)


def _notify(subscription: EmbeddedSubscription, connected: bool, why: str) -> None:
    if subscription.on_state is None:
        return
    with subscription.calling:
        if not subscription.closed:
            subscription.on_state(connected, why)


def _read(generation: int, reserved: ReservedMessage) -> Delivery | Broken:
    """Decode a reserved message."""
    tag = (generation, reserved.id)
    try:
        message = unpack(reserved.properties, reserved.body)
    except Malformed as error:
        return Broken(tag=tag, queue=reserved.queue, body=reserved.body, reason=str(error))
    return Delivery(
        tag=tag,
        queue=reserved.queue,
        message=message,
        redelivered=reserved.deliveries > 0,
        deliveries=reserved.deliveries,
    )
