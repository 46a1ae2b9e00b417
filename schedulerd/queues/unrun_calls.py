"""Finds the calls that no worker will run, and ends them.

There are seven cases, which `UnrunCalls` handles in this order:

- The deadline of a part of a composition has passed.
- A call was cancelled while nothing consumes its queue (`_CancelledCalls`).
- A value waits in a join that has timed out (`_JoinTimeouts`).
- A message has passed its `expires` while nothing consumes its queue (`_ExpiringMessages`).
- A daemon of 0.6.0 has recorded the last step of a failed or cancelled canvas. Only the first run
  of a term looks for these.
- A message was parked while a lost worker still had the lease of its call (`_InterruptedCalls`).
- A message has outlived the `ttl` of its queue, or its queue has lost its consumer (`parking.py`).
"""

from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from math import inf

from flowctl.base.daemons.time_scale import scaled
from flowctl.model.addresses import QueueName, is_trash, trashed_queue
from flowctl.model.calls.pointers import HANDLER_MARK
from flowctl.model.networks.flow import Socket
from flowctl.planning import socket_state
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows, FlowCache
from flowctl.services.queues import backlog, queues, unrun_calls
from schedulerd.queues.parking import Parking

INTERVAL = 1.0
"""Least seconds between runs."""
CANCELLED_AFTER = 2.0
"""Seconds within which workers end the cancelled calls that they have received."""
RECORDED_WITHIN = 3.0
"""Seconds after an outage of the database within which workers have recorded their calls."""
REREAD_AFTER = 300.0
"""Seconds after which a queue is read again although no change was noticed."""
JOINS_INTERVAL = 60.0
"""Seconds after which a join's oldest values are read again: a restore may add older ones."""
INTERRUPTED_INTERVAL = 15.0
"""Seconds between searches for calls that have lost their worker and their message."""
_TIMEOUTS_SHARE = 3.0
"""Seconds for which one socket may delay the others while many of its values time out."""
EXPIRED_AT_ONCE = 200
"""Messages at the beginning of a queue that are checked for `expires`."""
_NEVER = datetime.max.replace(tzinfo=UTC)


class UnrunCalls:
    """Ends the calls that no worker will run, in one term."""

    def __init__(self, control: Control, flow_cache: FlowCache) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._revision = -1
        """The latest revision for which cancellations and orphaned queues were looked up, or -1."""
        self._cancelled_calls = _CancelledCalls(control)
        self._join_timeouts = _JoinTimeouts(control)
        self._expiring_messages = _ExpiringMessages(control)
        self._interrupted_calls = _InterruptedCalls(control)
        self._parking = Parking(control)

    def run(self) -> int:
        """End the calls that are due; return the number of messages that were parked or sent."""
        unrun_calls.enforce_deadlines(self._control)
        model = self._flow_cache.fresh()
        is_changed = model.revision != self._revision
        self._cancelled_calls.end_due(model, self._parking.left, is_changed=is_changed)
        self._join_timeouts.end_due(model)
        spares_expired = self._is_just_after_outage()
        if not spares_expired:
            self._expiring_messages.end_due(model)
        if self._revision < 0:
            stored = self._control.store.traffic.unrun_calls
            for canvas in stored.stalled_canvases():
                stored.end_stalled(canvas)
        self._interrupted_calls.end_due(model)
        self._revision = model.revision
        return self._parking.run(model, spares_expired=spares_expired)

    def _is_just_after_outage(self) -> bool:
        """Return whether the database has just come back, so that outcomes may be unrecorded.

        If a worker has lost the broker too, the message of a call that it has run is back in its
        queue, and can expire there.
        """
        control = self._control
        return control.clock.monotonic() - control.store.last_lost_at < RECORDED_WITHIN

    def rest(self) -> float:
        """Return the seconds until the next `run`, unless a deadline or a change comes first."""
        model = self._flow_cache.fresh()
        # Nothing tells when the broker lets a message expire.
        if not model.consumers.keys().isdisjoint(model.expiring) or self._parking.is_filling(model):
            return INTERVAL

        parts = self._cancelled_calls, self._join_timeouts, self._interrupted_calls, self._parking
        return max(
            INTERVAL, min(part.search_at for part in parts) - self._control.clock.monotonic()
        )

    @property
    def has_older_daemons(self) -> bool:
        """Whether daemons of an earlier release ran at the last search; true before the first."""
        return self._parking.has_older_daemons


class _CancelledCalls:
    """Ends cancelled calls in the queues from which no worker receives messages."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._position = 0
        """The position of the last cancellation that was noticed."""
        self.search_at = inf
        """When the queues are searched; infinite while there is no new cancellation."""

    def end_due(
        self, model: CachedFlows, orphans: Collection[QueueName], *, is_changed: bool
    ) -> None:
        """Search the queues once, `CANCELLED_AFTER` seconds after the latest cancellation."""
        control = self._control
        now = control.clock.monotonic()
        if is_changed:  # each cancellation changes the revision
            position = control.store.traffic.cancels.last_cancellation()
            if position > self._position:
                self._position = position
                self.search_at = now + CANCELLED_AFTER

        if now < self.search_at:
            return

        unserved = _unserved_queues(control, model, model.consumers)
        for queue in queues.count_waiting(control, unserved):
            unrun_calls.end_cancelled(control, queue, queues.browse(control, queue))

        # The calls of removed tasks have ended already, but a canvas may wait for its handler.
        for queue in queues.count_waiting(control, orphans):
            pages = queues.browse(control, queue)
            handlers = ([sent for sent in page if HANDLER_MARK in sent.canvas] for page in pages)
            unrun_calls.end_cancelled(control, queue, handlers)

        # Last, so that the search is repeated after an error.
        self.search_at = inf


class _JoinTimeouts:
    """Ends the values whose joins have timed out."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._revision = -1
        self._sockets: list[tuple[float, Socket]] = []
        """The sockets whose joins have a timeout, each with the time of its next read."""

    @property
    def search_at(self) -> float:
        """When the next socket is to be read."""
        return min((read_at for read_at, _ in self._sockets), default=inf)

    def end_due(self, model: CachedFlows) -> None:
        """End overdue values; a socket is read only when its oldest value is due."""
        monotonic = self._control.clock.monotonic
        if model.revision != self._revision:
            self._revision = model.revision
            self._sockets = [(-inf, socket) for socket in model.sockets if socket.spec.join.timeout]
        for index, (read_at, socket) in enumerate(self._sockets):
            share_ends_at = monotonic() + _TIMEOUTS_SHARE
            if read_at > monotonic():
                continue
            until_next = 0.0
            while not until_next and monotonic() < share_ends_at:
                until_next = unrun_calls.end_overdue_values(self._control, socket)
            self._sockets[index] = monotonic() + min(until_next, scaled(JOINS_INTERVAL)), socket


class _ExpiringMessages:
    """Ends messages that have passed their `expires` in queues from which no worker takes them."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._last_reads: dict[QueueName, tuple[int, datetime]] = {}
        """The length of each queue when it was read, and when its next message expires."""

    def end_due(self, model: CachedFlows) -> None:
        """Read the queues whose length has changed, or whose next message has expired."""
        control = self._control
        now = control.clock.now()
        names = model.consumers.keys() & model.expiring
        depths = control.broker.depth(names) if names else {}
        filled = [name for name, depth in depths.items() if depth.ready]
        earlier_reads = self._last_reads
        self._last_reads = {}
        for name in _unserved_queues(control, model, filled):
            length = depths[name].ready
            earlier_length, read_at = earlier_reads.get(name, (0, now))
            if length != earlier_length or read_at <= now:
                read_at = self._end_first_expired(name, now)
            self._last_reads[name] = length, read_at

    def _end_first_expired(self, name: QueueName, now: datetime) -> datetime:
        """End the expired messages at the beginning of a queue; return when to read it again."""
        first = self._control.broker.peek(name, limit=EXPIRED_AT_ONCE)
        if expired := [
            message.id for message in first if message.expires and message.expires <= now
        ]:
            unrun_calls.expire(self._control, name, expired)
        expiries = [message.expires for message in first if message.expires]
        return min([*expiries, now + timedelta(seconds=REREAD_AFTER)])


class _InterruptedCalls:
    """Ends the parked calls that were left to their worker, if that turns out to be lost."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self.search_at = -inf

    def end_due(self, model: CachedFlows) -> None:
        """Look for the parked messages of the calls whose starts are lost."""
        control = self._control
        now = control.clock.monotonic()
        if now < self.search_at:
            return
        self.search_at = now + scaled(INTERRUPTED_INTERVAL)

        traffic = control.store.traffic
        starts = traffic.owners.interrupted() if traffic.parked.queues() else {}
        purged_at = (
            {trash.queue: trash.at for trash in control.store.journal.trash()} if starts else {}
        )
        for sent in traffic.parked.find(starts):
            queue, call_id = sent.queue, sent.message.id
            if queue in model.consumers or starts[call_id] >= purged_at.get(queue, _NEVER):
                continue
            if not (is_trash(queue) and backlog.locate(control, call_id, [trashed_queue(queue)])):
                unrun_calls.end_waiting(control, queue, [[sent.message]])


def _unserved_queues(
    control: Control, model: CachedFlows, names: Collection[QueueName]
) -> list[QueueName]:
    """Return those of these queues from which no worker receives messages now."""
    if not names:
        return []
    processors = control.store.flows.processors()
    by_key = {(processor.network, processor.name): processor for processor in processors}
    unserved = []
    for name in names:
        processor = by_key.get(model.consumers[name])
        if processor is None or not socket_state.takes_messages(processor, model.targets[name]):
            unserved.append(name)
    return unserved
