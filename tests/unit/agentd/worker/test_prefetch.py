"""How many calls a worker holds, with generated traffic on a simulated clock."""

import heapq
from collections import Counter, deque
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random

import pytest

from agentd.worker.intake.pace import RecentEnds
from agentd.worker.intake.prefetch import (
    LONG,
    MAX_PREFETCH,
    SHARED_LONG,
    Holding,
    Load,
    decide,
    has_room,
    is_outdated,
    stays_singly,
)
from tests.bench.ordinary.ledger import Call, busy_share, idle_share

SLOTS = 4
COMMIT = 0.005
"""Seconds from the end of a call to its acknowledgement, and from there to the next delivery."""
TICK = 0.5


@dataclass
class SimulatedWorker:
    number: int
    holding: Holding = field(default_factory=Holding)
    recent: RecentEnds = field(default_factory=RecentEnds)
    counted: int = 0
    unacked: int = 0
    started: list[float] = field(default_factory=list)
    waiting: deque[tuple[float, Call]] = field(default_factory=deque)
    review_at: float = 0.0


class Simulation:
    """Workers that follow `decide`, and one queue. A `Call` to send has its duration in `end`."""

    def __init__(self, sends: list[tuple[float, float]], workers: int) -> None:
        self.now = 0.0
        self.ended: list[Call] = []
        self.deliveries = 0
        self.largest_prefetch = 0
        self.workers = [SimulatedWorker(number) for number in range(workers)]
        self._queue: deque[Call] = deque()
        self._events: list = []
        self._order = count()

        for worker in self.workers:
            self._decide(worker)
        for at, seconds in sends:
            self._at(at, self._queue.append, Call(0, at, 0.0, seconds))

        while len(self.ended) < len(sends):
            self.now, _, act, arguments = heapq.heappop(self._events)
            act(*arguments)
            self._deliver()

    def _at(self, time: float, act, *arguments) -> None:
        heapq.heappush(self._events, (time, next(self._order), act, arguments))

    def _deliver(self) -> None:
        while self._queue and (open_ := [w for w in self.workers if w.unacked < w.holding.calls]):
            worker = open_[self.deliveries % len(open_)]
            worker.unacked += 1
            self.deliveries += 1
            self._at(self.now + COMMIT, self._receive, worker, self._queue.popleft())

    def _receive(self, worker: SimulatedWorker, call: Call) -> None:
        worker.waiting.append((self.now, call))
        self._start_waiting(worker)

    def _start_waiting(self, worker: SimulatedWorker) -> None:
        while worker.waiting and len(worker.started) < SLOTS:
            _, call = worker.waiting.popleft()
            worker.started.append(self.now)
            running = Call(0, call.sent, self.now, self.now + call.end, worker.number)
            self._at(running.end, self._end, worker, running)

        is_skipped = has_room(worker.unacked, SLOTS) and stays_singly(worker.holding, worker.recent)
        if is_outdated(worker.holding, worker.recent, worker.counted) and not is_skipped:
            self._decide(worker)

    def _end(self, worker: SimulatedWorker, call: Call) -> None:
        self.ended.append(call)
        worker.started.remove(call.start)
        worker.recent.add([call.end - call.start], self.now)
        self._at(self.now + COMMIT, self._acknowledge, worker)
        self._start_waiting(worker)

    def _acknowledge(self, worker: SimulatedWorker) -> None:
        worker.unacked -= 1

    def _review(self, worker: SimulatedWorker) -> None:
        if self.now == worker.review_at:
            self._decide(worker)

    def _decide(self, worker: SimulatedWorker) -> None:
        since = worker.waiting[0][0] if worker.waiting else inf
        load = Load(
            self.now,
            SLOTS,
            worker.started,
            len(worker.waiting),
            since,
            has_room=has_room(worker.unacked, SLOTS),
        )
        holding = worker.holding = decide(load, worker.recent, worker.holding)
        worker.counted = worker.recent.count
        self.largest_prefetch = max(self.largest_prefetch, holding.calls)

        if holding.returns_waiting:
            worker.unacked -= len(worker.waiting)
            self._queue.extendleft(call for _, call in reversed(worker.waiting))
            worker.waiting.clear()

        worker.review_at = min(holding.review_at, self.now + TICK)
        self._at(worker.review_at, self._review, worker)


@pytest.mark.parametrize("seconds", [0.001, 0.01, 0.05, 0.1, 0.25, 0.5, 2.0, 60.0])
def test_a_backlog_keeps_all_slots_busy_and_is_delivered_once(seconds: float) -> None:
    chance = Random(1)
    sends = [
        (0.0, seconds * chance.uniform(0.5, 1.5)) for _ in range(3000 if seconds < 0.01 else 600)
    ]
    simulation = Simulation(sends, workers=2)

    last_start = max(call.start for call in simulation.ended)
    assert busy_share(simulation.ended, 2 * SLOTS, last_start / 4, last_start) > 0.95
    assert simulation.deliveries < 1.1 * len(sends)


@pytest.mark.slow
@pytest.mark.parametrize("pause", [0.0, 1.0])
@pytest.mark.parametrize("seconds", [0.1, 30.0])
def test_a_batch_after_quick_calls_is_split_evenly(pause: float, seconds: float) -> None:
    quick = [(0.0, 0.0)] * 2000
    quick_end = max(call.end for call in Simulation(quick, workers=2).ended)
    simulation = Simulation(quick + [(quick_end + pause, seconds)] * 400, workers=2)

    batch = [call for call in simulation.ended if call.end > call.start]
    assert simulation.largest_prefetch > MAX_PREFETCH / 2
    assert max(Counter(call.worker for call in batch).values()) <= 215


@pytest.mark.parametrize("seed", range(6))
def test_slots_are_rarely_idle_beside_a_waiting_call_of_mixed_traffic(seed: int) -> None:
    chance = Random(seed)
    means = [0.0, *(10 ** chance.uniform(-3, 0.7) for _ in range(11))]
    sends = []
    now = 0.0
    while len(sends) < 1000:
        mean = chance.choice(means)
        size = chance.randint(10, 60) if chance.random() < 0.02 else 1
        sends += [(now, mean * chance.uniform(0.5, 1.5)) for _ in range(size)]
        now += chance.expovariate(0.85 * 3 * SLOTS / (1.7 * sum(means) / len(means)))

    simulation = Simulation(sends, workers=3)

    assert idle_share(simulation.ended, 3 * SLOTS) < 0.03
    assert simulation.deliveries < 1.5 * len(sends)


def holding_after(seconds: float, ended: int, before: Holding | None = None, **load) -> Holding:
    recent = RecentEnds()
    recent.add([seconds] * ended, now=100.0)
    return decide(
        Load(**{"now": 100.0, "slots": SLOTS, "started": []} | load), recent, before or Holding()
    )


def test_nothing_is_held_without_executors() -> None:
    assert holding_after(0.001, 100, slots=0).calls == 0


@pytest.mark.parametrize(
    ("seconds", "ended", "spare", "singly"),
    [
        (0.0, 0, 0, True),
        (2.0, 4, 0, True),
        (0.099, 16, 2, True),
        (0.0, 3, 1, True),
        (0.001, 1600, 780, False),
    ],
)
def test_spare_calls_follow_the_recent_calls(
    seconds: float, ended: int, spare: int, singly: bool
) -> None:
    holding = holding_after(seconds, ended)
    assert (holding.spare, holding.singly) == (pytest.approx(spare, rel=0.01), singly)


@pytest.mark.parametrize("ended", [0, 3, 8, 40, 200])
@pytest.mark.parametrize("seconds", [0.0, 0.02, 0.04, 0.3, 2.0])
def test_a_worker_with_room_skips_only_decisions_without_effect(seconds: float, ended: int) -> None:
    recent = RecentEnds()
    recent.add([seconds] * ended, now=100.0)
    before = Holding(SLOTS)

    holding = holding_after(seconds, ended, before, has_room=True)
    is_unchanged = (holding.calls, holding.singly, holding.review_at) == (SLOTS, True, inf)
    assert stays_singly(before, recent) == is_unchanged


def test_the_prefetch_has_a_limit_and_ignores_small_changes() -> None:
    assert holding_after(0.0, 10_000).calls == MAX_PREFETCH

    before = holding_after(0.0049, 300)
    assert holding_after(0.0051, 300, before).spare == before.spare
    assert holding_after(0.0099, 300, before).spare < before.spare / 2


def test_waiting_calls_return_when_every_slot_has_a_long_call() -> None:
    load = {"waiting": 1, "waiting_since": 99.0}
    young = holding_after(0.001, 100, started=[99.0] * 3 + [100.0], **load)
    long = holding_after(0.001, 100, started=[100.0 - 1.1 * LONG] * 4, **load)

    assert (young.spare > 0, young.returns_waiting) == (True, False)
    assert (long.spare, long.returns_waiting) == (0, True)


@pytest.mark.parametrize(
    ("mean", "calls"), [(0.5, 1000), (1.0, 800), (SHARED_LONG, 500), (inf, 500)]
)
def test_calls_that_share_executors_are_fetched_before_they_end_together(
    mean: float, calls: int
) -> None:
    assert holding_after(0.0, 0, slots=500, shared_mean=mean).calls == calls


def test_a_lane_gets_the_slots_that_other_lanes_leave() -> None:
    holding = Holding(slots=4, spare=1)
    running = {"calls": 1, "rated": 2, "": 1}

    assert [holding.of_lane(lane, running) for lane in ("calls", "rated", "idle")] == [2, 3, 1]


def test_held_calls_are_taken_ahead_only_if_they_are_short() -> None:
    assert holding_after(0.2, 8).taken == 4
    assert holding_after(0.0099, 160).taken == 24
