"""What it costs to give up 20,000 failures, and to retry one of them."""

import resource
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import psutil

from flowctl import Flow
from flowctl.model.addresses import QueueName
from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.figures import Notes
from tests.bench.idle import family
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

FEW, SOME, MANY = 20, 400, 20_000
GIVING_UP = {
    "errors rm --all": ("errors", "rm", "--all", "-y"),
    "cancel --tag": ("cancel", "--tag", "batch=1", "-y"),
}
RETRIES = ("errors retry ID", "errors retry --tag")
METHOD = ("The figures are seconds of CPU time of the command and of both servers, with running daemons.",)  # fmt: skip
DEAD = QueueName("storm.bank.pay.dead")
RECIPE = """network: storm
processors:
  bank:
    source:
      code: |
        def pay(order): raise ConnectionError("the bank is down")
    sockets: {pay: pay}
"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on the servers, and with SQLite."""
    for number, name in enumerate((OURS, EMBEDDED)):
        notes.take(name, partial(of_pair, home / str(number), name))


def of_pair(home: Path, name: str) -> dict[str, float]:
    """Return the figures of one pair of broker and database."""
    home.mkdir()
    with ExitStack() as stack:
        servers = [PostgresServer(), RabbitServer()] if name == OURS else []
        for server in servers:
            stack.callback(server.close)
            server.start()

        cluster = Cluster(home, **dict(zip(("state", "broker"), (one.url for one in servers), strict=False)))  # fmt: skip
        cluster.env |= REAL_TIME
        stack.callback(cluster.stop)
        cluster.start().flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)

        storm = _Storm(cluster, list(map(_pid_of, servers)))
        figures: dict[str, float] = {}
        for count in (FEW, SOME, MANY):
            for index, (label, command) in enumerate(GIVING_UP.items()):
                storm.fail(count)
                if count != SOME and not index:
                    figures |= storm.retry_one(count)
                figures[f"{label}, {count:,} failures"] = storm.seconds(*command)
                assert storm.letters() == 0
        return figures


def _pid_of(server: PostgresServer | RabbitServer) -> int:
    if isinstance(server, RabbitServer):
        return server.pid
    return int((server.folder / "server.pid").read_text())


class _Storm:
    """A cluster whose only task fails."""

    def __init__(self, cluster: Cluster, server_pids: list[int]) -> None:
        self._cluster = cluster
        self._server_pids = server_pids
        self._single_id = ""

    def fail(self, count: int) -> None:
        """Let so many calls with a common tag fail; one also has a tag of its own."""
        settings = self._cluster.settings
        with Flow("storm", state=settings.state, broker=settings.broker) as flow:
            flow.bank.pay.options(tags={"batch": 1}).send_many(range(count - 1))
            single = flow.bank.pay.options(tags={"batch": 1, "order": count}).send(0)
        self._single_id = single.id
        self._await_letters(count)

    def retry_one(self, count: int) -> dict[str, float]:
        """Return the best of three times of each retry; the call fails again."""
        selections = [self._single_id], ["--tag", f"order={count}"]
        figures = {}
        for label, selection in zip(RETRIES, selections, strict=True):
            times = []
            for _ in range(3):
                times.append(self.seconds("errors", "retry", *selection))
                self._await_letters(count)
            figures[f"{label}, among {count:,}"] = min(times)
        return figures

    def seconds(self, *command: str) -> float:
        """Run a command, and return the CPU time that it and the servers have used."""
        before = self._cpu_time()
        self._cluster.flowctl("-n", "storm", *command)
        return self._cpu_time() - before

    def letters(self) -> int:
        """Return the number of dead letters."""
        with self._cluster.control() as control:
            return control.store.traffic.parked.counts([DEAD]).get(DEAD, 0)

    def _await_letters(self, count: int) -> None:
        until(lambda: self.letters() == count, "all calls have failed", timeout=600, pause=1.0)

    def _cpu_time(self) -> float:
        # With the times of ended children: the command, and its connection in Postgres.
        seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        for process in (one for pid in self._server_pids for one in family(pid)):
            with suppress(psutil.NoSuchProcess):
                seconds += sum(process.cpu_times()[:4])
        return seconds
