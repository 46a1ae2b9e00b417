"""Backlogs of tasks that return a chain, a map or a saga, on flowctl, Celery and DBOS.

The systems take turns, and only the processes of one of them run at a time.
"""

import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.figures import Notes, log
from tests.bench.names import CELERY_REDIS, DBOS, EMBEDDED, OURS
from tests.bench.options import Options
from tests.bench.race.app import PROCESSOR
from tests.bench.race.course import install_peers
from tests.bench.race.flow import FlowSystem
from tests.bench.race.headline import ROUNDS, running
from tests.bench.race.marks import WIDE, Marks, flows
from tests.bench.race.peers import LARGE_PREFETCH, Peer
from tests.bench.race.project import Project
from tests.bench.race.steady import cpu_times, cpu_used
from tests.bench.race.usage import Usage
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer

PROGRAM = "composing_on_flowctl"
FUNCTIONS = {"chains": 3, "maps": 5, "sagas": 3}
"""The functions of each run, with the task that returns the composition."""
CALLS = 10_000
"""The functions in each backlog of flowctl."""
RUNS_OF_PEERS = 400
METHOD = (
    "A chain has two steps. A map has three items and a final step. A saga is that chain with a handler for failures; only flowctl also gives it a tag and a deadline.",
    "CPU time is that of scheduler, agent, worker and executor, without RabbitMQ and Postgres. The task that returns the composition counts as a function.",
    f"A task of Celery replaces itself with a chain or a chord. Celery has a prefetch of {LARGE_PREFETCH}, and keeps results in Redis.",
    "DBOS runs all steps of a run in one workflow, so the items of a map follow each other in one process.",
)


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Measure at least `ROUNDS` rounds."""
    programs = install_peers(notes, ("celery", "dbos"))
    with ExitStack() as stack:
        rabbit, postgres, redis = RabbitServer(), PostgresServer(careful=True), RedisServer()
        for server in (rabbit, postgres, redis):
            stack.callback(server.close)
            server.start()
        usage = Usage()
        on_servers = {"state": postgres.database(), "broker": rabbit.url}
        ours = {
            OURS: OnFlowctl(stack, home / "servers", usage, on_servers),
            EMBEDDED: OnFlowctl(stack, home / "embedded", usage, {}),
        }
        celery_marks = Marks(home / "celery")
        peers = [
            Peer(CELERY_REDIS, "celery", rabbit.url, redis.url, celery_marks, 0, LARGE_PREFETCH),
            Peer(DBOS, "dbos", "", postgres.database(), Marks(home / "dbos"), 0),
        ]
        rounds = max(ROUNDS, options.rounds)
        for number in range(rounds):
            log(f"round {number + 1} of {rounds}")
            for name, system in ours.items():
                notes.take(name, system.measure)
            for peer in (peer for peer in peers if peer.program in programs):
                for verb in FUNCTIONS:
                    notes.take(f"{peer.name}/{verb}", partial(peer.flows, RUNS_OF_PEERS, verb))


class OnFlowctl:
    """The app on one pair of broker and database."""

    def __init__(self, stack: ExitStack, home: Path, usage: Usage, urls: dict[str, str]) -> None:
        home.mkdir()
        cluster = Cluster(home / "cluster", env=REAL_TIME, **urls)
        cluster.flowctl("db", "migrate")
        self._usage = usage
        self._marks = Marks(home / "marks")
        self._network = FlowSystem(cluster, stack.enter_context(cluster.control()), self._marks)
        env = cluster.env | {"RACE_MARKS": str(self._marks.path)}
        self._project = Project(home / "project", (f"{PROGRAM}.py", "work.py"), env)
        self._project.run(sys.executable, "-m", "flowctl", "apply", f"{PROGRAM}:app", "-y")

    def measure(self) -> dict[str, float]:
        """Return runs a second, and the CPU time of a function as a multiple of a bare call's."""
        with running(self._network.cluster), self._network.serve(PROCESSOR):
            bare = self._cpu_of_backlog("backlog", CALLS, partial(self._marks.await_, CALLS))
            figures = {"cpu of a bare call": 1000 * bare / CALLS}
            for verb, functions in FUNCTIONS.items():
                runs = CALLS // functions
                cpu = self._cpu_of_backlog(verb, runs, partial(self._marks.await_, 2 * runs, WIDE))
                figures[verb] = flows(self._marks.stages(), runs)
                figures[f"cpu of {verb}"] = cpu / bare
        return figures

    def _cpu_of_backlog(self, verb: str, count: int, await_end: Callable[[], None]) -> float:
        with self._network.hold(PROCESSOR):
            self._project.run(sys.executable, f"{PROGRAM}.py", verb, str(count))
            self._marks.clear()
            before = cpu_times(self._network.cluster.processes())
        await_end()
        self._usage.cpu_at_rest()  # the last commit and the scheduler's counts come later
        return cpu_used(before, cpu_times(self._network.cluster.processes()))
