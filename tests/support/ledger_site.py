"""flowctl on three nodes of RabbitMQ, with an app whose functions write a ledger.

Daemons, commands and the sender are processes, and the database is read with SQL. So all of flowctl
can come from another Python environment.
"""

import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple

import psutil

from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.rabbitmq_nodes import url_of
from tests.support import missing_calls, warm_cli
from tests.support.cluster import TIMEOUT, Cluster, Daemon, until

HELD = -1.0
"""The duration of a call that runs for as long as the site is `holding`."""
_ENDS_WITHIN = 120
"""Seconds; a call that a dead worker had claimed waits 60 for the end of its lease."""
_APP = """
import os, time
from flowctl import App

app = App("ledger")

def note(event, task, number):
    with open("{home}/ledger", "a") as ledger:
        ledger.write(f"{{number}} {{event}} {{task}} pid {{os.getpid()}} at {{time.time():.1f}}\\n")

def work(task, number, seconds):
    note("began", task, number)
    time.sleep(max(seconds, 0))
    while seconds < 0 and os.path.exists("{home}/hold"):
        time.sleep(0.1)
    note("ended", task, number)
    return number
"""
_TASK = """
@app.task(processor="{processor}")
def {task}(number: int, seconds: float) -> int:
    return work("{task}", number, seconds)
"""
_SENDER = """
import sys
sys.path.insert(0, "")
import ledger_app
from flowctl.errors import FlowError

for task, number, seconds in map(str.split, sys.stdin):
    try:
        print("accepted", getattr(ledger_app, task).send(int(number), float(seconds)).id, flush=True)
    except FlowError as error:
        print("refused", repr(error), flush=True)
"""


class Processor(NamedTuple):
    """A processor of the app."""

    concurrency: int
    tasks: Sequence[str]


class LedgerSite:
    """The running app, and all calls that were sent to it."""

    def __init__(
        self,
        cluster: Cluster,
        nodes: Sequence[RabbitServer],
        postgres: PostgresServer,
        sender: subprocess.Popen[str],
    ) -> None:
        self.cluster, self.nodes = cluster, nodes
        self._postgres, self._sender = postgres, sender
        self.accepted: dict[int, str] = {}
        """The run of each call, by its number."""
        self.refusals: list[str] = []
        self._numbers = count()

    def send(self, task: str, seconds: float = 0.0) -> int:
        """Send a call until it is accepted, and return its number."""
        number = next(self._numbers)

        def attempt() -> str:
            assert self._sender.stdout is not None
            print(task, number, seconds, file=self._sender.stdin, flush=True)
            outcome, detail = self._sender.stdout.readline().split(maxsplit=1)
            if outcome == "refused":
                self.refusals.append(detail.strip())
                return ""
            return detail.strip()

        self.accepted[number] = until(attempt, f"a call of {task} is accepted")
        return number

    @contextmanager
    def holding(self) -> Iterator[None]:
        """Keep the calls that last `HELD` from ending during a `with` block."""
        hold = self.cluster.home / "hold"
        hold.touch()
        try:
            yield
        finally:
            hold.unlink()

    def noted(self, event: str) -> list[int]:
        """Return the number of a call for each time that it `began` or `ended`."""
        return [int(words[0]) for words in map(str.split, self._ledger()) if words[1] == event]

    def missing(self) -> list[int]:
        """Return the accepted calls that lack their end in the ledger, or their result."""
        ended = set(self.noted("ended"))
        results = set(
            self.query(
                "SELECT run_id, convert_from(body, 'UTF8') FROM call "
                "JOIN result ON call_id = id WHERE status = 'finished'"
            ).splitlines()
        )
        return [
            number
            for number, run in self.accepted.items()
            if number not in ended or f"{run}|{number}" not in results
        ]

    def await_all_calls(self, node: RabbitServer) -> None:
        """Wait until no call is missing, or fail with where each is; `node` reports the queues."""
        with suppress(AssertionError):
            until(lambda: not self.missing(), "all calls end", timeout=_ENDS_WITHIN, pause=0.3)

        if missing := self.missing():
            ledger = self._ledger()
            lines = {
                self.accepted[number]: [line for line in ledger if line.startswith(f"{number} ")]
                for number in missing
            }
            queues = [
                f"{queue}: {ready} ready, {unacked} unacknowledged"
                for queue, (ready, unacked) in sorted(node.queue_lengths().items())
                if ready or unacked
            ]
            raise AssertionError(missing_calls.report(lines, self.query, queues))

    def query(self, statement: str) -> str:
        """Return the rows of a query."""
        database = self.cluster.settings.state.rpartition("/")[2]
        return self._postgres.query(statement, database=database).strip()

    def workers(self, condition: str = "true") -> list[psutil.Process]:
        """Return the processes of the workers whose rows meet an SQL condition."""
        pids = self.query(f"SELECT pid FROM worker WHERE {condition}").split()
        return [process for process in self.cluster.processes() if str(process.pid) in pids]

    def workers_on(self, node: RabbitServer) -> list[psutil.Process]:
        """Return the workers that are connected to a node."""
        found = []
        for worker in self.workers():
            with suppress(psutil.NoSuchProcess):
                if node.port in {
                    link.raddr.port for link in worker.net_connections() if link.raddr
                }:
                    found.append(worker)
        return found

    def _ledger(self) -> list[str]:
        return (self.cluster.home / "ledger").read_text().split("\n")[:-1]


def kill_together(workers: Iterable[psutil.Process], node: RabbitServer | None = None) -> None:
    """Kill workers, their executors and a node as a power cut does: none notices the others' end."""
    processes = []
    for worker in workers:
        with suppress(psutil.NoSuchProcess):
            worker.suspend()
            processes += [worker, *worker.children(recursive=True)]

    if node is not None:
        node.kill()
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.kill()


@contextmanager
def open_ledger_site(
    home: Path,
    nodes: Sequence[RabbitServer],
    postgres: PostgresServer,
    processors: Mapping[str, Processor],
    *,
    agents: int = 1,
    python: Path | None = None,
) -> Iterator[LedgerSite]:
    """Start the daemons and apply the app, with the flowctl of `python` or of this process."""
    project = _write_project(home, processors)
    # With -P, the folder of this checkout does not hide the packages of the other environment.
    program = [str(python), "-P"] if python else [sys.executable]
    env = {"FLOWCTL_DRAIN_TIMEOUT": "120"}
    cluster = Cluster(home, state=postgres.database(), broker=url_of(nodes), env=env)
    slots = -(-sum(processor.concurrency for processor in processors.values()) // agents)

    def flowctl(*words: str) -> None:
        options = {"env": cluster.env, "cwd": project, "timeout": 2 * TIMEOUT}
        if python:
            command = [*program, "-m", "flowctl", *words]
            done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
        else:
            done = warm_cli.run(words, **options)
        assert done.returncode == 0, done.stdout + done.stderr

    def start(name: str, module: str, *options: str) -> None:
        command = [*program, "-m", module, "--name", name, *options]
        log = cluster.settings.paths.logs / f"{name}.log"
        is_warm = cluster.has_warm_daemons and not python
        cluster.daemons[name] = Daemon(command, cluster.env, log, is_warm=is_warm)

    try:
        flowctl("db", "init")
        start("s1", "schedulerd")
        for number in range(1, agents + 1):
            start(f"a{number}", "agentd", "--cpus", str(slots), "--stop-workers")
        with subprocess.Popen(
            [*program, "-c", _SENDER],
            env=cluster.env, cwd=project, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        ) as sender:  # fmt: skip
            site = LedgerSite(cluster, nodes, postgres, sender)
            are_up = f"SELECT count(*) = {agents} AND EXISTS (SELECT FROM lease) FROM agent"
            until(lambda: site.query(are_up) == "t", "the daemons work")
            flowctl("apply", "ledger_app:app", "-y", "--wait")
            yield site
    finally:
        cluster.stop()


def _write_project(home: Path, processors: Mapping[str, Processor]) -> Path:
    parts = [_APP.format(home=home)]
    for name, (concurrency, tasks) in processors.items():
        parts += [_TASK.format(processor=name, task=task) for task in tasks]
        parts.append(f'\napp.processor("{name}", concurrency={concurrency})\n')

    project = home / "project"
    project.mkdir()
    (project / "ledger_app.py").write_text("".join(parts))
    (home / "ledger").touch()
    return project
