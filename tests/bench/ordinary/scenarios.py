"""The loads of the part `ordinary`, and their figures."""

import random
from collections import Counter
from functools import partial
from pathlib import Path
from statistics import mean, median

from tests.bench.figures import Notes
from tests.bench.names import ORDINARY_SYSTEMS
from tests.bench.options import Options
from tests.bench.ordinary.ledger import Call, busy_share, dispatch_ideally, idle_share
from tests.bench.ordinary.systems import System, running
from tests.bench.ordinary.traffic import Mix, Send, draw
from tests.support.cluster import until

TASKS = 24
METHOD = (
    "The functions sleep, and write their start, end and worker to a file. All figures but the deliveries come from that file.",
    "Each worker has four processes. The first five rows have two workers and 24 tasks.",
    "**Busy share:** each worker runs one long call, and another task has a backlog of 78 calls of 0.5 s. The time runs from their first start to their last.",
    "**Median wait:** beside the same long calls, 140 calls of 0.25 s arrive evenly, at 80 % of the capacity of the six free processes.",
    "**The batch** has calls of 0.1 s, and follows 3,000 empty calls and one of 0.5 s. An even split is 200.",
    "**Deliveries** are counted by the broker, while each task has a backlog of five calls of 0.7 to 1.9 s.",
    "**Beside a backlog** is the longer wait of two cases: 1 s after the start of sending 140 calls of 0.25 s, and 1.5 s after that of the batch.",
    "**Mixed traffic** has three workers and 12 tasks, with mean durations from 0 to 3 s. Calls arrive at random for 50 s, at 85 % of the capacity. One send in 50 is a batch of 10 to 30 calls. All systems get the same traffic.",
    "**Idle time** is a share of the time of all 12 processes. A call counts as waiting from 30 ms after its send, and for one idle process only.",
    "**The ideal dispatcher** replays the recorded sends and durations without any delay, and takes the tasks in turns. Both mean waits count from the send.",
    "flowctl runs an `App` with default settings, and sends batches with `send_many`. Celery and Dramatiq send them call by call; a wait begins at the call's own send.",
    "Celery has the prefork pool, late acknowledgements and a prefetch of 1, as its manual recommends for long tasks. Dramatiq has one thread and a prefetch of 1 in each process.",
    "Celery and Dramatiq have one queue for all tasks, as by default, so a call waits behind every earlier call. Separate queues would shorten the wait beside a backlog.",
)


def measure(_home: Path, notes: Notes, options: Options) -> None:
    """Measure one system after the other."""
    for _ in range(options.rounds):
        for name in ORDINARY_SYSTEMS:
            notes.take(name, partial(fixed_loads, name))
            notes.take(name, partial(mixed_traffic, name, Mix()))


def fixed_loads(name: str) -> dict[str, float]:
    """Return the figures of a system under backlogs, batches and even arrivals."""
    with running(name, workers=2, tasks=TASKS) as system:
        figures = {"deliveries": _deliveries_per_call(system)} | _beside_long_calls(system)

        backlog = system.run(Send(0, 3, [0.25] * 140), Send(1, 4, [0.01]))

        # The empty calls let a worker expect short ones.
        system.run(Send(0, 5, [0] * 3000))
        system.run(Send(0, 6, [0.5]))
        batch = system.run(Send(0.5, 7, [0.1] * 400), Send(2, 8, [0.01] * 2))

    figures["split"] = max(Counter(call.worker for call in _of_task(batch, 7)).values())
    figures["rare"] = max(call.wait for call in _of_task(backlog, 4) + _of_task(batch, 8))
    return figures


def mixed_traffic(name: str, mix: Mix) -> dict[str, float]:
    """Return the figures of a system under random traffic."""
    tasks = len(mix.durations)
    with running(name, workers=3, tasks=tasks) as system:
        # A sender's first call of each task connects or looks it up, which must not count as a wait.
        first_sends = [Send(0, task, [0]) for task in range(tasks)]
        sends = [send._replace(at=send.at + 2) for send in draw(mix, system.executors)]
        calls = sorted(system.run(*first_sends, *sends), key=lambda call: call.sent)[tasks:]

    wait = mean(call.wait for call in calls)
    ideal_wait = mean(call.wait for call in dispatch_ideally(calls, system.executors))
    return {
        "mixed idle": 100 * idle_share(calls, system.executors),
        "mixed wait": wait / ideal_wait,
        "mixed wait, s": wait,
    }


def _deliveries_per_call(system: System) -> float:
    chance = random.Random(1)
    sends = [Send(0, task, [chance.uniform(0.7, 1.9) for _ in range(5)]) for task in range(TASKS)]

    before = system.deliveries()
    calls = system.run(*sends)
    deliveries = system.deliveries() - before

    assert deliveries >= len(calls), "the broker's counter misses deliveries"
    return deliveries / len(calls)


def _beside_long_calls(system: System) -> dict[str, float]:
    def long_calls() -> list[Path]:
        return list(system.ledger.parent.glob("*.long"))

    def occupies_each_worker() -> bool:
        system.run(Send(0, 1, [None] * system.executors), unfinished=system.workers)
        return len(long_calls()) == system.workers

    try:
        until(occupies_each_worker, "each worker runs a long call")
        backlog = system.run(Send(0, 0, [0.5] * 78), unfinished=system.workers)

        interval = 0.25 / (0.8 * (system.executors - system.workers))
        sends = [Send(number * interval, 2, [0.25]) for number in range(140)]
        arrivals = system.run(*sends, unfinished=system.workers)
    finally:
        for file in long_calls():
            file.unlink()

    starts = [call.start for call in backlog]
    return {
        "busy": busy_share(system.await_calls(), system.executors, min(starts), max(starts)),
        "wait": median(call.wait for call in arrivals),
    }


def _of_task(calls: list[Call], task: int) -> list[Call]:
    return [call for call in calls if call.task == task]
