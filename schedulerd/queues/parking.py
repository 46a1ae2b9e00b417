"""Parks the messages that the broker has in queues without a consumer, and ends their calls.

Three kinds of queues get such messages:

- The queue to which the broker moves messages after a `ttl`. It is checked in each run.
- The queue of a removed socket or plug. If that comes back, its messages are sent again.
- The dead letters, the trash and `unroutable` of 0.9.0. Its daemons declare and fill these queues
  while they run. Afterwards the queues are deleted.
"""

from math import inf

from flowctl.base.daemons.time_scale import scaled
from flowctl.errors import Refused
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    dead_queue,
    is_dead,
    is_parked,
    network_of,
    queue_of,
    whole_queue,
)
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows
from flowctl.services.networks import renamed_queues
from flowctl.services.queues import (
    backlog,
    left_queues,
    parking,
    returned_consumers,
    trash,
    unrun_calls,
)

SEARCH_INTERVAL = 30.0
"""Seconds between searches for such queues while no network changes."""
COMMAND_PAUSE = 3.0
"""Seconds that are left to the command that has removed a socket, and to the socket's workers."""


class Parking:
    """The queues that are emptied into rows, in one term."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._revision = -1
        self.search_at = -inf

        self.left: set[QueueName] = set()
        """The queues of removed sockets and plugs that had messages at the last search."""
        self._found_at: dict[QueueName, float] = {}
        """When each of these was found."""
        self._delayed: dict[QueueName, int] = {}
        """The number of their delayed and held messages when the calls of these were ended."""

        self._former: set[QueueName] = set()
        """The queues of 0.9.0 that exist at the broker."""
        self.has_older_daemons = True
        self._searches = 0
        """The searches since the networks have changed, after the first."""

    def run(self, model: CachedFlows, *, spares_expired: bool = False) -> int:
        """Park and return what is due; return the number of these messages."""
        control = self._control
        now = control.clock.monotonic()
        is_changed = model.revision != self._revision
        if searches := is_changed or now >= self.search_at:
            self._searches = 0 if is_changed else self._searches + 1
            self._search(model)
            # Workers return the messages of a removed socket a moment later.
            self.search_at = now + (COMMAND_PAUSE if is_changed else scaled(SEARCH_INTERVAL))
            self._revision = model.revision

        found_before = control.clock.monotonic() - COMMAND_PAUSE
        left = [name for name in self.left if self._found_at[name] <= found_before]
        filling = self._former if self.has_older_daemons else ()
        expired = () if spares_expired else _for_expired(model)
        names = sorted({*expired, *filling, *left})
        count = parking.park_from_broker(control, names) if names else 0
        self._end_delayed(left)

        if searches:  # also follows the change with which a socket returns
            count += returned_consumers.send_parked(control, model.consumers.__contains__)
        return count

    def is_filling(self, model: CachedFlows) -> bool:
        """Return whether there are queues that each run checks."""
        return bool(self.left or _for_expired(model) or (self.has_older_daemons and self._former))

    def _search(self, model: CachedFlows) -> None:
        control = self._control
        unowned = [row.name for row in left_queues.rows(control, "", model.owners)]
        # The messages of a renamed queue follow it to its new name.
        renamed = renamed_queues.present_names(control, unowned)
        removed = [name for name in unowned if name not in renamed and not is_parked(name)]
        backlog.handle_late_arrivals(control, removed)

        now = control.clock.monotonic()
        self.left = {
            name for name, depth in backlog.depths(control, removed).items() if depth.total
        }
        self._found_at = {name: self._found_at.get(name, now) for name in self.left}
        self._delayed = {name: self._delayed.get(name, 0) for name in self.left}

        self._search_parked(model, [name for name in unowned if is_parked(name)])
        trash.delete_unrecorded(control)

    def _search_parked(self, model: CachedFlows, unowned: list[QueueName]) -> None:
        """Find the parked queues that the broker has without need, and delete them if possible."""
        control = self._control
        renamed = control.store.renaming.history().former(filter(is_dead, model.owners))
        names = {*filter(is_dead, unowned), *renamed, *self._former}
        if (has_older_daemons := _has_older_daemons(control)) or self.has_older_daemons:
            # Each missing queue costs RabbitMQ a channel, so these are not checked for ever.
            names.update(unowned, filter(is_dead, model.owners))
            names.update(purge.queue for purge in control.store.journal.trash())

        existing = set(control.broker.depth(sorted(names - _for_expired(model))))
        self._former = existing
        if existing:
            parking.park_from_broker(control, existing)
        if self.has_older_daemons and not has_older_daemons:
            parking.complete_upgrade(control)
        self.has_older_daemons = has_older_daemons

        # Right after a change, a queue may still have the `ttl` that its recipe has lost.
        if not has_older_daemons and self._searches > 1:
            # The queue of a removed or renamed socket keeps its `ttl`, too.
            self._former = {name for name in existing if is_dead(name) and name not in model.owners}
            for name in existing - self._former:
                control.broker.delete(name)

    def _end_delayed(self, left: list[QueueName]) -> None:
        """End the calls whose messages wait in other tables for queues without a consumer."""
        control = self._control
        for name, depth in backlog.depths(control, left).items():
            count = depth.delayed + depth.held
            if count and count != self._delayed[name]:
                unrun_calls.end_waiting(
                    control, name, backlog.browse_held_and_delayed(control, name)
                )
            self._delayed[name] = count


def _for_expired(model: CachedFlows) -> set[QueueName]:
    """Return the queues to which the broker may move expired messages."""
    names = {spec.dead_letter for spec in model.queues if spec.dead_letter}
    # A queue that has got a successor keeps its former `ttl`.
    for queue in model.targets.keys() & map(whole_queue, model.switches):
        names.add(dead_queue(queue_of(network_of(queue), SocketName(model.targets[queue]))))
    return names


def _has_older_daemons(control: Control) -> bool:
    try:
        control.store.fleet.refuse_older_daemons("deleting the queues of dead letters")
    except Refused:
        return True
    return False
