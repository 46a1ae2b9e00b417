"""The peers: each in a separate environment, and configured as its documentation recommends for durable work."""

import json
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from tests.bench.race.marks import WIDE, Marks, Nap, flows, rate, time_to_join
from tests.bench.race.steady import SteadyLoad
from tests.support.environments import environment

HERE = Path(__file__).parent
PACKAGES = {
    "celery": ("celery[redis,sqlalchemy]==5.7.*", "psycopg2-binary==2.9.*"),
    "dramatiq": ("dramatiq[rabbitmq,redis]==2.2.*",),
    "dbos": ("dbos==3.9.*",),
    "taskiq": (
        "taskiq==0.13.*",
        "taskiq-aio-pika==0.6.*",
        "taskiq-pipelines==0.1.*",
        "taskiq-redis==1.2.*",
        "uvloop",
    ),
    "huey": ("huey==3.5.*", "redis==8.*"),
    "pgqueuer": ("pgqueuer[asyncpg]==1.6.*",),
    "queue": ("pika==1.*",),
    "dask": ("distributed==2026.11.*",),
    "ray": ("ray==2.61.*",),
}
"""What each program needs; the first package is the system itself."""
TIMEOUT = 300.0
DEFAULT_PREFETCH, LARGE_PREFETCH = 4, 128
"""Celery's default multiplier, and the one that its manual recommends for many short tasks."""
CELERY_OPTIONS = ("-l", "error", "--without-gossip", "--without-mingle", "--without-heartbeat")
OFFLINE = (
    "unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "offline",
)  # fmt: skip
"""Runs a command in a network namespace that has only a loopback interface."""


def python(program: str) -> Path:
    """Return the Python of a program's environment, which is created if it is missing."""
    return environment(f"peers/{program}", *PACKAGES[program]) / "python"


@dataclass(frozen=True, slots=True)
class Peer:
    """One system in one setting."""

    name: str
    program: str
    """One of `PACKAGES`; `on_PROGRAM.py` drives it."""
    broker: str
    results: str
    marks: Marks
    pace: float
    """About how many calls a second it takes: a run is made as long as wanted."""
    prefetch: int = DEFAULT_PREFETCH
    """How many messages Celery or taskiq reserves for each process."""
    wrapper: tuple[str, ...] = ()
    """The command that runs the program which sends calls."""
    worker_type: str = "process"
    """Of Huey."""

    @property
    def has_results(self) -> bool:
        """Whether one can wait for a call."""
        return bool(self.results)

    def python(self) -> Path:
        """Return the Python of its environment."""
        return python(self.program)

    def install(self) -> None:
        """Create its tables, unless it does so itself."""
        if self.program == "pgqueuer":
            self._run("on_pgqueuer.py", "install")

    def measure_steady_load(self, servers: Sequence[str]) -> dict[str, float]:
        """Return the figures of one worker process under steady load."""
        (words,) = self._servers(1, "w")
        self.marks.clear()
        with self._start(words) as pid:
            worker = psutil.Process(pid)
            self.drive("send", "1")
            self.marks.await_(1, timeout=60)
            load = SteadyLoad(
                self.drive, self.marks, lambda: [worker, *worker.children(recursive=True)], servers
            )
            return load.measure()

    def rate(self, count: int, processes: int = 1) -> float:
        """Return no-op calls a second, all queued before the first runs."""
        verb = "backlog" if self.program == "pgqueuer" else "send"
        with self._run_workers(verb, count, processes):
            self.marks.await_(count)
        return rate(self.marks.moments())

    def flows(self, count: int, verb: str = "flows") -> float:
        """Return two-stage flows a second, each proved to have run both stages."""
        with self._run_workers(verb, count):
            self.marks.await_(2 * count, width=WIDE)
        return flows(self.marks.stages(), count)

    def trips(self, count: int) -> list[float]:
        """Return the seconds of single calls to an idle worker."""
        with self.serve(1):
            found: list[float] = json.loads(self.drive("trips", str(count)))
        return found

    def naps(self, seconds: Sequence[float], workers: int) -> list[Nap]:
        """Run naps on so many workers of one executor each."""
        self._enqueue("naps", json.dumps(list(seconds)))
        with ExitStack() as stack:
            for number in range(workers):
                stack.enter_context(self.serve(1, f"w{number}"))
            self.marks.await_(len(seconds), width=WIDE)
        return self.marks.naps()

    def time_scale_out(self, ahead: int) -> float:
        """Return the seconds from Celery's `control pool_grow` to the first call of the new process."""
        self._enqueue("naps", json.dumps([0.05] * ahead))
        with self.serve(1):
            self.marks.await_(3, width=WIDE)
            since = time.time_ns()
            self._run("-m", "celery", "-A", "on_celery", "control", "pool_grow", "1")
            self.marks.await_(ahead, width=WIDE)
        took = time_to_join(self.marks.naps(), since)
        assert took is not None, "no call ran in a new process"
        return took

    def time_command(self, verb: str, count: int) -> float:
        """Return the seconds that the program took for something by its own clock."""
        with self.serve(1):
            found: float = json.loads(self.drive(verb, str(count)))
        return found

    @contextmanager
    def _run_workers(self, verb: str, count: int, processes: int = 1) -> Iterator[None]:
        """Queue calls, and then start the workers."""
        self._enqueue(verb, str(count))
        with self.serve(processes):
            yield

    def _enqueue(self, verb: str, argument: str) -> None:
        self.drive(verb, argument)
        self.marks.clear()

    def drive(self, verb: str, argument: str) -> str:
        """Run its sending program, and return the output."""
        return self._run(f"on_{self.program}.py", verb, argument)

    def _run(self, *words: str) -> str:
        done = subprocess.run(
            [*self.wrapper, self.python(), *words],
            cwd=HERE, env=self._env(), capture_output=True, text=True, timeout=TIMEOUT, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{self.name} {words}\n{done.stderr[-2000:]}"
        return done.stdout

    @contextmanager
    def serve(self, processes: int, name: str = "w") -> Iterator[None]:
        """Run so many worker processes during the block."""
        with ExitStack() as stack:
            for words in self._servers(processes, name):
                stack.enter_context(self._start(words))
            yield

    @contextmanager
    def _start(self, words: Sequence[str]) -> Iterator[int]:
        with self.marks.path.with_suffix(".log").open("ab") as log:
            process = subprocess.Popen(
                [self.python(), *words],
                cwd=HERE, env=self._env(), stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                start_new_session=True,
            )  # fmt: skip
        try:
            yield process.pid
        finally:
            process.terminate()
            try:
                process.wait(20)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _servers(self, processes: int, name: str) -> list[list[str]]:
        """Return the commands that start so many worker processes."""
        count = str(processes)
        match self.program:
            case "celery":
                options = ["-c", count, "-n", name, *CELERY_OPTIONS]
                return [["-m", "celery", "-A", "on_celery", "worker", *options]]
            case "dramatiq":
                threads = "1" if name != "w" else "8"
                options = ["--processes", count, "--threads", threads]
                return [["-m", "dramatiq", "on_dramatiq", *options]]
            case "taskiq":
                options = [
                    "--workers",
                    count,
                    "--log-level",
                    "ERROR",
                    "--max-prefetch",
                    str(self.prefetch),
                ]
                return [["-m", "taskiq", "worker", "on_taskiq:broker", *options]]
            case "huey":
                options = ["-k", self.worker_type, "-w", count, "-g", "TERM", "--quiet"]
                return [["-m", "huey.bin.huey_consumer", "on_huey.huey", *options]]
            case _:
                serve = [f"on_{self.program}.py", "serve"]
                return [[*serve, f"{name}{number}"] for number in range(processes)]

    def _env(self) -> dict[str, Any]:
        return {
            **{k: v for k, v in os.environ.items() if not k.startswith("FLOWCTL_")},
            "RACE_BROKER": self.broker, "RACE_RESULTS": self.results,
            "RACE_QUEUE": self.marks.path.stem, "RACE_MARKS": str(self.marks.path),
            "RACE_PREFETCH": str(self.prefetch),
        }  # fmt: skip


class MemoryPeer(Peer):
    """A system that keeps calls in memory: the program that sends them also starts the workers."""

    @contextmanager
    def _run_workers(self, verb: str, count: int, processes: int = 1) -> Iterator[None]:
        self.marks.clear()
        self._run(f"on_{self.program}.py", verb, str(count), str(processes))
        yield

    @contextmanager
    def serve(self, processes: int, name: str = "w") -> Iterator[None]:
        yield
