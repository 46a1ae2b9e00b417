"""Kills things while something flows, then counts. `make chaos SECONDS=60 SEED=n`.

What flows is a `Trial`: messages, awaited calls, joins or canvases.
"""

import contextlib
import math
import os
import random
import signal
import threading
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Set
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import psutil

from flowctl.errors import Unavailable
from flowctl.services.control import Control
from tests.chaos.checker import Verdict
from tests.support.cluster import Cluster, until


class Producer(threading.Thread, ABC):
    """Sends at a steady pace until told to stop, and notes what was accepted."""

    noun: ClassVar[str]

    def __init__(self, control: Control, pause: float) -> None:
        super().__init__(daemon=True)
        self.control, self._pause = control, pause
        self.stopping = threading.Event()

    def run(self) -> None:
        """Send until told to stop."""
        turn = 0
        while not self.stopping.wait(self._pause):
            self.send(turn)
            turn += 1

    @abstractmethod
    def send(self, turn: int) -> None:
        """Send once, and note what became of that; turns count from 0."""

    @abstractmethod
    def count_accepted(self) -> int:
        """Return how much was accepted until now."""


Deploy = Callable[[Cluster, Path], contextlib.AbstractContextManager[None]]
"""It gets the path of a journal, in which functions note each execution."""


def applied(recipe: Callable[[Path, int], str]) -> Deploy:
    """Return the deployment of a recipe, which is made from the journal and a concurrency."""

    @contextlib.contextmanager
    def deploy(cluster: Cluster, journal: Path) -> Iterator[None]:
        (cluster.home / "recipe.yaml").write_text(recipe(journal, 2))
        cluster.flowctl("apply", str(cluster.home / "recipe.yaml"), "-y")
        yield

    return deploy


@dataclass(frozen=True, slots=True)
class Trial[P: Producer]:
    """What flows while things are killed, and how it is judged."""

    processors: Set[str]
    """Those that must serve before anything is sent."""
    rate: float
    """How much is sent a second, unless somebody says."""
    deploy: Deploy
    """Applies the network for as long as the trial lasts."""
    producer: Callable[[Control, float], P]
    """What sends so much a second."""
    has_ended: Callable[[Control, P], bool]
    """Whether all that was accepted has come to its end."""
    drain: Callable[[Control], None]
    """Waits until nothing is on its way any more: repeats that come late must be counted, too."""
    judge: Callable[[Control, P, Path], Verdict]
    """Looks at everything that was sent."""
    downtime: float = 0.0
    """Seconds for which all daemons and workers are down, as one of the outages."""


class Killer(threading.Thread):
    """Ends something at random every `pause` seconds; the seed decides what."""

    def __init__(
        self, cluster: Cluster, seed: int, pause: float, outages: list[Callable[[], None]]
    ) -> None:
        super().__init__(daemon=True)
        self._cluster, self._chance, self._pause = cluster, random.Random(seed), pause
        self._outages = outages
        self.kills: Counter[str] = Counter()
        self.turns = 0
        self.stopping = threading.Event()

    def run(self) -> None:
        """Kill until told to stop."""
        while not self.stopping.wait(self._pause):
            turn = self.turns + 1
            if self._outages and turn % 8 == 0:
                outage = self._outages[(turn // 8 - 1) % len(self._outages)]
                self.kills[outage.__name__] += 1
                outage()
            else:
                self._kill(self._chance.choice(["executor", "executor", "worker", "daemon"]))
            self.turns = turn

    def _kill(self, kind: str) -> None:
        if kind == "daemon":
            name = self._chance.choice(sorted(self._cluster.daemons))
            self._cluster.daemons[name].kill()
            self.kills["agentd" if name.startswith("a") else "schedulerd"] += 1
            return
        marker = "executor.py" if kind == "executor" else "agentd.worker"
        found = sorted(
            p.pid
            for p in [*self._cluster.processes(), *executors(self._cluster)]
            if runs(p, marker)
        )
        if found:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._chance.choice(found), signal.SIGKILL)
                self.kills[kind] += 1


def daemons_down(cluster: Cluster, seconds: float) -> Callable[[], None]:
    """Return the act of killing all daemons and workers, which return after some time."""

    def daemons() -> None:
        with contextlib.ExitStack() as stack:
            for daemon in cluster.daemons.values():
                stack.enter_context(daemon.down())
            for process in cluster.processes():
                if runs(process, "agentd.worker"):
                    with contextlib.suppress(psutil.Error):
                        process.kill()
            time.sleep(seconds)

    return daemons


def executors(cluster: Cluster) -> list[psutil.Process]:
    """Return the executors of the cluster's workers; their own environment is scrubbed."""
    found = []
    for process in cluster.processes():
        with contextlib.suppress(psutil.Error):
            found += process.children()
    return found


def runs(process: psutil.Process, marker: str) -> bool:
    """Tell whether a process has `marker` in its command line."""
    with contextlib.suppress(psutil.Error):
        return any(marker in part for part in process.cmdline())
    return False


def wreak[P: Producer](
    trial: Trial[P],
    cluster: Cluster,
    *,
    seconds: float,
    seed: int,
    count: int | None = None,
    kills: float = math.inf,
    rate: float | None = None,
    pause: float = 2.0,
    outages: list[Callable[[], None]] | None = None,
    log: Callable[[str], None] = lambda _line: None,
) -> Verdict:
    """Run a trial for `seconds`, or until `count` were accepted or `kills` done; drain, and judge."""
    journal = cluster.home / "journal"
    with trial.deploy(cluster, journal), cluster.control() as control:
        until(lambda: running_processors(control) >= trial.processors, "all processors serve")
        producer = trial.producer(control, rate or trial.rate)
        of_daemons = [daemons_down(cluster, trial.downtime)] if trial.downtime else []
        killer = Killer(cluster, seed, pause, [*of_daemons, *(outages or [])])
        enough = math.inf if count is None else count
        under_fire(
            producer,
            killer,
            lambda gone: (
                gone < seconds and producer.count_accepted() < enough and killer.turns < kills
            ),
            log,
        )
        drained = time.monotonic()
        timeout = 300 + producer.count_accepted() / 100
        with contextlib.suppress(AssertionError):  # the verdict says what is missing
            until(
                lambda: has_ended(trial, control, producer), "all ends", timeout=timeout, pause=0.5
            )
        trial.drain(control)
        log(f"drained in {time.monotonic() - drained:.1f} s after {dict(killer.kills)}")
        return last_word(lambda: trial.judge(control, producer, journal))


def last_word(judge: Callable[[], Verdict]) -> Verdict:
    """Return the verdict once nothing is missing any more, or after a while.

    RabbitMQ does not tell what workers hold, so the queues may be empty while something is on its way:
    what is late arrives, what is lost stays so.
    """

    def complete() -> Verdict | None:
        found = judge()
        return None if found.lost else found

    with contextlib.suppress(AssertionError):
        return until(complete, "all is there", pause=1.0)
    return judge()


def has_ended[P: Producer](trial: Trial[P], control: Control, producer: P) -> bool:
    """Tell whether a trial has come to its end; nobody knows while the database is away."""
    with contextlib.suppress(Unavailable):
        return trial.has_ended(control, producer)
    return False


def under_fire(
    producer: Producer,
    killer: Killer,
    goes_on: Callable[[float], bool],
    log: Callable[[str], None],
) -> None:
    """Let a producer work while `goes_on(seconds)` and things are killed; say how far it is."""
    began = time.monotonic()
    for item in (producer, killer):
        item.start()
    logged_at = 0.0
    while goes_on(gone := time.monotonic() - began):
        threading.Event().wait(0.5)
        if gone - logged_at >= 10:
            logged_at = gone
            log(
                f"{gone:.0f} s: {producer.count_accepted()} {producer.noun} accepted, {dict(killer.kills)}"
            )
    for item in (killer, producer):
        item.stopping.set()
        item.join()


def running_processors(control: Control) -> set[str]:
    """Return the processors that run."""
    with contextlib.suppress(Unavailable):
        return {p.name for p in control.store.flows.processors() if p.running_concurrency > 0}
    return set()


def idle(control: Control, queues: list[str]) -> bool:
    """Tell whether nothing is in these queues, nor in the hands of workers."""
    return all(depth.ready + depth.unacked == 0 for depth in control.broker.depth(queues).values())
