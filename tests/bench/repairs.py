"""What it costs to give up 20,000 failures, and to retry one of them."""

import resource
from contextlib import ExitStack, suppress
from datetime import datetime
from functools import partial
from itertools import batched
from pathlib import Path

import psutil
from msgspec.structs import replace

from flowctl.model.addresses import QueueName, live_queue
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.ids import new_id
from flowctl.model.states import CallStatus
from tests.bench.cluster import REAL_TIME, Cluster
from tests.bench.figures import Notes
from tests.bench.idle import family
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.cluster import until

FEW, SOME, MANY = 20, 400, 20_000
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
            storm.fail(count)
            if count != SOME:
                figures |= storm.retry_one(count)
            figures[f"errors rm --all, {count:,} failures"] = storm.give_up("errors", "rm", "--all")

            storm.fail(count)
            tag = f"batch={count}"  # a cancellation also applies to runs that are recorded later
            figures[f"cancel --tag, {count:,} failures"] = storm.give_up("cancel", "--tag", tag)
        return figures


def _failure(id_: str, at: datetime) -> Finished:
    failure = Failure(type="ConnectionError", message="the bank is down", traceback="in pay\n" * 40)
    commit = stores.finished_commit(
        id_, network="storm", socket="bank.pay", status=CallStatus.FAILED, failure=failure, run_id=id_
    )  # fmt: skip
    commit.call = replace(commit.call, sent_at=at, received_at=at, started_at=at, finished_at=at)
    commit.given = keep(Value(b"1"))
    reason = f"{failure.type}: {failure.message}"
    commit.outgoing = (stores.outgoing(id_, DEAD, run_id=id_, reason=reason, origin=live_queue(DEAD)),)  # fmt: skip
    return commit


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
        """Commit so many failures as a worker does, with a common tag; each also has its own."""
        with self._cluster.control() as control:
            for orders in batched(range(count), 1000, strict=False):
                ids = [new_id() for _ in orders]
                control.store.traffic.recorder.commit(
                    [_failure(id_, control.clock.now()) for id_ in ids]
                )
                rows = [
                    (id_, name, value, "", "storm", "bank.pay", id_)
                    for id_, order in zip(ids, orders, strict=True)
                    for name, value in (("batch", str(count)), ("order", str(order)))
                ]
                control.store.tags.add(rows, control.clock.now())
                self._single_id = ids[0]
        assert self.letters() == count

    def retry_one(self, count: int) -> dict[str, float]:
        """Return the best of three times of each retry; the call fails again."""
        selections = [self._single_id], ["--tag", f"order={count - 1}"]
        figures = {}
        for label, selection in zip(RETRIES, selections, strict=True):
            times = []
            for _ in range(3):
                times.append(self.seconds("errors", "retry", *selection))
                self._await_letters(count)
            figures[f"{label}, among {count:,}"] = min(times)
        return figures

    def give_up(self, *command: str) -> float:
        """Return the time of a command that leaves no dead letter."""
        seconds = self.seconds(*command, "-y")
        assert self.letters() == 0
        return seconds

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
        until(lambda: self.letters() == count, "all calls have failed", timeout=120, pause=0.5)

    def _cpu_time(self) -> float:
        # With the times of ended children: the command, and its connection in Postgres.
        seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        for process in (one for pid in self._server_pids for one in family(pid)):
            with suppress(psutil.NoSuchProcess):
                seconds += sum(process.cpu_times()[:4])
        return seconds
