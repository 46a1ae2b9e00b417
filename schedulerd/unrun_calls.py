"""Finds messages that expired or lost their consumer, and ends their calls.

Neither broker reports an expiry, so the dead letters of sockets with a `ttl` are read when they have changed.
While RabbitMQ lets a queue be read, users find it empty. So queues are read seldom, and those without a
consumer only when they have been unchanged for a while: a command may be moving their messages.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from flowctl.model.messages import Message
from flowctl.model.naming import DEAD
from flowctl.services import orphaned_queues, queue_contents, queues, renames, unrun_calls
from flowctl.services.control import Control
from schedulerd.flow_cache import CachedFlows, FlowCache

INTERVAL = 1.0
"""Seconds between runs."""
ORPHANS_INTERVAL = 30.0
"""Seconds between searches for queues without a consumer while no network changes."""
UNCHANGED_FOR = 4.0
"""Seconds for which a queue without a consumer must keep its length."""
REREAD_AFTER = 300.0
"""Seconds after which dead letters are read although no change was noticed."""
_REST_FACTOR = 10
"""A queue is read for at most about a tenth of the time."""


@dataclass(slots=True)
class _Watched:
    """What is known of a queue that contains messages."""

    state: tuple[int, int] = (0, 0)
    """Its length, and the latest change by a user, who may have replaced messages."""
    due: float = inf
    rests_until: float = -inf
    seen: set[str] = field(default_factory=set)


class UnrunCalls:
    """The queues that were read in one term."""

    def __init__(self, control: Control, flow_cache: FlowCache) -> None:
        self._control, self._flow_cache = control, flow_cache
        self._watched: dict[str, _Watched] = {}
        self._orphans: set[str] = set()
        self._revision, self._search_at = -1, -inf

    def run(self) -> int:
        """End the calls in queues that have changed; return the number of queues that were read."""
        control, model = self._control, self._flow_cache.fresh()
        expiring = {spec.dead_letter for spec in model.queues if spec.dead_letter}
        names = expiring | self._find_orphans(model)
        depths = queue_contents.depths(control, sorted(names)) if names else {}
        counts = {
            name: count for name, depth in depths.items() if (count := depth.ready + depth.delayed)
        }
        self._orphans &= {name for name, depth in depths.items() if depth.total}
        self._watched = {name: self._watched.get(name) or _Watched() for name in counts}
        latest = control.store.journal.entries(limit=1) if counts else []
        read = 0
        for name, watched in self._watched.items():
            now, state = control.clock.monotonic(), (counts[name], latest[0].id if latest else 0)
            if state != watched.state:
                watched.state, watched.due = (
                    state,
                    now + (0.0 if name in expiring else UNCHANGED_FOR),
                )
            if now >= max(watched.due, watched.rests_until):
                self._read(name, watched)
                read += 1
        return read

    def _find_orphans(self, model: CachedFlows) -> set[str]:
        """Return the queues without a consumer that may contain messages."""
        control, now = self._control, self._control.clock.monotonic()
        is_changed = model.revision != self._revision
        if is_changed or now >= self._search_at:
            names = [row.name for row in orphaned_queues.rows(control, "", model.owners)]
            self._orphans = set(names) - renames.present_names(control, names).keys()
            # Workers return the messages of a removed socket a moment later.
            self._search_at = now + (UNCHANGED_FOR if is_changed else ORPHANS_INTERVAL)
            self._revision = model.revision
        return self._orphans

    def _read(self, name: str, watched: _Watched) -> None:
        began, is_dead = self._control.clock.monotonic(), name.endswith(DEAD)
        seen: set[str] = set()
        end = unrun_calls.end_expired if is_dead else unrun_calls.end_orphaned
        end(self._control, name, self._pages(name, watched.seen, seen))
        now = self._control.clock.monotonic()
        watched.seen, watched.rests_until = seen, now + _REST_FACTOR * (now - began)
        watched.due = now + REREAD_AFTER if is_dead else inf

    def _pages(self, name: str, earlier: set[str], seen: set[str]) -> Iterator[list[Message]]:
        """Yield the messages of a queue, except `earlier` ones whose records have expired or were deleted."""
        for page in queues.browse(self._control, name):
            seen.update(message.id for message in page)
            known = [message.id for message in page if message.id in earlier]
            skipped = set(known) - self._control.store.traffic.queued_again(known)
            yield [message for message in page if message.id not in skipped]
