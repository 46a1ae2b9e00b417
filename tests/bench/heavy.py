"""A heavy application on flowctl and on Celery: Django and pandas, many tasks, and long calls.

The systems take turns on the same RabbitMQ, and only the processes of one of them run at a time.
"""

import json
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from importlib.metadata import version
from pathlib import Path
from typing import Any

from flowctl import Flow
from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.figures import Notes, log
from tests.bench.names import CELERY_REDIS, OURS
from tests.bench.options import Options
from tests.bench.race.headline import ROUNDS, SERVERS
from tests.bench.race.marks import Marks
from tests.bench.race.peers import CELERY_OPTIONS, PACKAGES, Peer
from tests.bench.race.project import Project
from tests.bench.race.steady import cpu_times, cpu_used, descendants_named
from tests.bench.race.usage import Usage
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer
from tests.support.cluster import until
from tests.support.environments import environment

CONCURRENCY = 8
TASKS = [f"report{number}" for number in range(60)]
SECONDS = 1.0
"""Of each measured call."""
FILES = ("work.py", "heavy_work.py", "heavy_settings.py", "heavy_on_flowctl.py")
LIBRARIES = ("django", "pandas", "numpy")
_TASK = """
@app.task
def {name}(seconds: float, collects: bool) -> str:
    return heavy_work.report(seconds, collects)
"""
_READY, _DONE = 1, 2
"""The stages in the marks."""


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Measure at least `ROUNDS` rounds."""
    _python()  # its installation must not count as CPU time of a system
    with ExitStack() as stack:
        rabbit, postgres, redis = RabbitServer(), PostgresServer(careful=True), RedisServer()
        for server in (rabbit, postgres, redis):
            stack.callback(server.close)
            server.start()
        usage = Usage()
        systems = (
            OnFlowctl(home / "flowctl", usage, state=postgres.database(), broker=rabbit.url),
            OnCelery(home / "celery", usage, broker=rabbit.url, results=redis.url),
        )
        rounds = max(ROUNDS, options.rounds)
        for number in range(rounds):
            log(f"round {number + 1} of {rounds}")
            for system in systems:
                notes.take(system.name, system.measure)


def _python() -> Path:
    """Return the Python that runs the application on both systems; `flowctl apply` has the same libraries."""
    pinned = (f"{name}=={version(name)}" for name in LIBRARIES)
    return environment("peers/heavy", *PACKAGES["celery"], *pinned) / "python"


class System(ABC):
    """The application on one of the two systems."""

    name: str

    def __init__(self, home: Path, usage: Usage) -> None:
        home.mkdir()
        self._folder = home / "project"
        self._marks = Marks(home / "heavy")
        self._usage = usage
        self._release = 0

    @abstractmethod
    def _running(self) -> AbstractContextManager[None]:
        """Return a context in which the present release is served."""

    @abstractmethod
    def _deploy(self) -> None:
        """Replace the running release with the present one."""

    @abstractmethod
    def _send(self, tasks: Sequence[str], seconds: float, collects: bool) -> None:
        """Send one call to each of these tasks."""

    def measure(self) -> dict[str, float]:
        """Start the application, run calls, deploy it again, and stop it."""
        self._write_release(calls_per_process=None)
        with self._running():
            self._await(_READY, CONCURRENCY)
            self._run_calls(TASKS[:1] * 2 * CONCURRENCY, 0.25, collects=True)
            figures = self._measure_calls()
            figures["memory"] = self._usage.megabytes()
            figures |= self._measure_deploy()
            figures["new process"] = self._measure_new_process()
        return figures

    def _measure_calls(self) -> dict[str, float]:
        before = self._usage.cpu_at_rest()
        servers = descendants_named(SERVERS[self.name])
        servers_before = cpu_times(servers)
        seconds = self._run_calls(TASKS, SECONDS)
        return {
            "time": seconds,
            "cpu": 1000 * (self._usage.cpu_at_rest() - before) / len(TASKS),
            "cpu of servers": 1000 * cpu_used(servers_before, cpu_times(servers)) / len(TASKS),
        }

    def _measure_deploy(self) -> dict[str, float]:
        """The new release replaces each process after one call."""
        self._write_release(calls_per_process=1)
        before = self._usage.cpu()
        commands_before = self._usage.of_commands
        self._deploy()
        self._await(_READY, CONCURRENCY)
        seconds = self._usage.cpu_at_rest() - before
        commands = self._usage.of_commands - commands_before
        return {"deploy": seconds, "deploy with its command": seconds + commands}

    def _measure_new_process(self) -> float:
        before = self._usage.cpu()
        count = 2 * CONCURRENCY
        self._run_calls(TASKS[:1] * count, 0.0)
        self._await(_READY, CONCURRENCY + count)
        return (self._usage.cpu_at_rest() - before) / count

    def _run_calls(self, tasks: Sequence[str], seconds: float, *, collects: bool = False) -> float:
        """Return the seconds from the start of the first call to the end of the last."""
        done = len(self._moments(_DONE))
        self._send(tasks, seconds, collects)
        self._await(_DONE, done + len(tasks))
        ends = self._moments(_DONE)[done:]
        return (max(ends) - min(ends)) / 1e9 + seconds

    def _write_release(self, calls_per_process: int | None) -> None:
        self._release = time.time_ns()
        values = {
            "NUMBER": self._release, "CONCURRENCY": CONCURRENCY, "TASKS": TASKS,
            "CALLS_PER_PROCESS": calls_per_process, "PYTHON": str(_python()),
        }  # fmt: skip
        lines = (f"{name} = {value!r}\n" for name, value in values.items())
        (self._folder / "release.py").write_text("".join(lines))

    def _moments(self, stage: int) -> list[int]:
        marks = self._marks.stages()
        return [
            mark.moment for mark in marks if (mark.stage, mark.number) == (stage, self._release)
        ]

    def _await(self, stage: int, count: int) -> None:
        until(lambda: len(self._moments(stage)) >= count, f"{count} marks of stage {stage}")


class OnFlowctl(System):
    """An `App` with forked executors; scheduler and agent count, too."""

    name = OURS

    def __init__(self, home: Path, usage: Usage, **urls: str) -> None:
        super().__init__(home, usage)
        self._cluster = Cluster(home / "cluster", slots=CONCURRENCY, env=REAL_TIME, **urls)
        env = self._cluster.env | {"RACE_MARKS": str(self._marks.path)}
        self._project = Project(self._folder, FILES, env)
        with (self._folder / "heavy_on_flowctl.py").open("a") as module:
            module.writelines(_TASK.format(name=name) for name in TASKS)
        self._cluster.flowctl("db", "migrate")

    @contextmanager
    def _running(self) -> Iterator[None]:
        self._deploy()
        self._cluster.start()
        try:
            yield
        finally:
            self._cluster.stop()

    def _deploy(self) -> None:
        with self._usage.command():
            self._project.run(
                sys.executable, "-m", "flowctl", "apply", "heavy_on_flowctl:app", "-y"
            )

    def _send(self, tasks: Sequence[str], seconds: float, collects: bool) -> None:
        settings = self._cluster.settings
        with Flow("heavy", state=settings.state, broker=settings.broker) as flow:
            for task in tasks:
                flow.tasks[task].send({"seconds": seconds, "collects": collects})


class _CeleryWorker(Peer):
    """Celery with the heavy application; it imports `release` from the project."""

    def python(self) -> Path:
        return _python()

    def _servers(self, processes: int, name: str) -> list[list[str]]:
        return [
            ["-m", "celery", "--skip-checks", "-A", "heavy_on_celery", "worker", *CELERY_OPTIONS]
        ]

    def _env(self) -> dict[str, Any]:
        return super()._env() | {"PYTHONPATH": str(self.marks.path.with_name("project"))}


class OnCelery(System):
    """The prefork pool, with the prefetch that Celery's manual recommends for long tasks."""

    name = CELERY_REDIS

    def __init__(self, home: Path, usage: Usage, *, broker: str, results: str) -> None:
        super().__init__(home, usage)
        self._folder.mkdir()
        self._peer = _CeleryWorker(self.name, "celery", broker, results, self._marks, 0, prefetch=1)
        self._worker = ExitStack()

    @contextmanager
    def _running(self) -> Iterator[None]:
        with self._worker:
            self._deploy()
            yield

    def _deploy(self) -> None:
        self._worker.close()
        self._worker.enter_context(self._peer.serve(CONCURRENCY))

    def _send(self, tasks: Sequence[str], seconds: float, collects: bool) -> None:
        with self._usage.command():
            self._peer.drive("by_name", json.dumps([tasks, [seconds, collects]]))
