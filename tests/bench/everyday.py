"""An everyday load on flowctl and on Celery: many tasks, and a few calls a second that take time.

Most of its cost is not in the calls, but in what a system does between them.
"""

import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil

from tests.bench.figures import Notes
from tests.bench.names import CELERY_REDIS, EMBEDDED, OURS
from tests.bench.options import Options
from tests.bench.ordinary.systems import System, running
from tests.bench.ordinary.traffic import draw_everyday
from tests.bench.race.steady import cpu_times, cpu_used

TASKS = 40
PROCESSES = 8
RATE = 5
"""Calls a second."""
SECONDS = 60
"""Of each measurement; a whole minute, because RabbitMQ has a burst of work about once a minute."""
_WARM_SECONDS = 10
_REST_SECONDS = 5
METHOD = (
    f"The app has {TASKS} tasks and {PROCESSES} processes. For a minute, {RATE} calls a second arrive at random, and sleep for 0.05 to 3 s. All systems get the same calls, and store their results.",
    "CPU time is that of all workers, executors, daemons and servers of a system, without the sender. Each system runs alone, on new servers; RabbitMQ has no management plugin.",
    "flowctl runs an `App` with default settings. Celery has the prefork pool, one quorum queue, late acknowledgements and a prefetch of 1, as its manual recommends for long tasks.",
)


def measure(_home: Path, notes: Notes, options: Options) -> None:
    """Measure one system after the other."""
    for _ in range(options.rounds):
        for name in (OURS, EMBEDDED, CELERY_REDIS):
            notes.take(name, partial(everyday_load, name))


def everyday_load(name: str, seconds: float = SECONDS) -> dict[str, float]:
    """Return the CPU milliseconds of a system for each call, and for an idle minute."""
    with running(name, workers=1, tasks=TASKS, processes=PROCESSES) as system:
        _run_load(system, _WARM_SECONDS)
        per_call = _cpu_during(partial(_run_load, system, seconds)) / round(RATE * seconds)

        threading.Event().wait(_REST_SECONDS)
        idle = _cpu_during(partial(threading.Event().wait, seconds))
    return {"cpu": per_call, "idle cpu": idle * 60 / seconds}


def _run_load(system: System, seconds: float) -> None:
    system.run(*draw_everyday(TASKS, RATE, seconds))


def _cpu_during(act: Callable[[], object]) -> float:
    """Return the CPU milliseconds of the present descendants, of which none is a sender."""
    processes = psutil.Process().children(recursive=True)
    before = cpu_times(processes)
    ended_before = _cpu_of_ended_children(processes)
    act()

    of_ended = cpu_used(ended_before, _cpu_of_ended_children(processes))
    return 1000 * (cpu_used(before, cpu_times(processes)) + of_ended)


def _cpu_of_ended_children(parents: Iterable[psutil.Process]) -> dict[int, float]:
    """Return the seconds by parent; Postgres starts a process for each vacuum."""
    seconds = {}
    for parent in parents:
        with suppress(psutil.NoSuchProcess):
            times = parent.cpu_times()
            seconds[parent.pid] = times.children_user + times.children_system
    return seconds
