"""Applies the decision of `intake/prefetch.py` to the lanes of a worker."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from math import inf

from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.joins import is_gathered
from agentd.worker.commit.long_calls import CLAIMED_AFTER
from agentd.worker.executors.executor import EndedCall
from agentd.worker.executors.sides import Sides
from agentd.worker.intake.admission import Admission
from agentd.worker.intake.consumer import (
    GATHERS,
    MAX_GATHERED,
    Consumer,
    Tag,
    Windows,
    kind_of_lane,
    rank_of_lane,
    ranked_lane,
)
from agentd.worker.intake.partition_demand import Demand, PartitionIntake
from agentd.worker.intake.prefetch import Holding, Load, decide, has_room, is_outdated, stays_singly
from agentd.worker.intake.rated_gathers import RatedGathers
from agentd.worker.intake.task_turns import LaneTurns
from agentd.worker.intake.triage import Triage, lane_of
from flowctl.model.addresses import QueueName
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HeldCall
from flowctl.model.calls.messages import PRIORITIES, rank_of
from flowctl.model.cluster.placement import Assignment

_RATE_SECONDS = 0.5
"""Seconds of a rate for which calls are held; the worker decides at least so often."""
_FEW = 2
_BEING_CHECKED = (CallState.LOOKING_UP, CallState.COUNTING)
_HELD = "held"
"""Counts as the lane of calls that were taken from the database."""


class PrefetchControl:
    """Reads the state of a worker, and sets its prefetch; used under the worker's `LoopLock`."""

    def __init__(
        self,
        sides: Sides,
        admission: Admission,
        triage: Triage,
        consumer: Consumer,
        partitions: PartitionIntake,
        in_flight: Collection[ActiveCall],
    ) -> None:
        self.holding = Holding()
        self.is_open = False
        """Whether further calls may arrive now or soon."""
        self.due = inf
        """When `apply` must be called."""
        self._sides = sides
        self._admission = admission
        self._triage = triage
        self._consumer = consumer
        self._partitions = partitions
        self._in_flight = in_flight
        self._lane_turns = LaneTurns()
        self._rated_gathers = RatedGathers()
        self._counted = 0
        self._has_call_without_delivery = False
        """The end of such a call frees no prefetch at the broker."""
        self._lost_tags: set[Tag] = set()
        """The deliveries that running calls had when the connection was lost."""
        self._void_tags: set[Tag] = set()
        """Those of them whose messages have not returned to this worker."""
        self._is_limited = True
        """Whether something else than the decision limits the prefetch."""
        self._has_stuck_gathers = False

    @property
    def may_linger(self) -> bool:
        """Whether enough calls are held that the next can be fetched after a later commit."""
        return not self.holding.singly or len(self._admission.waiting) > _FEW

    def note_received(self, calls: Iterable[ActiveCall]) -> None:
        """Count calls against the turns of their queues."""
        if self.holding.singly:
            for call in calls:
                self._consumer.turns.note_received(call.route.queue)

    def note_ended(self, ended: Iterable[EndedCall]) -> None:
        """Count how long calls took."""
        if self.holding.singly:
            for call, outcome in ended:
                self._consumer.turns.note_ended(call.route.queue, outcome.duration)
        self.note_change()

    def note_held(self, calls: Iterable[HeldCall]) -> None:
        """Count events, waits and approvals as calls without duration: they need no executor."""
        if durations := [0.0 for call in calls if call.reason in UNTIL_DECIDED]:
            self._sides.stable.recent.add(durations, self._admission.clock.monotonic())

    def note_returned(self, calls: Iterable[ActiveCall]) -> None:
        """Reserve the next slots for the lanes of calls that have waited in vain."""
        is_behind = self._admission.backlogs.is_behind_backlog
        lanes = [self._lane_of(call) for call in calls if not is_behind(call)]
        self._lane_turns.note_returned(filter(None, lanes), self._admission.clock.monotonic())

    def note_change(self) -> None:
        """Note that calls have arrived, started or ended."""
        recent = self._sides.stable.recent
        has_others = self._has_call_without_delivery or self._admission.canary
        if has_others or (is_outdated(self.holding, recent, self._counted) and self._may_differ()):
            self.due = 0.0

    def _may_differ(self) -> bool:
        """Return whether the prefetch depends on the calls that are here now."""
        stable = self._sides.stable
        slots = self.holding.slots
        if self._is_limited or not self._has_room(slots) or stable.slots() != slots:
            return True
        return not stays_singly(self.holding, stable.recent)

    def _has_room(self, slots: int) -> bool:
        """Return whether slots are free, and no lane or rate takes its limit from the calls."""
        admission = self._admission
        has_lanes = self._consumer.has_lanes or self._triage.separate or admission.has_partitions
        has_rates = admission.rate.per_second or admission.slow_rates.all
        return has_room(len(self._in_flight), slots) and not (has_lanes or has_rates)

    def apply(
        self,
        assignment: Assignment | None,
        demand: Callable[[Demand], None],
        *,
        accepts: bool,
        most: int,
    ) -> bool:
        """Set the prefetch of all lanes, up to `most`; return whether waiting calls must return."""
        admission = self._admission
        holding = self.holding = self._decide()
        # Without the parameters of its task, a join would be complete with its first value.
        self.is_open = accepts and self._partitions.has_loaded and holding.slots > 0

        running = self._sides.in_use.running_calls()
        self._has_call_without_delivery = any(map(self._lacks_delivery, running))
        now = admission.clock.monotonic()
        by_rate = self._prefetch_by_rate(len(running) + self._sides.extra, now)
        most = min(most, by_rate) if self.is_open else 0
        self._is_limited = most < holding.calls or not self.is_open

        self._update_lane_turns(running)
        of_gathers = self._prefetch_of_gathers(running, by_rate, now)
        by_lane = of_gathers | self._prefetch_by_lane(running, most)
        self.due = min(
            holding.review_at,
            self._lane_turns.expires_at,
            admission.slow_rates.pause_end(now),
            self._rated_gathers.due,
        )
        of_intake = self._partitions.prefetch_by_lane(accepts=accepts)
        in_bulk = {GATHERS, *admission.batch_tasks}
        singly = {lane for lane in by_lane if holding.singly and kind_of_lane(lane) not in in_bulk}
        for_ended = 0 if holding.singly else min(most, holding.spare) // 4
        windows = Windows(by_lane | of_intake, accepts, singly, for_ended, holding.slots == 1)
        self._consumer.set_prefetch(windows, self._deliveries_of_blocked(running))

        # Without a free slot, no delivery shows a backlog.
        is_full = holding.singly and len(running) >= holding.slots
        admission.backlogs.set_prefetch(0 if is_full else min(most, holding.calls))

        taken = min(by_lane.pop(_HELD), holding.taken + self._sides.extra)
        desired = Demand(assignment, accepts, taken, by_lane)
        if not admission.has_partitions:  # a job for the committer would end the lingering
            desired = Demand(assignment, accepts)
        if changed := self._partitions.change(desired):
            demand(changed)

        return self._note_surplus() or not accepts

    def note_disconnection(self, running: Iterable[ActiveCall]) -> None:
        """Remember the deliveries that the broker no longer counts."""
        self._lost_tags = {tag for call in running for tag in call.tags[:1]}

    def _note_surplus(self) -> bool:
        """Return whether the waiting calls are too many or too old, and note their lanes."""
        # Another message has taken the room for a redelivery, and would return again and again.
        if self._lost_tags and self.holding.is_stuck and self._admission.waiting:
            self._void_tags = self._lost_tags
            self._lost_tags = set()
            self.due = 0.0

        if self.holding.is_stuck or self.holding.returns_waiting:
            self.note_returned(self._admission.waiting)
            return True
        return self._rated_gathers.has_surplus or self._has_overdue_calls()

    def _prefetch_by_rate(self, running: int, now: float) -> int:
        """Return how many calls the rate of the processor lets the worker hold."""
        slow_rates = self._admission.slow_rates
        slow_rates.changes_prefetch = False
        if slow_rates.of_processor:
            return slow_rates.of_processor.max_prefetch(running, now)
        return self._admission.rate.max_prefetch(running, _RATE_SECONDS)

    def _update_lane_turns(self, running: Sequence[ActiveCall]) -> None:
        if (lane := self._lane_turns.next_lane) is None:
            return

        arriving = (call for call in self._in_flight if call.state in _BEING_CHECKED)
        is_unused = len(running) < self.holding.slots and lane not in map(self._lane_of, arriving)
        started = [(self._lane_of(call), call.started) for call in running]
        self._lane_turns.update(started, self._admission.clock.monotonic(), is_unused=is_unused)

    def _decide(self) -> Holding:
        stable = self._sides.stable
        backlogs = self._admission.backlogs
        waiting = [call for call in self._admission.waiting if not is_gathered(call)]
        has_gathered = len(waiting) < len(self._admission.waiting)
        if backlogs.is_used:
            waiting = [call for call in waiting if not backlogs.is_behind_backlog(call)]

        by_lane = Counter((lane_of(call.route), call.route.rank) for call in waiting)
        starts = (count // stable.batch_size(lane) for (lane, _), count in by_lane.items())
        shared_mean = stable.pace.mean if stable.pace.known else inf
        slots = stable.slots()
        load = Load(
            now=self._admission.clock.monotonic(),
            slots=slots,
            started=[call.started for call in stable.running_calls()],
            waiting=max(starts, default=0),
            waiting_since=min((call.delivered for call in waiting), default=inf),
            shared_mean=shared_mean if stable.pool.limit else None,
            has_room=self._has_room(slots),
        )

        holding = decide(load, stable.recent, self.holding)
        if not holding.singly:  # in bulk, the queues get equal shares
            self._consumer.turns.clear()
        self._counted = stable.recent.count
        self._has_stuck_gathers = holding.is_stuck and (self._has_stuck_gathers or has_gathered)
        return holding

    def _prefetch_by_lane(self, running: Sequence[ActiveCall], most: int) -> dict[str, int]:
        # No slot is free between two batches, so other lanes need a spare call to compete.
        least_spare = int(self._sides.stable.has_batches and not self.holding.is_stuck)
        spare = max(self.holding.spare, least_spare) + self._sides.extra
        holding = self.holding._replace(spare=spare)

        by_lane = Counter(map(self._lane_of, running))
        owed = self._lane_turns.next_lane

        prefetch = {}
        for lane in (_HELD, *self._consumer.call_lanes(self._triage.separate)):
            socket = kind_of_lane(lane)
            yields = owed not in (None, lane) and rank_of_lane(lane) >= rank_of_lane(owed or lane)
            calls = min(most, max(0, holding.of_lane(lane, by_lane) - yields))
            if socket in self._triage.separate:
                calls = self._prefetch_of_socket(socket, calls, running, most, yields=yields)
            prefetch[lane] = calls
        return prefetch

    def _prefetch_of_gathers(
        self, running: Sequence[ActiveCall], by_rate: int, now: float
    ) -> dict[str, int]:
        """Return the prefetch of the lanes of gathers; the processor's rate allows `by_rate`."""
        admission = self._admission
        most = MAX_GATHERED if self.is_open and not self._has_stuck_gathers else 0
        if not (admission.socket_rates or admission.rate.per_second or admission.slow_rates.all):
            self._rated_gathers = RatedGathers()
            return {GATHERS: most}

        def of_calls(socket: str) -> int:
            limit = min(by_rate, MAX_GATHERED)
            return admission.max_prefetch_of_socket(socket, running, limit, _RATE_SECONDS)

        by_socket = self._rated_gathers.prefetch(admission, now, of_calls)
        # While a slow rate pauses, a call that it gave back would return at once.
        most = most if by_rate else 0
        for socket, rate in admission.slow_rates.of_sockets.items():
            if now < rate.paused_until:
                by_socket[socket] = 0

        return {GATHERS: most} | {
            ranked_lane(f"{GATHERS}:{socket}", rank_of(priority)): min(most, values)
            for socket, values in by_socket.items()
            for priority in PRIORITIES
        }

    def _lane_of(self, call: ActiveCall) -> str:
        """Return the lane whose prefetch counts a call; empty if none does."""
        call = call.members[0] if call.members else call
        if call.place:
            return call.route.socket.name if call.route.has_lane else _HELD
        tags = () if self._lacks_delivery(call) else call.tags[:1]
        return self._consumer.lane_of(tags[0]) if tags else ""

    def _lacks_delivery(self, call: ActiveCall) -> bool:
        """Return whether a running call is acknowledged, or has lost its message."""
        return call.state is CallState.CLAIMED or not self._void_tags.isdisjoint(call.tags[:1])

    def _prefetch_of_socket(
        self, socket: str, calls: int, running: Sequence[ActiveCall], most: int, *, yields: bool
    ) -> int:
        """Return the prefetch of a socket with a separate lane, of which `calls` could start."""
        # A batch fills while the slots are busy, but not behind long calls or out of its turn.
        batches = 0 if self.holding.is_stuck or yields else min(most, self.holding.calls)
        for_batches, in_batches = self._sides.batch_prefetch(socket, batches)
        by_rate = self._admission.max_prefetch_of_socket(socket, running, most, _RATE_SECONDS)
        if not by_rate:  # the place of a batch that ends must not go to further calls
            return 0
        return min(calls if for_batches is None else for_batches, by_rate + in_batches)

    def _has_overdue_calls(self) -> bool:
        """Return whether a call of a canary or of a low priority nears the broker's ack timeout."""
        admission = self._admission
        if admission.canary and admission.canary.is_overdue(admission.now):
            return True
        if not (admission.waiting and admission.backlogs.is_used):
            return False
        return admission.clock.monotonic() - admission.waiting[-1].delivered > CLAIMED_AFTER

    def _deliveries_of_blocked(self, running: Sequence[ActiveCall]) -> list[tuple[QueueName, Tag]]:
        """Return those of blocked sockets, except of running calls, which their lane counts."""
        if not (blocked := self._triage.blocked):
            return []

        counted = set(map(id, running))
        return [
            (call.route.queue, tag)
            for call in self._in_flight
            if call.route.socket.name in blocked and id(call) not in counted
            for tag in call.tags.copy()  # the committer takes them
        ]
