"""Finds messages that expired, lost their consumer, or were cancelled while nothing consumes them, and ends their calls.

The same goes for values whose join has timed out.

Neither broker reports an expiry, so the dead letters of sockets with a `ttl` are read when they have changed.
While RabbitMQ lets a queue be read, users find it empty. So queues are read seldom, and not while one of them
becomes shorter.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from math import inf

from flowctl.model.addresses import DEAD, QueueName
from flowctl.model.calls.messages import Message
from flowctl.model.networks.flow import Socket
from flowctl.planning import socket_state
from flowctl.process.time_scale import scaled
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
"""Seconds after which the oldest values of a join are read again: a restore may have added older ones."""
_TIMEOUTS_SHARE = 3.0
"""Seconds for which one socket may delay the others while many of its values time out."""
EXPIRED_AT_ONCE = 200
"""Messages at the beginning of a queue that are checked for `expires`."""
_REST_FACTOR = 10
"""A queue is read for at most about a tenth of the time."""


@dataclass(slots=True)
class _Watched:
    """What is known of a queue that contains messages."""

    count: int = 0
    change: int = 0
    """The latest change by a user, who may have removed as many messages as have arrived."""
    due: float = inf
    rests_until: float = -inf
    seen: set[str] = field(default_factory=set)


class UnrunCalls:
    """The queues that were read in one term."""

    def __init__(self, control: Control, flow_cache: FlowCache) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._watched: dict[str, _Watched] = {}
        self._undisturbed_at = -inf
        self._orphans: set[str] = set()
        self._expiries: dict[str, tuple[int, datetime]] = {}
        """The length of each queue that `_expire` has read, and when its next message expires."""
        self._revision = -1
        self._search_at = -inf
        self._joins_revision = -1
        self._joins: list[tuple[float, Socket]] = []
        """The sockets whose joins have a timeout, and when their values are read next."""
        self._cancellation, self._cancelled_at = 0, inf
        """The position of the last cancellation, and when the queues are searched for the cancelled calls."""

    def run(self) -> int:
        """End the calls in queues that have changed; return the number of queues that were read."""
        control = self._control
        model = self._flow_cache.fresh()
        self._end_cancelled(model)
        self._end_overdue_values(model)
        self._expire(model)
        expiring = {spec.dead_letter for spec in model.queues if spec.dead_letter}
        names = expiring | self._find_orphans(model)
        depths = backlog.depths(control, sorted(names)) if names else {}
        counts = {
            name: count
            for name, depth in depths.items()
            if (count := depth.waiting + depth.delayed)
        }
        self._orphans &= {name for name, depth in depths.items() if depth.total}
        self._note_changes(counts)
        now = control.clock.monotonic()
        due = [
            name
            for name, watched in self._watched.items()
            if now >= max(watched.due, watched.rests_until, self._undisturbed_at)
        ]
        for name in due:
            self._read(name, self._watched[name])
        return len(due)

    def _note_changes(self, counts: dict[str, int]) -> None:
        """Decide from the lengths of the queues when they are read."""
        now = self._control.clock.monotonic()
        if any(counts.get(name, 0) < watched.count for name, watched in self._watched.items()):
            self._undisturbed_at = now + COMMAND_PAUSE
        self._watched = {name: self._watched.get(name) or _Watched() for name in counts}
        latest = self._control.store.journal.entries(limit=1) if counts else []
        change = latest[0].id if latest else 0
        for name, watched in self._watched.items():
            if counts[name] > watched.count and name.endswith(DEAD):
                watched.due = now
            elif (counts[name], change) != (watched.count, watched.change):
                watched.due = min(watched.due, now + COMMAND_PAUSE)
            watched.count = counts[name]
            watched.change = change

    def _end_cancelled(self, model: CachedFlows) -> None:
        """After cancellations, end those calls whose processor receives no messages now."""
        control = self._control
        now = self._control.clock.monotonic()
        if model.revision != self._revision:  # each cancellation changes it
            position = control.store.traffic.cancels.last_cancellation()
            if position > self._cancellation:
                self._cancellation = position
                self._cancelled_at = now + CANCELLED_AFTER
        if now < self._cancelled_at:
            return
        for queue in queues.count_waiting(control, self._unserved(model, model.consumers)):
            unrun_calls.end_cancelled(
                control, QueueName(queue), queues.browse(control, QueueName(queue))
            )
        self._cancelled_at = inf

    def _end_overdue_values(self, model: CachedFlows) -> None:
        """End the values whose joins have timed out; a socket is read only when its oldest value is due."""
        monotonic = self._control.clock.monotonic
        if model.revision != self._joins_revision:
            self._joins_revision = model.revision
            self._joins = [(-inf, socket) for socket in model.sockets if socket.spec.join.timeout]
        for index, (due, socket) in enumerate(self._joins):
            end = monotonic() + _TIMEOUTS_SHARE
            left = 0.0
            if due > monotonic():
                continue
            while not left and monotonic() < end:
                left = unrun_calls.end_overdue_values(self._control, socket)
            self._joins[index] = monotonic() + min(left, scaled(JOINS_INTERVAL)), socket

    def _unserved(self, model: CachedFlows, names: Collection[str]) -> list[str]:
        """Return those of these queues from which no worker receives messages now."""
        if not names:
            return []
        processors = self._control.store.flows.processors()
        by_key = {(processor.network, processor.name): processor for processor in processors}
        unserved = []
        for name in names:
            processor = by_key.get(model.consumers[name])
            if processor is None or not socket_state.takes_messages(processor, model.targets[name]):
                unserved.append(name)
        return unserved

    def _expire(self, model: CachedFlows) -> None:
        """End the first messages with `expires` in queues from which no worker takes them."""
        control = self._control
        now = self._control.clock.now()
        names = model.consumers.keys() & model.expiring
        depths = control.broker.depth(names) if names else {}
        filled = [name for name, depth in depths.items() if depth.ready]
        before = self._expiries
        self._expiries = {}
        for name in self._unserved(model, filled):
            count, due = before.get(name, (0, now))
            if count != depths[name].ready or due <= now:
                first = control.broker.peek(name, limit=EXPIRED_AT_ONCE)
                if late := [item for item in first if item.expires and item.expires <= now]:
                    unrun_calls.expire(control, QueueName(name), late)
                times = [item.expires for item in first if item.expires]
                due = min([*times, now + timedelta(seconds=REREAD_AFTER)])
            self._expiries[name] = depths[name].ready, due

    def _find_orphans(self, model: CachedFlows) -> set[str]:
        """Return the queues without a consumer that may contain messages."""
        control = self._control
        now = self._control.clock.monotonic()
        is_changed = model.revision != self._revision
        if is_changed or now >= self._search_at:
            names = [row.name for row in orphaned_queues.rows(control, "", model.owners)]
            self._orphans = set(names) - renamed_queues.present_names(control, names).keys()
            backlog.handle_late_arrivals(control, self._orphans)
            # Workers return the messages of a removed socket a moment later.
            self._search_at = now + (COMMAND_PAUSE if is_changed else scaled(ORPHANS_INTERVAL))
            self._revision = model.revision
        return self._orphans

    def _read(self, name: str, watched: _Watched) -> None:
        began = self._control.clock.monotonic()
        is_dead = name.endswith(DEAD)
        seen: list[str] = []
        end = unrun_calls.end_expired if is_dead else unrun_calls.end_orphaned
        end(self._control, QueueName(name), self._pages(name, watched.seen, seen))
        now = self._control.clock.monotonic()
        watched.seen = set(seen)
        watched.rests_until = now + _REST_FACTOR * (now - began)
        if len(seen) < watched.count:  # RabbitMQ hides the messages that a command is reading
            watched.due = now + COMMAND_PAUSE
        else:
            watched.due = now + REREAD_AFTER

    def _pages(self, name: str, earlier: set[str], seen: list[str]) -> Iterator[list[Message]]:
        """Yield the messages of a queue, except `earlier` ones whose records have expired or were deleted."""
        for page in queues.browse(self._control, QueueName(name)):
            seen.extend(message.id for message in page)
            known = [message.id for message in page if message.id in earlier]
            skipped = set(known) - self._control.store.traffic.retries.find_requeued(known)
            yield [message for message in page if message.id not in skipped]
