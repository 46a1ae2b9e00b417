"""Finds the calls that no worker will run, and ends them.

There are seven cases, which `UnrunCalls` handles in this order:

- The deadline of a part of a composition has passed.
- A call was cancelled while nothing consumes its queue (`_CancelledCalls`).
- A value waits in a join that has timed out (`_JoinTimeouts`).
- A message has passed its `expires` while nothing consumes its queue (`_ExpiringMessages`).
- A daemon of 0.6.0 has recorded the last step of a failed or cancelled canvas. Only the first run
  of a term looks for these.
- A message was purged while a lost worker still had the lease of its call (`_InterruptedCalls`).
- A message has outlived the `ttl` of its queue, or its queue has lost its consumer
  (`_OrphanedQueues`). `_QueueReader` reads the dead letters and the queues that have these.

Neither broker reports an expiry, so the dead letters of sockets with a `ttl` are read when they
have changed. While RabbitMQ lets a queue be read, users find it empty. So queues are read seldom,
and not while one of them becomes shorter.
"""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from math import inf

from flowctl.base.daemons.time_scale import scaled
from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName, is_dead
from flowctl.model.calls.messages import Message
from flowctl.model.calls.pointers import HANDLER_MARK
from flowctl.model.cluster.journal import Trash
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.planning import socket_state
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows, FlowCache
from flowctl.services.networks import renamed_queues
from flowctl.services.queues import backlog, orphaned_queues, queues, unrun_calls

INTERVAL = 1.0
"""Seconds between runs."""
ORPHANS_INTERVAL = 30.0
"""Seconds between searches for queues without a consumer while no network changes."""
COMMAND_PAUSE = 3.0
"""Seconds that are left to a command which may be moving messages."""
CANCELLED_AFTER = 2.0
"""Seconds within which workers end the cancelled calls that they have received."""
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
_DELETED_AT_ONCE = 50
"""RabbitMQ searches the queue for each message. The others follow, as the queue has changed."""
_REST_FACTOR = 10
"""A queue is read for at most about a tenth of the time."""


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
        self._orphans = _OrphanedQueues(control)
        self._reader = _QueueReader(control)

    def run(self) -> int:
        """End the calls in queues that have changed; return the number of queues that were read."""
        unrun_calls.enforce_deadlines(self._control)
        model = self._flow_cache.fresh()
        is_changed = model.revision != self._revision
        self._cancelled_calls.end_due(model, self._orphans.names, is_changed=is_changed)
        self._join_timeouts.end_due(model)
        self._expiring_messages.end_due(model)
        if self._revision < 0:
            stored = self._control.store.traffic.unrun_calls
            for canvas in stored.stalled_canvases():
                stored.end_stalled(canvas)
        self._interrupted_calls.end_due()
        self._orphans.search_if_due(model, is_changed=is_changed)
        self._revision = model.revision

        dead_letter_queues = {spec.dead_letter for spec in model.queues if spec.dead_letter}
        names = dead_letter_queues | self._orphans.names
        depths = backlog.depths(self._control, sorted(names)) if names else {}
        self._orphans.names &= {name for name, depth in depths.items() if depth.total}
        lengths = {}
        for name, depth in depths.items():
            if length := depth.waiting + depth.delayed:
                lengths[name] = length
        self._reader.note_lengths(lengths)
        return self._reader.read_due()


class _CancelledCalls:
    """Ends cancelled calls in the queues from which no worker receives messages."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._position = 0
        """The position of the last cancellation that was noticed."""
        self._search_at = inf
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
                self._search_at = now + CANCELLED_AFTER

        if now < self._search_at:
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
        self._search_at = inf


class _JoinTimeouts:
    """Ends the values whose joins have timed out."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._revision = -1
        self._sockets: list[tuple[float, Socket]] = []
        """The sockets whose joins have a timeout, each with the time of its next read."""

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
        if expired := [message for message in first if message.expires and message.expires <= now]:
            unrun_calls.expire(self._control, name, expired)
        expiries = [message.expires for message in first if message.expires]
        return min([*expiries, now + timedelta(seconds=REREAD_AFTER)])


class _InterruptedCalls:
    """Ends the calls that a purge has left to their worker, if that turns out to be lost."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._search_at = -inf
        self._searched: dict[CallId, datetime] = {}

    def end_due(self) -> None:
        """Search once for each lost start, in the trash of the purges since."""
        control = self._control
        now = control.clock.monotonic()
        if now < self._search_at:
            return
        self._search_at = now + scaled(INTERRUPTED_INTERVAL)
        purges = control.store.journal.trash()
        starts = control.store.traffic.owners.interrupted() if purges else {}
        new_starts = starts.items() - self._searched.items()
        for trash in purges:
            if ids := {call_id for call_id, started_at in new_starts if started_at < trash.at}:
                with suppress(NotFound):  # the trash has just been emptied or restored
                    self._end(trash, ids)
        self._searched = starts

    def _end(self, trash: Trash, ids: set[CallId]) -> None:
        control = self._control
        pages = backlog.browse(control, trash.queue)
        purged = [message for page in pages for message in page if message.id in ids]
        only_copies = [
            message for message in purged if not backlog.locate(control, message.id, [trash.origin])
        ]
        unrun_calls.end_purged(control, trash.queue, [only_copies])


class _OrphanedQueues:
    """Finds the queues whose socket or plug was removed."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self.names: set[QueueName] = set()
        """The queues without a consumer that may contain messages."""
        self._search_at = -inf

    def search_if_due(self, model: CachedFlows, *, is_changed: bool) -> None:
        """Update `names` after a change of the networks, and otherwise at intervals."""
        control = self._control
        now = control.clock.monotonic()
        if not is_changed and now < self._search_at:
            return
        unowned = [row.name for row in orphaned_queues.rows(control, "", model.owners)]
        # The messages of a renamed queue follow it to its new name.
        self.names = set(unowned) - renamed_queues.present_names(control, unowned).keys()
        backlog.handle_late_arrivals(control, self.names)
        # Workers return the messages of a removed socket a moment later.
        self._search_at = now + (COMMAND_PAUSE if is_changed else scaled(ORPHANS_INTERVAL))


@dataclass(slots=True)
class _Watched:
    """What is known of a queue that contains messages; times are monotonic."""

    length: int = 0
    last_change: int = 0
    """The latest change by a user, who may have removed as many messages as have arrived."""
    read_at: float = inf
    rests_until: float = -inf
    """The queue is not read before this time; see `_REST_FACTOR`."""
    read_ids: set[str] = field(default_factory=set)
    """The messages that the last read has found."""


@dataclass(slots=True)
class _ReadMessages:
    """The messages that one read of a queue has found."""

    ids: list[CallId] = field(default_factory=list)
    expired: dict[CallId, datetime | None] = field(default_factory=dict)
    """When the first expired message of each call was sent."""


class _QueueReader:
    """Reads dead letters and orphaned queues when they have changed, and ends their calls."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._watched: dict[QueueName, _Watched] = {}
        self._paused_until = -inf
        """No queue is read before this time: one became shorter, so a command may be at work."""

    def note_lengths(self, lengths: dict[QueueName, int]) -> None:
        """Decide from the lengths of the queues that are not empty when each is read."""
        now = self._control.clock.monotonic()
        if any(lengths.get(name, 0) < watched.length for name, watched in self._watched.items()):
            self._paused_until = now + COMMAND_PAUSE
        self._watched = {name: self._watched.get(name) or _Watched() for name in lengths}
        latest = self._control.store.journal.entries(limit=1) if lengths else []
        last_change = latest[0].id if latest else 0
        for name, watched in self._watched.items():
            length = lengths[name]
            if length > watched.length and is_dead(name):
                watched.read_at = now
            elif length != watched.length or last_change != watched.last_change:
                watched.read_at = min(watched.read_at, now + COMMAND_PAUSE)
            watched.length = length
            watched.last_change = last_change

    def read_due(self) -> int:
        """Read the queues whose time has come, and return their number."""
        now = self._control.clock.monotonic()
        due = [
            name
            for name, watched in self._watched.items()
            if now >= max(watched.read_at, watched.rests_until, self._paused_until)
        ]
        for name in due:
            self._read(name, self._watched[name])
        return len(due)

    def _read(self, name: QueueName, watched: _Watched) -> None:
        """End the calls of the messages in a queue, and set the time of its next read."""
        began = self._control.clock.monotonic()
        read = _ReadMessages()
        end_calls = unrun_calls.end_expired if is_dead(name) else unrun_calls.end_orphaned
        end_calls(self._control, name, self._pages(name, watched.read_ids, read))

        if is_dead(name):
            unrun_calls.delete_duplicates(self._control, name, read.expired, _DELETED_AT_ONCE)

        now = self._control.clock.monotonic()
        watched.read_ids = set(read.ids)
        watched.rests_until = now + _REST_FACTOR * (now - began)
        if len(read.ids) < watched.length:  # RabbitMQ hides the messages that a command is reading
            watched.read_at = now + COMMAND_PAUSE
        else:
            watched.read_at = now + REREAD_AFTER

    def _pages(
        self, name: QueueName, earlier: set[str], read: _ReadMessages
    ) -> Iterator[list[Message]]:
        """Yield the messages of a queue whose calls may have to end; add all to `read`.

        A message that an `earlier` read has found is skipped unless its call was queued again or
        has lost its worker: its record may have expired or been deleted since.
        """
        if earlier:
            earlier = earlier - self._control.store.traffic.owners.interrupted().keys()
        for page in queues.browse(self._control, name):
            read.ids += [message.id for message in page]
            for message in page:
                if message.reason == "expired":
                    read.expired.setdefault(message.id, message.sent_at)

            known = [message.id for message in page if message.id in earlier]
            skipped = set(known) - self._control.store.traffic.retries.find_requeued(known)
            yield [message for message in page if message.id not in skipped]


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
