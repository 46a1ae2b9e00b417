"""One Celery application on flowctl and on Celery's workers; and its chords while workers are killed."""

import sys
import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import psutil

from flowctl.model.calls.call_queries import CallFilter
from tests.bench.figures import Notes
from tests.bench.names import CELERY, CELERY_REDIS, OURS
from tests.bench.options import Options
from tests.bench.race.marks import WIDE, Marks, Stage, rate
from tests.bench.race.peers import LARGE_PREFETCH, PACKAGES, Peer
from tests.bench.race.project import Project
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer
from tests.support.cluster import Cluster, until

RATE, LOST, NOT_ONCE = "calls a second", "lost tasks", "chords that did not fire once"
PROCESSES = 2
METHOD = (
    f"Celery's workers have a prefetch of {LARGE_PREFETCH}, as its manual recommends for short tasks.",
)
CALLS = {OURS: 8000, CELERY: 1200, CELERY_REDIS: 2400}
CHORDS, PARTS, KILLS = 60, 10, 4
"""A fifth exit of a worker would be a crash loop."""
_COMMIT = 1e9
"""Nanoseconds before a kill in which a function may have run without its outcome being recorded."""
_PROCESSOR, _CALLBACK = "race/race", "race.race-joined"


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure with the same servers and number of processes; all calls are queued before the first runs."""
    with ExitStack() as stack:
        rabbit, postgres, redis = RabbitServer(), PostgresServer(careful=True), RedisServer()
        for server in (rabbit, postgres, redis):
            stack.callback(server.close)
            server.start()
        sql = "db+" + postgres.database().replace("postgresql://", "postgresql+psycopg2://")
        for name, results, file in ((CELERY, sql, "sql"), (CELERY_REDIS, redis.url, "redis")):
            peer = Peer(name, "celery", rabbit.url, results, Marks(home / file), 0, LARGE_PREFETCH)
            notes.take(f"{name}/{RATE}", partial(peer.rate, CALLS[name], PROCESSES))
        ours = OnFlowctl(stack, home, state=postgres.database(), broker=rabbit.url)
        notes.take(f"{OURS}/{RATE}", ours.rate)
        notes.take(OURS, ours.chords_with_kills)


class OnFlowctl:
    """The application of the peers, with two other settings."""

    def __init__(self, stack: ExitStack, home: Path, **urls: str) -> None:
        self.marks = Marks(home / "race")
        env = {
            "RACE_BROKER": "", "RACE_RESULTS": "flowctl://", "RACE_QUEUE": "race",
            "RACE_MARKS": str(self.marks.path),
        }  # fmt: skip
        self.cluster = Cluster(home / "flowctl", env=env, **urls)
        files = ("on_celery.py", "pacing.py", "work.py")
        self._project = Project(home / "project", files, self.cluster.env)
        (self._project.folder / "requirements.txt").write_text(PACKAGES["celery"][0])
        stack.callback(self.cluster.stop)
        self.cluster.start().flowctl("secret", "new-key")
        self.run("-m", "flowctl", "apply", "--celery", "on_celery:app", "-y")
        self.cluster.flowctl("scale", f"{_PROCESSOR}={PROCESSES}", "--wait")

    def run(self, *words: str) -> None:
        """Run Python in the project."""
        self._project.run(sys.executable, *words)

    def _queue_and_start(self, *words: object) -> None:
        self.cluster.flowctl("pause", "processor", _PROCESSOR, "--wait")
        self.marks.clear()
        self.run("on_celery.py", *map(str, words))
        self.cluster.flowctl("resume", "processor", _PROCESSOR)

    def rate(self) -> float:
        """Return the calls a second."""
        self._queue_and_start("send_in_threads", CALLS[OURS])
        self.marks.await_(CALLS[OURS])
        return rate(self.marks.moments())

    def chords_with_kills(self) -> dict[str, float]:
        """Kill the worker with its executors several times while chords run, and check their ledger."""
        self._queue_and_start("chords", CHORDS, PARTS)
        killed: dict[int, int] = {}
        with self.cluster.control() as control:
            for number in range(1, KILLS + 1):
                self.marks.await_(CHORDS * (PARTS + 1) * number // (KILLS + 1), WIDE, timeout=60)
                worker = until(lambda: self._worker(killed), "a worker")
                for process in (worker, *worker.children(recursive=True)):
                    killed[process.pid] = time.time_ns()
                    process.kill()
            with suppress(AssertionError):  # the ledger shows what is missing
                until(
                    lambda: not check_ledger(self.marks.stages(), killed)[LOST], "all", timeout=60
                )
            self.cluster.flowctl("wait", "queue", f"race.{_CALLBACK}", "--for", "empty")
            calls = control.store.traffic.calls.count(CallFilter(socket=_CALLBACK))
        found = check_ledger(self.marks.stages(), killed)
        return found | {NOT_ONCE: max(found[NOT_ONCE], abs(calls - CHORDS))}

    def _worker(self, killed: Mapping[int, int]) -> psutil.Process | None:
        """Return the parent of the executor that ran the latest task, unless it was killed."""
        pid = self.marks.stages()[-1].stage
        return None if pid in killed else psutil.Process(pid).parent()


def check_ledger(ledger: list[Stage], killed: Mapping[int, int]) -> dict[str, float]:
    """Count the tasks that never ran, and the chords whose callback did not run, or again without cause.

    A function runs again if it was killed before its outcome was recorded.
    """
    runs: dict[int, list[bool]] = defaultdict(list)
    for moment, pid, number in sorted(ledger):
        runs[number].append(pid in killed and killed[pid] - moment < _COMMIT)
    numbers = range(CHORDS * (PARTS + 1))
    callbacks = [runs[number] for number in numbers[PARTS :: PARTS + 1]]
    return {
        LOST: sum(not runs[number] for number in numbers),
        NOT_ONCE: sum(not were_killed or not all(were_killed[:-1]) for were_killed in callbacks),
    }
