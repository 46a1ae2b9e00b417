"""The dead letters, the trash and the calls of removed tasks of 0.9.0 open whole, and can run."""

import json
from pathlib import Path
from typing import NamedTuple

import pytest

from flowctl.services import change_log
from flowctl.services.queues import queues
from tests.support.cluster import Cluster, Daemon, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.ledger_network import Ledger, lines
from tests.support.previous_release import RELEASE, shared_release

pytestmark = pytest.mark.slow("releases")

DEAD, LEFT = "old.p.fails.dead", "old.p.removed"


class OldHome(NamedTuple):
    """What 0.9.0 has written: three calls of each kind, and three dead letters in the trash."""

    cluster: Cluster
    ledger: Ledger
    backup: Path


@pytest.fixture(scope="module")
def old(request: pytest.FixtureRequest) -> OldHome:
    release = shared_release(RELEASE["0.9.0"])
    broker = request.getfixturevalue("rabbit_url") if request.param == "rabbit" else ""
    cluster = prepare_cluster(request, broker=broker)
    ledger = Ledger(cluster.home)

    def flowctl(*words: str) -> str:
        return release.flowctl(cluster.env, *words)

    def fail(numbers: range) -> None:
        def count_dead() -> int:
            rows = json.loads(flowctl("ls", "queues", "-o", "json"))["items"]
            return sum(row["ready"] for row in rows if row["name"] == DEAD)

        flowctl("send", "p.fails", "--each", lines(numbers))
        until(lambda: count_dead() == len(numbers), "the calls are dead letters")

    flowctl("db", "migrate")
    daemons = {"s0": ["schedulerd"], "a0": ["agentd", "--cpus", "1", "--stop-workers"]}
    for name, words in daemons.items():
        command = [*release.python, "-m", *words, "--name", name]
        log = cluster.settings.paths.logs / f"{name}.log"
        cluster.daemons[name] = Daemon(command, release.env(cluster.env), log)

    ledger.broken.touch()
    flowctl("apply", ledger.recipe("old", "fails", "purged", "removed"), "-y")
    fail(range(3))
    flowctl("queue", "purge", DEAD, "-y")
    fail(range(3, 6))
    for name in daemons:
        cluster.daemons.pop(name).stop()
    ledger.broken.unlink()

    flowctl("send", "p.purged", "--each", lines(range(6, 9)))
    flowctl("queue", "purge", "p.purged", "-y")
    flowctl("send", "p.removed", "--each", lines(range(9, 12)))
    flowctl("apply", ledger.recipe("old", "fails", "purged"), "-y")

    backup = cluster.home / "backup"
    flowctl("backup", str(backup))
    return OldHome(cluster, ledger, backup)


def run_all(cluster: Cluster, ledger: Ledger) -> None:
    """Check that all calls are there before a daemon runs, and then run each of them."""
    ledger.clear()
    with cluster.control() as control:
        parked = control.store.traffic.parked
        trash = [record.queue for record in control.store.journal.trash()]
        assert parked.counts([DEAD, *trash]) == {DEAD: 3, trash[0]: 3, trash[1]: 3}
        purges = [entry.id for entry in change_log.history(control) if entry.action == "purge"]

        cluster.start()
        until(lambda: parked.counts([LEFT]) == {LEFT: 3}, "the calls of the removed task are rows")
        for number in purges:
            cluster.flowctl("undo", str(number), "-y")
        cluster.flowctl("errors", "retry", "--all", "-y")
        cluster.flowctl("queue", "move", LEFT, "p.purged", "-y")

        until(lambda: len(ledger.numbers()) >= 12, "all calls have run")
        cluster.stop()
        assert ledger.numbers() == list(range(12))
        assert parked.queues() == []
        assert queues.count_waiting(control, queues.every_queue(control)) == {}


@pytest.mark.parametrize("old", ["embedded"], indirect=True)
def test_a_backup_opens_whole(request: pytest.FixtureRequest, old: OldHome) -> None:
    cluster = prepare_cluster(request)
    cluster.flowctl("recover", str(old.backup))
    run_all(cluster, old.ledger)


@pytest.mark.parametrize("old", ["embedded", "rabbit"], indirect=True)
def test_a_home_opens_whole(old: OldHome) -> None:
    old.cluster.flowctl("db", "migrate")
    run_all(old.cluster, old.ledger)
