"""A cluster that is backed up under load continues elsewhere: nothing is lost, and nothing finished runs again.

One network moves from cluster to cluster, between embedded and real servers in all directions.
"""

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from tests.acceptance.network_driver import Stage
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import Cluster, until

CODE = """
import os, pathlib, time

def note(word):
    file = os.open(os.environ["JOURNAL"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.write(file, (word + "\\n").encode())
    os.close(file)

def first(n):
    note(f"first:{n}")
    time.sleep(0.02)
    return n

def second(n):
    note(f"second:{n}")
    return n

def broken(n):
    raise ValueError(n)

def long(n):
    note(f"long:{n}")
    while not pathlib.Path(os.environ["JOURNAL"] + ".open").exists():
        time.sleep(0.02)
    return n
"""
TIMES = {
    "FLOWCTL_CLAIM_AFTER": "2", "FLOWCTL_LEASE_TTL": "4", "FLOWCTL_LEASE_RENEW": "1",
    "FLOWCTL_TIME_SCALE": "0.2", "FLOWCTL_SWEEP_AFTER": "1", "FLOWCTL_DRAIN_TIMEOUT": "1",
}  # fmt: skip
MOVES = ["embedded", "embedded", "servers", "servers", "embedded"]


@pytest.fixture
def clusters(
    shared_rabbit: RabbitServer, shared_postgres: PostgresServer, tmp_path: Path
) -> Iterator[Iterator[Cluster]]:
    """New clusters, one for each of `MOVES`; all are stopped at the end."""
    with ExitStack() as stack:

        def make() -> Iterator[Cluster]:
            for number, kind in enumerate(MOVES):
                urls = {}
                if kind == "servers":
                    stack.enter_context(shared_rabbit.virtual_host())
                    urls = {"state": shared_postgres.database(), "broker": shared_rabbit.url}
                made = Cluster(tmp_path / f"{number}-{kind}", env=TIMES, slots=8, **urls)
                stack.callback(made.stop)
                yield made

        yield make()


def outcomes(control: Control) -> set[str]:
    """Return what the functions of finished calls have noted."""
    call_filter = CallFilter(status=(CallStatus.FINISHED,), limit=100_000)
    ids = [call.id for call in control.store.traffic.calls.page(call_filter)[0]]
    return {
        f"{call.socket.partition('.')[2]}:{result.body.decode()}"
        for call, result in control.store.traffic.calls.outcomes(ids)
        if result
    }


class Load:
    """Sends values to a socket in the background, until it is left."""

    def __init__(self, net: Stage, start: int) -> None:
        self._net, self._start = net, start
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> None:
        self._thread.start()

    def __exit__(self, *_error: object) -> None:
        self._ended.set()
        self._thread.join()

    def _run(self) -> None:
        for start in range(self._start, self._start + 100_000, 20):
            self._net.send("work.first", list(range(start, start + 20)))
            if self._ended.wait(0.05):
                return


class Journey:
    """A network that moves from cluster to cluster; all of them write into one journal."""

    def __init__(self, folder: Path) -> None:
        self.journal, self.file = folder / "journal", folder / "flowctl.backup"
        self.accepted: set[str] = set()
        """What the functions note for the values that were sent before a backup."""

    def read_notes(self) -> list[str]:
        """Return what the functions noted, in order."""
        return self.journal.read_text().split()

    def back_up(self, cluster: Cluster, number: int) -> None:
        """Back up a cluster while it works, and stop it."""
        values = range(number * 1_000_000, number * 1_000_000 + 200)
        with cluster.control() as control:
            net = Stage(cluster, control, "moved")
            net.send("work.first", values)
            self.accepted |= {f"{step}:{n}" for step in ("first", "second") for n in values}
            with Load(net, values.stop):
                cluster.flowctl("backup", str(self.file))
        cluster.stop()

    def restore(self, cluster: Cluster) -> None:
        """Restore the backup, start the cluster, and check that each call ends after one more run at most."""
        cluster.flowctl("recover", str(self.file))
        with cluster.control() as control:
            finished = outcomes(control)
            before = len(self.read_notes())
            cluster.start()
            net = Stage(cluster, control, "moved")
            until(lambda: self.accepted <= outcomes(control), "everything accepted is finished")
            until(lambda: "long:1" in self.read_notes()[before:], "the long call runs again")
            until(lambda: net.ready("work.broken.dead") == 1, "the dead letter is in its queue")
            runs = Counter(self.read_notes()[before:])
            assert finished & runs.keys() == set()
            assert set(runs.values()) == {1}


def test_a_network_moves_between_all_kinds_of_servers(
    clusters: Iterator[Cluster], tmp_path: Path
) -> None:
    journey, cluster = Journey(tmp_path), next(clusters).start()
    with cluster.control() as control:
        net = Stage(cluster, control, "moved")
        env = {"JOURNAL": str(journey.journal)}
        work = net.code_processor(CODE, "first", "second", "broken", "long", concurrency=5, env=env)
        net.apply({"work": work}, ["work.first -> work.second"])
        (letter,) = net.send("work.broken", [1])
        (long,) = net.send("work.long", [1])
        until(lambda: net.ready("work.broken.dead") == 1, "a dead letter")
        until(lambda: journey.journal.exists(), "the long call runs")
    for number, target in enumerate(clusters, 1):
        journey.back_up(cluster, number)
        journey.restore(target)
        cluster = target
    Path(f"{journey.journal}.open").touch()
    with cluster.control() as control:
        net = Stage(cluster, control, "moved")
        assert net.values([long]) == [1]
        failed = net.call(letter)
        assert failed is not None
        assert failed.status is CallStatus.FAILED
