"""Takes held calls from the database while the worker has room for them.

The calls of a socket with `limit`, `fair` or `debounce` are stored as held calls first. The
worker's main thread states in a `Demand` how many calls it has room for. `HeldCallFeed` takes them,
in the committer's thread.

Only one worker of a processor, the *intake*, consumes the queues of these sockets and stores the
calls: two workers would store neighbouring messages in any order. The intake has a separate lease.
All workers take calls. Each worker takes them under one lease, so the places of a dead worker
become free.
"""

import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from math import inf

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.duplicates import LEASE, RENEWED_WITHIN
from agentd.worker.intake.partition_demand import Demand, held_lengths, intake_queues
from flowctl.base.failpoints import reach
from flowctl.model.addresses import QueueName, socket_of, whole_queue
from flowctl.model.calls.held_calls import HeldCall, LimitPlace, Room, TakenCall
from flowctl.model.calls.messages import LOW, Message, rank_of
from flowctl.model.cluster.placement import Assignment
from flowctl.model.ids import CallId, new_id
from flowctl.model.networks.flow import SocketSpec
from flowctl.services.control import Control

BUSY_POLL = 0.04
"""Seconds between checks for calls that other workers have made ready, while any are held."""
IDLE_POLL = 0.25
"""The same while none are held."""
CHECK_INTERVAL = 1.0
"""Seconds between checks of leases."""
SHORTEST_PAUSE = 0.005
SWITCH_INTERVAL = 0.0005
"""Seconds for which the committer waits for other threads after each of its many statements.

Python's default is 5 ms.
"""
HANDOVER = 0.25
"""Seconds for which a former intake may still store or return what it has received."""


class HeldCallFeed:
    """Stores and takes the held calls of a worker.

    Only `is_needed` may be read by another thread.
    """

    def __init__(
        self,
        control: Control,
        worker: str,
        run: Callable[[list[TakenCall]], None],
        set_intake: Callable[[frozenset[QueueName]], None],
        count_unread: Callable[[list[QueueName]], None],
    ) -> None:
        self._control = control
        self._worker = worker
        self._run = run
        self._set_intake = set_intake
        self._demand = Demand()
        self.is_needed = False
        """Whether the worker must not end as idle: no message would start one for held calls."""
        self.due = inf
        """The monotonic time at which `feed` has something to do without an event."""
        self._assignment: Assignment | None = None
        self._sockets: dict[QueueName, SocketSpec] = {}
        """Those with partitions, and those that still have calls from a removed limit."""
        self._former_sockets: set[QueueName] = set()
        """The sockets that are paused, and those that it had before.

        Calls may have been stored and taken under a former name.
        """
        self._saturated: Collection[str] = ()
        self._lease = CallId(new_id())
        self._taken: dict[int, LimitPlace] = {}
        self._has_returns = False
        """Whether calls that are not in `_taken` may run under the lease."""
        self._leases_checked_at = self._lease_renewed_at = -inf
        self._lapsed: dict[tuple[str, int | None], float] = {}
        """Since when each lease of another worker is seen with this expiry."""
        self._intake = _Intake(control, worker)
        self._consumed_queues: frozenset[QueueName] = frozenset()
        self._max_lengths: dict[QueueName, int] = {}
        self._unread = _Unread(count_unread)

    def set_demand(self, demands: Sequence[Demand]) -> None:
        """Follow the last of these."""
        self._demand = demands[-1]
        self.due = 0.0
        for demand in demands:
            self._unread.follow(demand)

    def set_unread(self, counts: Sequence[list[QueueName]]) -> None:
        """Report the queues in which `count_unread` has found messages.

        Those received until then are stored.
        """
        assignment = self._demand.assignment
        now = self._control.clock.monotonic()
        is_elsewhere = (
            assignment is not None and assignment.workers > 1 and not self._intake.is_open
        )
        # A queue at its `max_length` is read only after lower calls have made room.
        filled = [queue for queue in counts[-1] if whole_queue(queue) not in self._max_lengths]
        self._unread.report(filled, now, is_elsewhere=is_elsewhere)
        self.due = 0.0

    def hold(self, holds: Sequence[tuple[ActiveCall, HeldCall]]) -> list[ActiveCall]:
        """Store calls of sockets with partitions; return those that have run already."""
        sockets: dict[QueueName, SocketSpec] = {
            held.socket: call.route.socket.spec for call, held in holds
        }
        repeats = [
            call.message.id for call, _ in holds if call.may_be_duplicate or call.may_be_held
        ]
        for call, _ in holds:  # after an outage, the committer repeats this step
            call.may_be_held = True

        paused = {held.socket for call, held in holds if call.route.socket.paused}
        ended = self._control.store.traffic.partitions.hold(
            sockets, [held for _, held in holds], repeats, paused=paused
        )
        # The limit may have changed since these calls were admitted.
        changed = [
            name
            for name, spec in sockets.items()
            if self._sockets.get(name, spec).limit != spec.limit
        ]
        if changed and self._assignment:
            self._regroup(self._assignment, changed)

        self._sockets = {
            name: sockets[name] for name in sockets.keys() - self._former_sockets
        } | self._sockets
        self.is_needed = bool(self._sockets)
        self.due = 0.0
        return [call for call, _ in holds if call.message.id in ended]

    @property
    def has_taken(self) -> bool:
        """Whether this worker has calls that it took."""
        return bool(self._taken)

    def give_back(self, places: Sequence[LimitPlace]) -> None:
        """Let any worker take these calls again, which were not started."""
        self.forget(places)
        self._has_returns = True

    def forget(self, places: Iterable[LimitPlace | None]) -> None:
        """Make room for further calls."""
        for place in filter(None, places):
            self._taken.pop(place.seq, None)
            self.due = 0.0

    def end(self, calls: Sequence[ActiveCall]) -> None:
        """Free the places of those calls that were taken, though they had an outcome."""
        if places := [call.place for call in calls if call.place]:
            self._control.store.traffic.partitions.end(places)
            self.forget(places)

    def feed(self, saturated: Collection[str], *, is_storing: bool) -> list[Message]:
        """Do what is due; return the messages of calls that were superseded.

        No calls are taken for the sockets `saturated`, whose outputs wait for a queue.
        """
        self._saturated = saturated
        demand = self._demand
        now = self._control.clock.monotonic()
        if demand.assignment is not self._assignment and demand.assignment:
            self._assign(demand.assignment)

        self._intake.update(demand, now, is_storing=is_storing)
        self.due = min(self._intake.due, self._unread.count(now))
        if self.follow_intake():
            self.due = min(self.due, now + BUSY_POLL)

        if self._has_returns and (specs := self._known_sockets()):
            self._control.store.traffic.partitions.give_back(specs, self._lease, self._taken)
            self._has_returns = False

        # The running call of a paused socket needs its lease.
        if not (self._sockets or self._taken):
            return []

        if now - self._leases_checked_at >= CHECK_INTERVAL:
            self._check_leases(now)
        self.due = min(self.due, self._leases_checked_at + CHECK_INTERVAL)

        return self._take(demand, now) if demand.accepts and self._sockets else []

    def _known_sockets(self) -> dict[QueueName, SocketSpec | None]:
        """Return the sockets whose calls may run under the lease, with the specs that are known."""
        assigned = self._assignment.sockets if self._assignment else ()
        specs = {socket.queue: socket.spec for socket in assigned}
        return {**{name: specs.get(name) for name in self._former_sockets}, **self._sockets}

    def follow_intake(self) -> set[QueueName]:
        """Consume the queues of the intake, except those at their `max_length`; return those."""
        queues = self._intake.queues if self._intake.is_open else frozenset()
        full: set[QueueName] = set()
        if queues and self._max_lengths:
            full = self._control.store.traffic.partitions.full_queues(self._max_lengths)
            queues = frozenset(queue for queue in queues if whole_queue(queue) not in full)
        if queues != self._consumed_queues:
            self._consumed_queues = queues
            self._set_intake(queues)
        return full

    def close(self) -> None:
        """End the leases."""
        self._intake.release()
        if self._lease_renewed_at > -inf:
            self._control.store.traffic.owners.release(self._worker, [self._lease])

    def _assign(self, assignment: Assignment) -> None:
        """Follow a new assignment: choose the sockets whose held calls this worker takes."""
        partitions = self._control.store.traffic.partitions
        specs = {socket.queue: socket.spec for socket in assignment.served_sockets}
        used = partitions.backlog(specs)
        sockets: dict[QueueName, SocketSpec] = {
            name: spec for name, spec in specs.items() if spec.has_partitions or name in used
        }
        if used and sockets != self._sockets:
            self._regroup(assignment, used)
            partitions.apply_changes(used)

        paused = {socket.queue for socket in assignment.sockets if socket.paused}
        self._former_sockets = (self._former_sockets | self._sockets.keys() | paused) - specs.keys()

        self._assignment = assignment
        self._sockets = sockets
        self._max_lengths = held_lengths(assignment)
        self._has_returns = self._lease_renewed_at > -inf  # under a new name, perhaps

        self.is_needed = bool(sockets)
        if sockets:
            sys.setswitchinterval(SWITCH_INTERVAL)

    def _regroup(self, assignment: Assignment, names: Collection[QueueName]) -> None:
        """Put the calls of these sockets under the limits of an assignment."""
        sockets = [
            one for one in assignment.served_sockets if one.queue in names and one.spec.limit
        ]
        if sockets:
            self._control.store.traffic.partitions.regroup(
                {socket.queue: socket.spec for socket in sockets},
                {socket.queue: socket.task.arguments for socket in sockets if socket.task},
            )

    def _check_leases(self, now: float) -> None:
        """Renew this lease, and recover the calls of workers that lost theirs or are paused."""
        traffic = self._control.store.traffic
        if now - self._lease_renewed_at >= LEASE / 4:
            traffic.owners.lease(self._worker, [self._lease], LEASE)
            self._lease_renewed_at = now

        paused = traffic.partitions.paused_partners(self._sockets)
        lapsed = traffic.partitions.lapsed_leases(sockets := [*self._sockets, *paused])
        self._lapsed = {key: self._lapsed.get(key, now) for key in lapsed.items()}

        # After an outage of the database, living workers get time to renew theirs.
        if over := [
            lease
            for (lease, until), since in self._lapsed.items()
            if until is None or now - since >= RENEWED_WITHIN
        ]:
            traffic.partitions.recover(sockets, over)

        if not (paused and traffic.partitions.free_places_of(paused, self._sockets)):
            self._leases_checked_at = now

    def _take(self, demand: Demand, now: float) -> list[Message]:
        """Take calls that are ready, and set when to look again; return superseded messages."""
        partitions = self._control.store.traffic.partitions
        sockets = self._sockets
        rooms = self._rooms(demand)
        outlook = partitions.outlook(sockets)

        is_limited = any(spec.has_partitions for spec in sockets.values())
        has_peers = demand.assignment is not None and demand.assignment.workers > 1
        # The agent of an idle deployment takes messages out of their order.
        self.is_needed = bool(outlook.used) or (
            is_limited and (has_peers or not self._intake.is_open)
        )

        is_due = outlook.due_in is not None and outlook.due_in <= 0
        if not is_due and all(outlook.ready.isdisjoint(names) for names, _ in rooms):
            if rooms and (has_peers or any(map(_is_freed_elsewhere, sockets.values()))):
                self.due = min(self.due, now + (BUSY_POLL if outlook.used else IDLE_POLL))
            if outlook.due_in is not None:
                self.due = min(self.due, now + max(SHORTEST_PAUSE, outlook.due_in))
            if not (is_limited or outlook.used):
                self._sockets = {}
            return []

        self._has_returns = True  # if the answer is lost
        taken = partitions.take(sockets, self._lease, rooms, rank=self._unread.rank)
        is_held_back = self._unread.queues and not taken.calls
        self._has_returns = False
        self.due = now + (BUSY_POLL if is_held_back else SHORTEST_PAUSE)
        reach("worker.taken")

        # It still has those that it lost with its lease, and took again.
        if calls := [call for call in taken.calls if call.place.seq not in self._taken]:
            self._taken |= {call.place.seq: call.place for call in calls}
            self._run(calls)
            last = calls[-1].place.socket
            sockets[last] = sockets.pop(last)  # the others go first next time
        return taken.superseded

    def _rooms(self, demand: Demand) -> list[Room]:
        """Return the room for further calls, of each socket with its own lane and of the others."""
        lanes: dict[str, list[QueueName]] = {}
        for socket in self._sockets:
            name = socket_of(socket)
            if name not in self._saturated:
                lanes.setdefault(name if name in demand.max_taken_by_socket else "", []).append(
                    socket
                )

        held: Counter[str] = Counter(place.socket for place in self._taken.values())
        rooms = [
            (
                sockets,
                demand.max_taken_by_socket.get(lane, demand.max_taken)
                - sum(held[name] for name in sockets),
            )
            for lane, sockets in lanes.items()
        ]
        return [(sockets, free) for sockets, free in rooms if free > 0]


def _is_freed_elsewhere(socket: SocketSpec) -> bool:
    """Return whether the commits of other sockets can free places in the limit of a socket."""
    return bool(socket.limit and (socket.limit.name or socket.limit.covers_composition))


class _Unread:
    """The queues of higher priorities that were filled before a start or resume.

    Lower calls wait until they are stored.
    """

    def __init__(self, count: Callable[[list[QueueName]], None]) -> None:
        self._count = count
        self._count_at = inf
        self._ranks: dict[QueueName, int] = {}
        self.queues: list[QueueName] = []
        self._filled: list[QueueName] = []
        """Those of the last report."""

    @property
    def rank(self) -> int:
        """That of the lowest calls that may be taken."""
        return min((self._ranks[queue] for queue in self.queues), default=rank_of(LOW))

    def follow(self, demand: Demand) -> None:
        """Assume messages in all queues when the worker begins to accept them."""
        ranks = intake_queues(demand.assignment if demand.accepts else None)
        if ranks != self._ranks:
            lowest = max(ranks.values(), default=0)
            self.queues = self._filled = [queue for queue, rank in ranks.items() if rank < lowest]
            self._ranks = ranks
            self._count_at = 0.0

    def count(self, now: float) -> float:
        """Request a count if one is due; return when the next is."""
        if self.queues and now >= self._count_at:
            self._count_at = inf
            self._count(self.queues)
        return self._count_at if self.queues else inf

    def report(self, filled: list[QueueName], now: float, *, is_elsewhere: bool) -> None:
        """Keep the filled queues.

        If another worker is the intake, it gets time to store their last messages.
        """
        kept = {*filled, *self._filled} if is_elsewhere else filled
        self.queues = [queue for queue in self.queues if queue in kept]
        self._filled = filled
        self._count_at = now + (HANDOVER if is_elsewhere else BUSY_POLL)


class _Intake:
    """The right to consume the queues of the sockets with partitions."""

    def __init__(self, control: Control, worker: str) -> None:
        self._control = control
        self._worker = worker
        self.is_open = False
        self.due = inf
        self._id = CallId("")
        """That of the lease; empty while this worker does not have it."""
        self.queues: frozenset[QueueName] = frozenset()
        self._since = 0.0
        """When it got the lease, or stopped consuming."""
        self._opens_at = inf

    def update(self, demand: Demand, now: float, *, is_storing: bool) -> None:
        """Get, keep or release the lease."""
        queues = frozenset(intake_queues(demand.assignment if demand.accepts else None))
        if queues != self.queues:
            self.due = now + HANDOVER if self.is_open else now
            self.queues = queues
            self.is_open = False
            self._since = now
            self._opens_at = inf

        if now < self.due:
            return

        if queues and demand.assignment:
            self._acquire(demand.assignment, now)
        elif is_storing:
            self.due = now + HANDOVER
        else:
            self.due = inf
            self.release()

    def _acquire(self, assignment: Assignment, now: float) -> None:
        """Get or renew the lease, and open the intake once its former holder has finished."""
        name = CallId(f"intake-{assignment.processor.id}")
        if not self._control.store.traffic.owners.lease(self._worker, [name], LEASE):
            self.is_open = False
            self._id = CallId("")
            self._opens_at = inf
            self.due = now + CHECK_INTERVAL
            return
        if not self._id:
            self._id = name
            self._since = now
        if self._opens_at == inf and (self._is_alone() or now - self._since >= LEASE):
            self._opens_at = now + (HANDOVER if assignment.workers > 1 else 0.0)
        self.is_open = now >= self._opens_at
        self.due = now + (LEASE / 4 if self.is_open else BUSY_POLL)

    def _is_alone(self) -> bool:
        """Return whether the broker has requeued former consumers' messages, which come first."""
        depths = self._control.broker.depth(self.queues).values()
        return not any(depth.consumers or depth.unacked for depth in depths)

    def release(self) -> None:
        """Let another worker be the intake."""
        if self._id:
            self._control.store.traffic.owners.release(self._worker, [self._id])
            self._id = CallId("")
