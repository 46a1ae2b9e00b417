"""flowctl, Celery and Dramatiq with the same tasks and the same processes, each on new servers."""

import json
import re
import sqlite3
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.names import CELERY_REDIS, DRAMATIQ_PROCESSES, EMBEDDED, OURS
from tests.bench.ordinary.ledger import Call
from tests.bench.ordinary.traffic import Send
from tests.bench.race.marks import Marks
from tests.bench.race.peers import CELERY_OPTIONS, Peer
from tests.bench.race.project import Project
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer
from tests.support.cluster import until

PROCESSES = 4
"""Executors of each worker, by default."""
_PEERS = {CELERY_REDIS: "celery", DRAMATIQ_PROCESSES: "dramatiq"}
_APP = "ordinary_on_flowctl"
_TASK = """

@app.task
def task{number}(call: tuple[float, float | None]) -> None:
    ordinary_work.run({number}, *call)
"""


class _Size(NamedTuple):
    workers: int
    processes: int
    tasks: int


@dataclass
class System:
    """A running system, and the ledger of its functions."""

    ledger: Path
    workers: int
    run_sender: Callable[[str], object]
    """Runs the sending program with the file of its sends."""
    deliveries: Callable[[], int]
    """Returns the broker's count of deliveries; only the difference of two counts has a meaning."""
    processes: int = PROCESSES
    sent: int = 0

    @property
    def executors(self) -> int:
        return self.workers * self.processes

    def run(self, *sends: Send, unfinished: int = 0) -> list[Call]:
        """Send calls, and return those that end until at most `unfinished` of all calls are left."""
        before = len(self.calls())
        self.send(*sends)
        return self.await_calls(unfinished)[before:]

    def send(self, *sends: Send) -> None:
        """Send calls from a new process, at their times."""
        file = self.ledger.with_name("sends.json")
        file.write_text(json.dumps(sends))
        self.run_sender(str(file))
        self.sent += sum(len(send.durations) for send in sends)

    def await_calls(self, unfinished: int = 0) -> list[Call]:
        """Return the ledger as soon as it lacks at most `unfinished` calls."""
        count = self.sent - unfinished
        until(lambda: self.ledger.read_bytes().count(b"\n") >= count, f"{count} calls have ended")

        calls = self.calls()
        assert len(calls) <= self.sent, "a call ran twice"
        return calls

    def calls(self) -> list[Call]:
        """Return all calls that have ended, in that order."""
        return [Call(*json.loads(line)) for line in self.ledger.read_text().split("\n")[:-1]]


@contextmanager
def running(name: str, *, workers: int, tasks: int, processes: int = PROCESSES) -> Iterator[System]:
    """Run a system during the block, which begins when each executor has run a call."""
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        start = _start_peer if name in _PEERS else _start_flowctl
        system = start(stack, name, Marks(home / "ledger"), _Size(workers, processes, tasks))

        def has_used_all_executors() -> bool:
            calls = system.run(Send(0, 0, [0.5] * 2 * system.executors))
            used = {call.worker for call in calls}, {call.executor for call in calls}
            return tuple(map(len, used)) == (workers, system.executors)

        until(has_used_all_executors, f"{workers} workers of {processes} processes run calls")
        yield system


def _start_flowctl(stack: ExitStack, name: str, marks: Marks, size: _Size) -> System:
    workers, processes, tasks = size
    home = marks.path.parent
    new_cluster = partial(Cluster, home / "cluster", agents=workers, slots=processes, env=REAL_TIME)
    if name == EMBEDDED:
        cluster = new_cluster()
        deliveries = partial(_embedded_deliveries, cluster.settings.paths.data / "broker.db")
    else:
        assert name == OURS, f"unknown system {name!r}"
        rabbit, postgres = (
            _start(stack, RabbitServer()),
            _start(stack, PostgresServer(careful=True)),
        )
        cluster = new_cluster(state=postgres.database(), broker=rabbit.url)
        deliveries = partial(_rabbit_deliveries, rabbit)

    env = {"RACE_MARKS": str(marks.path), "RACE_CONCURRENCY": str(workers * processes)}
    project = Project(home / "project", (f"{_APP}.py", "ordinary_work.py"), cluster.env | env)
    with (project.folder / f"{_APP}.py").open("a") as module:
        module.writelines(_TASK.format(number=number) for number in range(tasks))

    stack.callback(cluster.start().stop)
    project.run(sys.executable, "-m", "flowctl", "apply", f"{_APP}:app", "-y", "--wait")

    sender = partial(project.run, sys.executable, "-c", f"import {_APP}; {_APP}.main()")
    return System(marks.path, workers, sender, deliveries, processes)


def _start_peer(stack: ExitStack, name: str, marks: Marks, size: _Size) -> System:
    workers, processes, tasks = size
    rabbit, redis = _start(stack, RabbitServer()), _start(stack, RedisServer())

    peer = _OrdinaryPeer(
        name, _PEERS[name], rabbit.url, redis.url, marks, 0, prefetch=1, tasks=tasks
    )
    for number in range(workers):
        stack.enter_context(peer.serve(processes, f"w{number}"))

    return System(marks.path, workers, peer.send, partial(_rabbit_deliveries, rabbit), processes)


def _start(stack: ExitStack, server: Any) -> Any:
    stack.callback(server.close)
    server.start()
    return server


@dataclass(frozen=True)
class _OrdinaryPeer(Peer):
    tasks: int = 0

    def send(self, file: str) -> None:
        self._run(f"ordinary_on_{self.program}.py", file)

    def _servers(self, processes: int, name: str) -> list[list[str]]:
        module, count = f"ordinary_on_{self.program}", str(processes)
        if self.program == "dramatiq":
            return [["-m", "dramatiq", module, "--processes", count, "--threads", "1"]]
        return [["-m", "celery", "-A", module, "worker", "-c", count, "-n", name, *CELERY_OPTIONS]]

    def _env(self) -> dict[str, Any]:
        own = {"RACE_TASKS": str(self.tasks), "dramatiq_queue_prefetch": str(self.prefetch)}
        return super()._env() | own


def _rabbit_deliveries(rabbit: RabbitServer) -> int:
    """The node's counters are current; those of the management plugin are seconds late."""
    counters = rabbit._evaluate(
        "lists:sum([maps:get(messages_delivered_total, C, 0)"
        " || C <- maps:values(rabbit_global_counters:overview())])"
    )
    return int(re.findall(r"\d+", counters)[0])


def _embedded_deliveries(file: Path) -> int:
    """The broker deletes its count with the message, so a trigger keeps the total."""
    with closing(sqlite3.connect(file, timeout=30)) as database:
        database.executescript("""
            BEGIN IMMEDIATE;
            CREATE TABLE IF NOT EXISTS bench AS SELECT 0 AS deliveries;
            CREATE TRIGGER IF NOT EXISTS count_deliveries AFTER UPDATE OF deliveries ON message
                WHEN new.deliveries > old.deliveries
                BEGIN UPDATE bench SET deliveries = deliveries + 1; END;
            COMMIT;
        """)
        return database.execute("SELECT deliveries FROM bench").fetchone()[0]
