"""The consumers of one embedded broker object: what each holds, and which tags are void.

At the end of each transaction, the writer reserves messages for the subscriptions with room: it
marks their rows with the session of this object (`sessions.py`). The delivery thread then passes
the messages to the callbacks.

A `Tag` has the present `generation` and the number of the message. When the session is lost, other
consumers may get its messages. The generation then rises, which makes earlier tags void: their
acknowledgements are ignored.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from flowctl.broker.base import Broken, Delivery, QueueSpec, Window
from flowctl.broker.embedded import queues, rows, sessions
from flowctl.broker.embedded.rows import ReservedMessage, Transaction
from flowctl.broker.embedded.writer import RECORDED_SYNC_DELAY, SYNC_DELAY, Writer
from flowctl.errors import BrokerUnavailable, FlowError
from flowctl.model.addresses import QueueName

OnDelivery = Callable[[Sequence[Delivery | Broken]], None]
OnState = Callable[[bool, str], None]
Tag = tuple[int, int]


class EmbeddedSubscription:
    """One consumer; what it holds is guarded by the lock of `Consumers`."""

    def __init__(self, consumers: Consumers, number: int, on_delivery: OnDelivery) -> None:
        self._consumers = consumers
        self.number = number
        self.on_delivery = on_delivery
        self.on_state: OnState | None = None
        self.mark_of: Callable[[QueueName], float] = lambda _queue: 0.0
        self.on_blocking: Callable[[Sequence[Tag]], None] | None = None
        """Never called: each message returns on its own."""

        self.prefetch = 0
        self.queues: dict[QueueName, QueueSpec | None] = {}
        """The spec of each queue by name; None if the queue was never found."""
        self.queue_ids: dict[int, QueueName] = {}
        self.unacked: set[int] = set()

        self.may_have_messages = True
        """Whether its queues may hold messages that were not checked yet."""
        self.is_recorded = False
        """That of its last `Window`."""
        self.closed = False
        self.calling = threading.RLock()
        """Held while a callback runs, so that none runs after `close`."""

    @property
    def free(self) -> int:
        """Number of further messages that it may hold."""
        return 0 if self.closed else max(0, self.prefetch - len(self.unacked))

    def add(self, queues: Iterable[QueueName]) -> None:
        """Consume from these queues as well; missing ones are looked up periodically."""
        self._consumers.writer.submit(partial(self._consumers.add, self, list(queues)))

    def drop(self, queues: Iterable[QueueName]) -> None:
        """Stop consuming from these queues."""
        self._consumers.writer.submit(partial(self._consumers.drop, self, set(queues)))

    def window(self, window: Window) -> None:
        """Set the prefetch; pauses and returns cost nothing here."""
        self._consumers.resize(self, window)

    def ack(self, tags: Sequence[Tag]) -> None:
        """Acknowledge deliveries."""
        self._consumers.end(self, tags, is_acknowledged=True)

    def nack(self, tags: Sequence[Tag]) -> None:
        """Return deliveries to their queues."""
        self._consumers.end(self, tags, is_acknowledged=False)

    def flush(self) -> set[QueueName]:
        """Wait until earlier acks and returns are written, and reserved messages are delivered."""
        self._consumers.writer.call(_no_op)
        self._consumers.wait_for_delivery()
        return set()

    def close(self) -> None:
        """Stop consuming and return unacknowledged deliveries."""
        self._consumers.close_one(self)
        # A callback that hangs must not block this thread.
        if self.calling.acquire(timeout=5.0):
            self.calling.release()


class Consumers:
    """All consumers of a broker object; they share one session."""

    def __init__(self, writer: Writer, wake: Callable[[], None]) -> None:
        self.writer = writer
        self._wake = wake
        self._lock = threading.RLock()
        self._subscriptions: dict[int, EmbeddedSubscription] = {}
        self._numbers = 0
        self._rotation = 0
        self._undelivered: list[tuple[EmbeddedSubscription, int, list[ReservedMessage]]] = []

        self.flushes: deque[threading.Event] = deque()
        """The delivery thread sets each event after it has passed on the earlier reservations."""
        self.generation = 0
        """Incremented whenever all tags become void."""
        self.session = 0
        """0 if there is none."""
        self.entering = 0
        """The session that is being created."""
        self.is_lost = False
        """Whether the record of the session was found to be deleted."""

        self.specs: dict[QueueName, QueueSpec] = {}
        """The queues that were declared here."""
        self.due: float | None = None
        """When the next delayed or expiring message is due, as far as this object knows."""

    def all(self) -> list[EmbeddedSubscription]:
        """Return the open subscriptions."""
        with self._lock:
            return list(self._subscriptions.values())

    def open_one(
        self,
        queues: Sequence[QueueName],
        prefetch: int,
        on_delivery: OnDelivery,
        on_state: OnState | None,
    ) -> EmbeddedSubscription:
        """Return a new subscription.

        Raises:
            NotFound: one of the queues is missing and was never declared here.
        """
        with self._lock:
            self._numbers += 1
            subscription = EmbeddedSubscription(self, self._numbers, on_delivery)
            self._subscriptions[self._numbers] = subscription
        subscription.prefetch = prefetch
        subscription.on_state = on_state
        try:
            self.writer.call(partial(self.add, subscription, queues, must_exist=True))
        except FlowError:
            subscription.close()
            raise
        return subscription

    def missing_queues(self) -> dict[QueueName, EmbeddedSubscription]:
        """Return missing queues that should be consumed, each with one of its subscriptions."""
        return {
            name: subscription
            for subscription in self.all()
            for name in subscription.queues.keys() - set(subscription.queue_ids.values())
        }

    def resize(self, subscription: EmbeddedSubscription, window: Window) -> None:
        """Set the window of a subscription."""
        with self._lock:
            # While it is full, the messages of this process go unnoticed.
            subscription.may_have_messages |= not subscription.free
            subscription.prefetch = window.prefetch

            subscription.is_recorded = window.is_recorded
            are_recorded = all(each.is_recorded for each in self._subscriptions.values())
            self.writer.sync_delay = RECORDED_SYNC_DELAY if are_recorded else SYNC_DELAY

        if self._with_room():
            self.writer.submit(_no_op, sync=False)

    def end(
        self, subscription: EmbeddedSubscription, tags: Sequence[Tag], *, is_acknowledged: bool
    ) -> None:
        """Acknowledge or return those of these deliveries that are not void, without waiting."""
        with self._lock:
            subscription.may_have_messages |= not subscription.free
            ids = [
                number
                for generation, number in tags
                if generation == self.generation and number in subscription.unacked
            ]
            subscription.unacked.difference_update(ids)
            session = self.session
        if not (session and ids):
            return

        work = partial(
            rows.remove_done if is_acknowledged else rows.release, session=session, ids=ids
        )
        if is_acknowledged and not subscription.may_have_messages:
            self.writer.run_if_idle(work, timeout=0.0)
        else:  # the writer groups the work on a backlog
            self.writer.submit(work, sync=False)

    def close_one(self, subscription: EmbeddedSubscription) -> None:
        """Return the messages of a subscription and remove it."""
        with self._lock:
            if subscription.closed:
                return
            subscription.closed = True
            del self._subscriptions[subscription.number]
            ids = list(subscription.unacked)
            subscription.unacked.clear()
            session = self.session
        self.writer.call(lambda tx: _close(tx, session, subscription, ids))

    def check_all_queues(self) -> bool:
        """Reserve messages from all queues; for the delivery thread.

        Return whether a subscription has room for them: then `due` is read as well.
        """
        with self._lock:
            for subscription in self._subscriptions.values():
                subscription.may_have_messages = True
        if has_room := bool(self._with_room()):
            self.writer.run_if_idle(_no_op)
        return has_room

    def reserve(self, tx: Transaction) -> None:
        """Reserve messages up to the prefetch; the writer calls this last in each transaction."""
        tx.awake = self.session
        if self.session and (with_room := self._with_room(tx.touched)):
            self._reserve_for_all(tx, with_room)
        if tx.next_due and (self.due is None or tx.next_due < self.due):
            self.due = tx.next_due
            tx.after.append(self._wake)

    def _reserve_for_all(self, tx: Transaction, subscriptions: list[EmbeddedSubscription]) -> None:
        if not sessions.is_present(tx, self.session):
            self.is_lost = True
            tx.after.append(self._wake)
            return
        due = rows.next_due_time(tx)
        if due is not None and due <= tx.now:
            rows.process_due(tx)
            due = rows.next_due_time(tx)
        tx.plan(due)
        for subscription in subscriptions:
            self._reserve_for(tx, subscription)

    def take(self) -> list[tuple[EmbeddedSubscription, int, list[ReservedMessage]]]:
        """Return what was reserved and not delivered: subscription, generation, messages."""
        with self._lock:
            taken = self._undelivered
            self._undelivered = []
        return taken

    def wait_for_delivery(self) -> None:
        """Wait until the reserved messages are passed to their callbacks, unless one hangs."""
        self.flushes.append(done := threading.Event())
        self._wake()
        done.wait(1.0)

    def void(self) -> int:
        """Make all tags void; return the previous session."""
        with self._lock:
            session = self.session
            self.session = 0
            self.is_lost = False
            self.generation += 1
            self._undelivered.clear()
            for subscription in self._subscriptions.values():
                subscription.unacked.clear()
        return session

    def enter(self, tx: Transaction, session: int, old: int, name: str) -> None:
        """Record a new session with all consumers; deleted queues are declared again."""
        if old:
            sessions.leave(tx, old)
        sessions.enter(tx, session, name)
        for subscription in self.all():
            queues.declare_missing(tx, filter(None, subscription.queues.values()))
            queue_rows = [row for name in subscription.queues if (row := tx.queue(name))]
            subscription.queue_ids = {row.id: row.spec.name for row in queue_rows}
            sessions.add_consumer(tx, session, subscription.number, subscription.queue_ids)
        tx.after.append(partial(self._on_entered, session))

    def names(self, queue_ids: Iterable[int]) -> set[QueueName]:
        """Return the names by which these queues were known here."""
        known = {
            queue_id: name
            for subscription in self.all()
            for queue_id, name in subscription.queue_ids.items()
        }
        return {known[queue_id] for queue_id in queue_ids if queue_id in known}

    def _on_entered(self, session: int) -> None:
        # The caller may have given up waiting for it.
        with self._lock:
            if self.entering == session:
                self.session = session
                self.entering = 0

    def _with_room(self, touched: Iterable[int] = ()) -> list[EmbeddedSubscription]:
        """Return the subscriptions that have room and may have messages to reserve."""
        with self._lock:
            return [
                subscription
                for subscription in self._subscriptions.values()
                if subscription.free
                and (
                    subscription.may_have_messages
                    or not subscription.queue_ids.keys().isdisjoint(touched)
                )
            ]

    def _reserve_for(self, tx: Transaction, subscription: EmbeddedSubscription) -> None:
        with self._lock:
            capacity = subscription.free
            generation = self.generation
            # Before reserving, so that a notification that arrives meanwhile is not lost.
            subscription.may_have_messages = not capacity
            self._rotation += 1
        order = self._rotation, subscription.mark_of
        reserved = rows.reserve(tx, self.session, subscription.number, capacity, *order)
        tx.flush()
        if reserved:
            full = len(reserved) == capacity
            tx.after.append(partial(self._add_delivery, subscription, generation, reserved, full))

    def _add_delivery(
        self,
        subscription: EmbeddedSubscription,
        generation: int,
        reserved: list[ReservedMessage],
        full: bool,
    ) -> None:
        ids = [message.id for message in reserved]
        with self._lock:
            if generation != self.generation:
                return
            session = self.session
            if not subscription.closed:
                subscription.unacked.update(ids)
                subscription.may_have_messages |= full
                self._undelivered.append((subscription, generation, reserved))
        if subscription.closed:
            with suppress(BrokerUnavailable):
                self.writer.submit(lambda tx: rows.release(tx, session, ids))
        self._wake()

    def add(
        self,
        subscription: EmbeddedSubscription,
        names: Sequence[QueueName],
        tx: Transaction,
        must_exist: bool = False,
    ) -> None:
        """Add queues to a subscription; with `must_exist`, a missing queue is an error."""
        queues.declare_missing(tx, [self.specs[name] for name in names if name in self.specs])
        queue_rows = [
            row for name in names if (row := tx.find(name) if must_exist else tx.queue(name))
        ]
        with self._lock:
            subscription.queues |= dict.fromkeys(names)
            subscription.queues |= {row.spec.name: row.spec for row in queue_rows}
            subscription.queue_ids |= {row.id: row.spec.name for row in queue_rows}
            subscription.may_have_messages = True
        if self.session and sessions.is_present(tx, self.session):
            sessions.add_consumer(
                tx, self.session, subscription.number, [row.id for row in queue_rows]
            )

    def drop(
        self, subscription: EmbeddedSubscription, names: set[QueueName], tx: Transaction
    ) -> None:
        """Remove queues from a subscription."""
        with self._lock:
            dropped_ids = [
                queue_id for queue_id, name in subscription.queue_ids.items() if name in names
            ]
            for queue_id in dropped_ids:
                del subscription.queue_ids[queue_id]
            for name in names & subscription.queues.keys():
                del subscription.queues[name]
        sessions.remove_consumer(tx, self.session, subscription.number, dropped_ids)


def _close(
    tx: Transaction, session: int, subscription: EmbeddedSubscription, ids: Sequence[int]
) -> None:
    rows.release(tx, session, ids)
    sessions.remove_consumer(tx, session, subscription.number, subscription.queue_ids)


def _no_op(tx: Transaction) -> None:
    """Do nothing; messages are reserved at the end of every transaction."""
