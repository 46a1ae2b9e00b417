"""Figures from the times that the functions record (pure)."""

import heapq
from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

DELIVERY_TIME = 0.03
"""Seconds after its send from which a call counts as waiting beside an idle executor."""


class Call(NamedTuple):
    """One line of the ledger; times are in seconds."""

    task: int
    sent: float
    start: float
    end: float
    worker: int = 0
    executor: int = 0

    @property
    def wait(self) -> float:
        return self.start - self.sent


def busy_share(calls: Sequence[Call], executors: int, since: float, until: float) -> float:
    """Return the share of the executors' time in a period that they spent in calls."""
    busy = sum(max(0.0, min(call.end, until) - max(call.start, since)) for call in calls)
    return busy / (executors * (until - since))


def idle_share(calls: Sequence[Call], executors: int) -> float:
    """Return the share of the executors' time that they were idle, each beside another waiting call.

    The period is from the first send to the last start.
    """
    changes = []  # time, change of running calls, change of waiting calls
    for call in calls:
        changes += [(call.start, 1, 0), (call.end, -1, 0)]
        if call.wait > DELIVERY_TIME:
            changes += [(call.sent + DELIVERY_TIME, 0, 1), (call.start, 0, -1)]

    idle, running, waiting = 0.0, 0, 0
    for (time, more_running, more_waiting), (next_time, _, _) in pairwise(sorted(changes)):
        running += more_running
        waiting += more_waiting
        idle += min(executors - running, waiting) * (next_time - time)

    period = max(call.start for call in calls) - min(call.sent for call in calls)
    return idle / (executors * period)


def dispatch_ideally(calls: Sequence[Call], executors: int) -> list[Call]:
    """Return the calls as a dispatcher without any delay would run them, in the order of their starts.

    Tasks with waiting calls take turns, and the calls of one task start in the order of their sends.
    """
    arrivals = deque(sorted(calls, key=lambda call: call.sent))
    turns: dict[int, deque[Call]] = {}  # the first task is next
    free_at = [0.0] * executors
    now, started = 0.0, []

    while arrivals or turns:
        now = max(now, heapq.heappop(free_at))
        if not turns:
            now = max(now, arrivals[0].sent)
        while arrivals and arrivals[0].sent <= now:
            turns.setdefault(arrivals[0].task, deque()).append(arrivals.popleft())

        task = next(iter(turns))
        waiting = turns.pop(task)
        call = waiting.popleft()
        if waiting:
            turns[task] = waiting

        end = now + call.end - call.start
        heapq.heappush(free_at, end)
        started.append(Call(task, call.sent, now, end))

    return started
