"""Publishes delayed messages when they are due.

The leading scheduler does this for all queues. Workers do it for their own queues, so that delays
and retries go on while no scheduler leads. A due message moves from its timer to the outbox first.
So if a process dies while it publishes, the scheduler sends the message from there.
"""

from collections.abc import Collection, Sequence
from math import inf

from msgspec import structs

from flowctl.base.failpoints import reach
from flowctl.errors import FULL, BrokerUnavailable, PublishFailed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.cancellation_keys import Recipient, for_network
from flowctl.model.calls.messages import Timer
from flowctl.services.control import Control
from flowctl.services.queues.backlog import FULL_PAUSE
lazy from flowctl.services.queues import backlog, unrun_calls

BATCH = 500
"""Timers that fire in one transaction."""
PUBLISH_TIMEOUT = 4.0
"""Seconds to wait for the broker; after five, a scheduler may send the messages from the outbox."""
RECHECK = 600.0
"""Seconds after which all cancellations are applied again.

A call may fail just as it is cancelled.
"""
_LATE_AFTER = 1.0
"""Seconds for which all workers are awaited."""


class Dispatcher:
    """Fires timers, in one thread."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._full: dict[QueueName, float] = {}
        """The monotonic time of the next attempt at each queue that has refused messages."""

    def run(self, queues: Collection[QueueName] | None = None, *, overdue: float = 0.0) -> float:
        """Publish a batch of due messages for these queues, or for all.

        Returns the seconds until the next call.

        Nothing is published unless a timer has been due for `overdue` seconds. Without timers the
        result is infinite.

        Raises:
            BrokerUnavailable: the messages are still due.
        """
        timers = self._control.store.timers
        monotonic = self._control.clock.monotonic
        for queue in [queue for queue, at in self._full.items() if at <= monotonic()]:
            del self._full[queue]
            # One message tests whether the queue has room again.
            self._publish(timers.fire(1, [queue]))
        left = timers.seconds_left(queues, without=self._full)
        pause = inf if left is None else left + overdue
        if pause <= 0:
            self._publish(timers.fire(BATCH, queues, without=self._full))
        return max(0.0, min(pause, FULL_PAUSE if self._full else inf))

    def _publish(self, fired: Sequence[Timer]) -> None:
        if not fired:
            return

        reach("timer.fired")
        control = self._control
        reasons = {}

        try:
            control.broker.publish([timer.outgoing for timer in fired], timeout=PUBLISH_TIMEOUT)
        except PublishFailed as error:
            reasons = error.reasons
        except BrokerUnavailable:
            # They may have arrived. As timers they stay visible, and need no scheduler.
            repeats = [
                structs.replace(timer, message=timer.outgoing.as_resent().message)
                for timer in fired
            ]
            control.store.timers.record_sent([], repeats)
            raise
        reach("timer.published")

        sent = [timer for timer in fired if timer.message.id not in reasons]
        # Others stay in the outbox: the scheduler knows what to do if their queue was deleted or
        # renamed.
        refused = [timer for timer in fired if reasons.get(timer.message.id) in FULL]
        control.store.timers.record_sent(sent, refused)

        again_at = control.clock.monotonic() + FULL_PAUSE
        self._full |= {timer.queue: again_at for timer in refused}


class CancelledTimers:
    """Returns cancelled calls that are delayed or held to their queues.

    There they end like any queued call. It also ends the values that cancelled runs left in joins,
    and the steps for which closed parts of compositions wait.

    While a worker is late with its confirmation, each network proceeds separately.
    """

    def __init__(self, control: Control, network: str = "", position: int = 0) -> None:
        """With a `network`, only its workers are awaited, and only its calls are changed."""
        self._control = control
        self._network = network
        self._by_network: dict[str, CancelledTimers] = {}
        self._late_at = inf
        self._position = position
        """The last cancellation that was applied."""
        self._revision: int | None = None
        self._recheck_at = inf if network else 0.0
        self._unapplied: tuple[int, int, list[str]] | None = None
        """The revision, position and keys that workers have yet to confirm.

        Later keys are not added: while failures keep closing parts, the newest is never confirmed.
        """

    @property
    def awaits_workers(self) -> bool:
        """Whether the last run has left cancellations that workers have yet to confirm."""
        return self._unapplied is not None

    def run(self, revision: int) -> int:
        """Apply new cancellations, each of which changes the revision; return how many calls."""
        store = self._control.store
        now = self._control.clock.monotonic()
        if now >= self._recheck_at:
            self._position = 0
            self._revision = None
            self._unapplied = None
            self._recheck_at = now + RECHECK

        count = 0
        while revision != self._revision:
            if self._unapplied is None:
                self._unapplied = revision, *store.traffic.cancels.cancelled_after(self._position)
                self._late_at = inf if self._network else now + _LATE_AFTER
            read_revision, position, keys = self._unapplied

            if keys and not self._is_confirmed(position):
                # Such a worker would run the call, and even before its time.
                return count + (self._run_networks(revision) if now >= self._late_at else 0)

            count += self._apply(self._own(keys)) if keys else 0
            self._by_network.clear()
            self._position = position
            self._revision = read_revision
            self._unapplied = None

        return count

    def _is_confirmed(self, position: int) -> bool:
        recipient = Recipient(self._network)
        confirmed = self._control.store.worker_reports.confirmed_positions([recipient])
        return confirmed[recipient] >= position

    def _run_networks(self, revision: int) -> int:
        for name in {network.name for network in self._control.store.flows.networks()}:
            if name not in self._by_network:
                self._by_network[name] = CancelledTimers(self._control, name, self._position)
        return sum(timers.run(revision) for timers in self._by_network.values())

    def _own(self, keys: Sequence[str]) -> Sequence[str]:
        return for_network(keys, self._network) if self._network else keys

    def _apply(self, keys: Sequence[str]) -> int:
        store = self._control.store
        count = store.traffic.cancels.end_late_values(keys)
        if store.timers.seconds_left() is not None or store.traffic.waits.holds_calls():
            count += store.timers.expedite(keys)
            count += backlog.release_held(self._control, store.traffic.waits.cancelled(keys))
        return count + unrun_calls.end_dropped_steps(self._control, keys)
