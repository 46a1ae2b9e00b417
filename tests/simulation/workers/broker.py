"""The embedded broker without its threads and sockets.

Its operations, its SQL, and the prefetch of its consumers are the real ones. The file is in memory, and the writer and the
delivery of each process are steps. So a publish or an acknowledgement that is not written yet is lost in a crash.

An outage is that of RabbitMQ: all consumers lose their connection, their tags become void, and their messages are delivered again.
"""

import sqlite3
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from functools import partial
from itertools import count
from math import inf
from typing import Any

from msgspec import structs

from flowctl.broker.base import Depth, QueuePosition
from flowctl.broker.embedded import file, reader, rows, sessions
from flowctl.broker.embedded.broker import EmbeddedBroker
from flowctl.broker.embedded.consumers import Consumers, EmbeddedSubscription, Tag
from flowctl.broker.embedded.delivery_thread import _read
from flowctl.broker.embedded.rows import Transaction
from flowctl.broker.embedded.writer import TIMEOUT, Job, _do
from flowctl.errors import BrokerUnavailable
from flowctl.model.addresses import QueueName, is_dead, is_trash
from flowctl.model.calls.messages import Outgoing
from tests.simulation.workers.servers import Server
from tests.simulation.workers.stepping import Process, Threads

Work = Callable[[Transaction], Any]
_RECONNECT = 3.0
"""Most seconds between two attempts to connect."""


class StrictFuture(Future):
    """Raises the errors of its callbacks, which `Future` only logs."""

    def add_done_callback(self, callback: Callable[[Future], object]) -> None:
        if self.done():
            callback(self)
        else:
            self._done_callbacks.append(callback)

    def _invoke_callbacks(self) -> None:
        for callback in self._done_callbacks:
            callback(self)


class _Transaction(Transaction):
    has_moved = False
    """Whether a message was added, delivered, returned or removed."""

    def count(self, what: str, queue: int, number: int) -> None:
        self.has_moved = True
        super().count(what, queue, number)


class BrokerFile:
    """What the brokers of all processes share. With `hides_deliveries`, they report as RabbitMQ does."""

    def __init__(self, threads: Threads, *, hides_deliveries: bool) -> None:
        self.threads = threads
        self.hides_deliveries = hides_deliveries
        self.connection = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        file._create(self.connection)
        self.deliveries: dict[int, _Delivery] = {}
        """By session."""
        self.sessions = count(1)
        self._expiry = threads.start(Process(), self.expire)
        self.server = Server(threads, BrokerUnavailable)
        self.server.on_down.append(self._disconnect_all)

    def _disconnect_all(self, _seconds: float) -> None:
        for delivery in self.deliveries.values():
            delivery.disconnect()
        for session in list(self.deliveries):
            self.transact(partial(sessions.leave, session=session))
        self.deliveries.clear()

    def run(self, read: Callable[[sqlite3.Connection], Any]) -> Any:
        """Replace the `Reader` of the embedded broker."""
        return self.server.request(partial(read, self.connection))

    def transact(self, work: Work) -> None:
        """Run a transaction, and wake the sessions that it concerns."""
        clock = self.threads.clock
        transaction = _Transaction(self.connection, clock.now().timestamp(), clock.monotonic())
        work(transaction)
        transaction.flush()
        if transaction.has_moved:
            self.threads.note_move()
            self._expiry.wake(clock.seconds + self._seconds_to(transaction.next_due))
        for session in sessions.sessions_to_wake(transaction):
            self.deliveries[session].notify()
        for act in transaction.after:
            act()

    def expire(self) -> float:
        """Turn expired messages into dead letters; return when the next one expires."""
        if self._seconds_to(rows.next_due_time(self.connection)) <= 0:
            self.transact(rows.process_due)
        return self.threads.clock.seconds + self._seconds_to(rows.next_due_time(self.connection))

    def _seconds_to(self, timestamp: float | None) -> float:
        return inf if timestamp is None else timestamp - self.threads.clock.now().timestamp()

    def unfinished(self) -> dict[str, int]:
        """Return the number of messages that are ready or unacknowledged, for each queue that workers serve."""
        depths = reader.read_depth(self.connection, reader.read_queues(self.connection))
        served = (name for name in depths if not (is_dead(name) or is_trash(name)))
        return {name: depths[name].total for name in served if depths[name].total}


class SteppedBroker(EmbeddedBroker):
    """The broker of a worker's process; without one, that of a process which waits for each request."""

    def __init__(self, shared: BrokerFile, worker: Process | None = None) -> None:
        self._shared = shared
        self._clock = shared.threads.clock
        self._connect_timeout = inf
        self._listener = None
        self._reader = shared
        self._writer = _Writer(shared, worker)
        self._delivery = _Delivery(shared, self._writer, worker)

    def _catch_up(self) -> None:
        self._shared.expire()

    def block_reason(self) -> str:
        return ""

    def send_replies(self, answers: Sequence[Outgoing]) -> None:
        """Drop replies: the senders of a simulation read the records."""

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        depths = super().depth(queues)
        if not self._shared.hides_deliveries:
            return depths
        own = self._delivery.count_unacknowledged()
        return {name: structs.replace(depth, unacked=own[name]) for name, depth in depths.items()}

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        position = super().locate(message_id, queues)
        is_hidden = position and position.delivered and self._shared.hides_deliveries
        return None if is_hidden else position

    def close(self) -> None:
        """Return the unacknowledged messages, as other processes do when this one has died."""
        if session := self._delivery.consumers.session:
            del self._shared.deliveries[session]
            self._shared.transact(partial(sessions.leave, session=session))


class _Writer:
    """Replaces `Writer`: a step runs all submitted jobs in one transaction."""

    def __init__(self, shared: BrokerFile, process: Process | None) -> None:
        self.reserve_messages: Work = lambda _transaction: None
        self._shared = shared
        self._jobs: list[Job] = []
        self._thread = process and shared.threads.start(process, self._write)

    def submit(self, work: Work, timeout: float = inf, *, sync: bool = True) -> Future:
        job = Job(work, timeout, StrictFuture(), sync)
        self._jobs.append(job)
        if self._thread:
            self._thread.wake()
        else:
            self._write()
        return job.future

    def run_if_idle(self, work: Work, timeout: float = inf) -> None:
        self.submit(work, timeout)

    def call(self, work: Work, _timeout: float = inf) -> Any:
        future = self.submit(work, TIMEOUT)
        self._write()
        return future.result(0)

    def _write(self) -> float:
        jobs = self._jobs
        self._jobs = []
        if jobs:
            try:
                self._shared.server.request(
                    partial(self._shared.transact, partial(self._run, jobs))
                )
            except BrokerUnavailable as error:
                jobs = self._fail(jobs, error)
        for job in jobs:
            job.complete()
        return inf

    def _fail(self, jobs: Sequence[Job], error: BrokerUnavailable) -> list[Job]:
        """Return the jobs that fail. Those without a timeout, such as a further queue, wait for the next connection."""
        self._jobs = [job for job in jobs if job.deadline == inf] + self._jobs
        failed = [job for job in jobs if job.deadline < inf]
        for job in failed:
            job.error = error
        return failed

    def _run(self, jobs: Sequence[Job], transaction: Transaction) -> None:
        for job in jobs:
            _do(job, transaction)
        transaction.flush()
        self.reserve_messages(transaction)


class _BlockingConsumers(Consumers):
    """As on RabbitMQ, a return asks the worker to settle its other deliveries."""

    def end(
        self, subscription: EmbeddedSubscription, tags: Sequence[Tag], *, is_acknowledged: bool
    ) -> None:
        super().end(subscription, tags, is_acknowledged=is_acknowledged)
        if not is_acknowledged and subscription.unacked and subscription.on_blocking:
            subscription.on_blocking([(self.generation, number) for number in subscription.unacked])


class _Delivery:
    """Replaces `DeliveryThread`."""

    def __init__(self, shared: BrokerFile, writer: _Writer, process: Process | None) -> None:
        self._shared = shared
        self._is_notified = False
        self._reconnect_at = inf
        kind = _BlockingConsumers if shared.hides_deliveries else Consumers
        self.consumers = kind(writer, lambda: self._thread.wake())
        self.consumers.wait_for_delivery = self._deliver
        if process:
            self._thread = shared.threads.start(process, self._step)
            writer.reserve_messages = self.consumers.reserve

    def start(self) -> None:
        consumers = self.consumers
        if not consumers.session:
            session = consumers.entering = next(self._shared.sessions)
            self._shared.deliveries[session] = self
            try:
                consumers.writer.call(partial(consumers.enter, session=session, old=0, name=""))
            except BrokerUnavailable:
                self._shared.deliveries.pop(session, None)
                raise

    def disconnect(self) -> None:
        self.consumers.void()
        self._plan_reconnect()
        self._thread.wake()
        self._report(is_connected=False)

    def _plan_reconnect(self) -> None:
        threads = self._shared.threads
        self._reconnect_at = threads.clock.seconds + threads.random.uniform(0.1, _RECONNECT)

    def _reconnect(self) -> None:
        try:
            self.start()
        except BrokerUnavailable:
            self._plan_reconnect()
            return

        self._reconnect_at = inf
        self._is_notified = True
        self._report(is_connected=True)

    def _report(self, *, is_connected: bool) -> None:
        for subscription in self.consumers.all():
            if subscription.on_state:
                subscription.on_state(is_connected, "the connection was lost")

    def notify(self) -> None:
        self._is_notified = True
        self._thread.wake()

    def _step(self) -> float:
        if self._reconnect_at <= self._shared.threads.clock.seconds:
            self._reconnect()
        self._deliver()
        return self._reconnect_at

    def _deliver(self) -> None:
        if self._is_notified:
            self._is_notified = False
            self.consumers.check_all_queues()
        for subscription, generation, claimed in self.consumers.take():
            self._shared.threads.note_move()
            subscription.on_delivery([_read(generation, message) for message in claimed])

    def count_unacknowledged(self) -> Counter[str]:
        if not self.consumers.session:
            return Counter()
        query = "SELECT q.name FROM message m JOIN queue q ON q.id = m.queue WHERE m.owner = ?"
        found = self._shared.connection.execute(query, (self.consumers.session,))
        return Counter(name for (name,) in found)
