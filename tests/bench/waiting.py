"""Calls that only wait: 2,000 of half a second, 500 at once, beside the peers; and 10,000 at once with `kill -9`."""

import json
import os
import signal
from collections import Counter
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import psutil

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.names import OURS, OURS_IN_THREADS, WAITING_PEERS
from tests.bench.options import Options
from tests.bench.race.flow import NETWORK, FlowSystem
from tests.bench.race.marks import WIDE, Marks, makespan
from tests.bench.race.peers import HERE, Peer
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer
from tests.support.cluster import until

CALLS, SECONDS, AT_ONCE = 2000, 0.5, 500
MANY, LONG = 10_000, 6.0


class WaitingPeer(Peer):
    """A system with one worker that runs `AT_ONCE` calls, in coroutines if it has them, else in threads."""

    def wait(self) -> dict[str, float]:
        """Return time, memory and processes for calls that are all queued before the first runs."""
        self._enqueue("naps", json.dumps([SECONDS] * CALLS))
        with self.serve(1):
            self.marks.await_(CALLS, width=WIDE, timeout=60)
            session = os.getsid(self.marks.naps()[0].pid)
            return _figures(self.marks, filter(partial(_is_in, session), psutil.pids()))

    def _servers(self, processes: int, name: str) -> list[list[str]]:
        count = str(AT_ONCE)
        later = {
            "celery": ["--pool", "threads", "-c", count],
            "dramatiq": ["--threads", count],
            "taskiq": ["--max-async-tasks", count, "--max-prefetch", count],
        }
        return [words + later.get(self.program, []) for words in super()._servers(processes, name)]

    def _env(self) -> dict[str, Any]:
        return super()._env() | {"RACE_AT_ONCE": str(AT_ONCE)}


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on RabbitMQ and Postgres."""
    with ExitStack() as stack:
        rabbit, postgres, redis = RabbitServer(), PostgresServer(careful=True), RedisServer()
        for server in (rabbit, postgres, redis):
            stack.callback(server.close)
            server.start()
        (home / "flowctl").mkdir()
        cluster = Cluster(home / "flowctl", slots=1, state=postgres.database(), broker=rabbit.url)
        stack.callback(cluster.stop)
        control = stack.enter_context(cluster.start().control())
        system = FlowSystem(cluster, control, Marks(home / "marks"))
        notes.take(OURS, partial(_in_flowctl, system, "coroutines", "async_nap"))
        notes.take(OURS_IN_THREADS, partial(_in_flowctl, system, "threads", "nap"))
        for program, name in WAITING_PEERS.items():
            results = postgres.database() if program == "dbos" else redis.url
            peer = WaitingPeer(name, program, rabbit.url, results, Marks(home / program), 0)
            notes.take(name, peer.wait)
        notes.take(f"{MANY:,} at once", partial(_many, system))


def _in_flowctl(system: FlowSystem, processor: str, task: str) -> dict[str, float]:
    pid = _start(system, processor, task, AT_ONCE, [SECONDS] * CALLS)
    system.marks.await_(CALLS, width=WIDE)
    until(lambda: _count(system, processor, CallStatus.FINISHED) == CALLS, "all are recorded")
    return _figures(system.marks, _family(pid))


def _many(system: FlowSystem) -> dict[str, float]:
    """Kill the worker while all calls run; the next one must run them at once, and record each once."""
    pid = _start(system, "many", "async_nap", MANY, [LONG] * MANY)
    until(lambda: _count(system, "many", CallStatus.RUNNING) == MANY, "all calls run at once")
    memory = _megabytes(_family(pid))
    os.kill(pid, signal.SIGKILL)
    system.marks.await_(MANY, width=WIDE, timeout=120)
    system.wait_until_recorded()
    (worker,) = system.cluster.workers(system.control)
    chosen = CallFilter(network=NETWORK, processor="many", limit=2 * MANY)
    calls = system.control.store.traffic.calls.page(chosen)[0]
    runs = Counter(call.run_id for call in calls if call.status is CallStatus.FINISHED)
    return {
        "memory, MB": max(memory, _megabytes(_family(worker.pid))),
        "lost or recorded twice": MANY - sum(count == 1 for count in runs.values()),
    }


def _start(system: FlowSystem, name: str, task: str, at_once: int, naps: list[float]) -> int:
    """Replace the processor, queue calls while it is paused, and return the process ID of its worker."""
    processor = {
        "source": {"path": str(HERE), "module": "work"},
        "env": {"RACE_MARKS": str(system.marks.path)},
        "concurrency": at_once,
        "calls_per_executor": at_once,
        "sockets": {"nap": task},
    }
    recipe = json.dumps({"network": NETWORK, "processors": {name: processor}})
    system.cluster.flowctl("apply", "-", "-y", "--wait", stdin=recipe)
    with system.hold(name):
        system.publish(f"{NETWORK}.{name}.nap", [str(seconds).encode() for seconds in naps])
        system.marks.clear()
        return next(w.pid for w in system.cluster.workers(system.control) if w.processor == name)


def _count(system: FlowSystem, processor: str, status: CallStatus) -> int:
    chosen = CallFilter(network=NETWORK, processor=processor, status=(status,), limit=1)
    return system.control.store.traffic.calls.page(chosen)[1]


def _figures(marks: Marks, pids: Iterable[int]) -> dict[str, float]:
    processes, seconds = list(pids), makespan(marks.naps())
    return {
        "time, s": seconds,
        "times the ideal": seconds / (CALLS * SECONDS / AT_ONCE),
        "memory, MB": _megabytes(processes),
        "processes": len(processes),
    }


def _family(pid: int) -> list[int]:
    return [pid, *(child.pid for child in psutil.Process(pid).children(recursive=True))]


def _is_in(session: int, pid: int) -> bool:
    with suppress(OSError):
        return os.getsid(pid) == session
    return False


def _megabytes(pids: Iterable[int]) -> float:
    """Return the sum of the highest resident memory of each process."""
    texts = (Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(int(text.partition("VmHWM:")[2].split()[0]) for text in texts) * 1024 / 1e6
