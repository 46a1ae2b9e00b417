"""A kill at any step of a failure, a purge, a retry or the parking of old letters loses no call.

The ledger shows that no call succeeds twice, either.
"""

import signal
from collections.abc import Iterator
from itertools import count

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.model.calls.messages import Outgoing
from flowctl.services.control import Control
from flowctl.services.queues import queues
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster
from tests.support.ledger_network import Ledger, lines

QUEUE, DEAD = "kills.p.work", "kills.p.work.dead"
CALLS = list(range(300))
"""More than a broker passes on at once, so that a kill leaves a part of them."""
RECOVERY = 30.0
"""Seconds after a kill within which all calls have succeeded."""
_ONCE = count()


class Site:
    """The running network."""

    def __init__(self, cluster: Cluster, control: Control) -> None:
        self.cluster, self.control = cluster, control
        self.ledger = Ledger(cluster.home)
        self.parked = control.store.traffic.parked

    def send(self) -> None:
        self.cluster.flowctl("send", "p.work", "--each", lines(CALLS))

    def fail(self) -> None:
        """Make a dead letter of each call, and then repair the function."""
        self.ledger.broken.touch()
        self.send()
        self.until_dead()
        self.ledger.broken.unlink()

    def until_dead(self) -> None:
        until(lambda: self.parked.counts([DEAD]) == {DEAD: len(CALLS)}, "all are dead letters")
        until(lambda: not queues.count_waiting(self.control, [QUEUE]), "the queue is empty")

    def kill_command(self, point: str, *words: str) -> None:
        env = self.cluster.env | {"FLOWCTL_FAILPOINT": f"{point}:kill"}
        assert self.cluster.invoke(*words, env=env).returncode == -signal.SIGKILL

    def arm(self, daemon: str, point: str) -> str:
        """Start a daemon so that it, or one of its workers, is killed once; return the mark."""
        mark = f"killed-{next(_ONCE)}"
        self.cluster.env["FLOWCTL_FAILPOINT"] = f"{point}:kill:1:{self.cluster.home / mark}"
        if daemon == "a1":
            self.cluster.start_agent(daemon)
        else:
            self.cluster.start_daemon(daemon, "schedulerd", "--name", daemon)
        self.cluster.env = {k: v for k, v in self.cluster.env.items() if k != "FLOWCTL_FAILPOINT"}
        return mark

    def check_ledger(self) -> None:
        def is_done() -> bool:
            is_sent = not self.control.store.traffic.outbox.queues()
            has_all = set(self.ledger.numbers()) == set(CALLS)
            return has_all and is_sent and not queues.count_waiting(self.control, [QUEUE])

        until(is_done, "all calls have succeeded", timeout=RECOVERY)
        assert self.ledger.numbers() == CALLS
        assert self.parked.queues() == []


@pytest.fixture(scope="module", params=BACKENDS)
def running(request: pytest.FixtureRequest) -> Iterator[Site]:
    env = {"FLOWCTL_SWEEP_AFTER": "0.5", "FLOWCTL_LEASE_TTL": "5", "FLOWCTL_LEASE_RENEW": "1"}
    cluster = start_cluster(request, request.param, slots=1, env=env)
    with cluster.control() as control:
        site = Site(cluster, control)
        cluster.flowctl("apply", site.ledger.recipe("kills", "work"), "-y", "--wait")
        yield site


@pytest.fixture
def site(running: Site) -> Site:
    running.ledger.clear()
    return running


@pytest.mark.parametrize("running", ["embedded"], indirect=True)
@pytest.mark.parametrize("point", ["worker.executed", "worker.committed", "worker.acked"])
def test_a_kill_during_a_failure(site: Site, point: str) -> None:
    site.cluster.daemons.pop("a1").stop()
    mark = site.arm("a1", point)
    site.fail()
    assert (site.cluster.home / mark).exists()

    site.cluster.flowctl("errors", "retry", "--all", "-y")
    site.check_ledger()


def test_a_kill_during_a_retry(site: Site) -> None:
    site.fail()
    site.kill_command("parked.taken", "errors", "retry", "--all", "-y")
    site.check_ledger()


def test_kills_during_a_purge_and_its_undo(site: Site) -> None:
    site.cluster.flowctl("pause", "p", "--wait")
    site.send()
    for point in ("trash.recorded", "parked.stored", "trash.moved"):
        site.kill_command(point, "queue", "purge", QUEUE, "-y")
        site.cluster.flowctl("undo", "-y")
        until(
            lambda: queues.count_waiting(site.control, [QUEUE]) == {QUEUE: len(CALLS)},
            "each call is queued once",
        )

    site.cluster.flowctl("queue", "purge", QUEUE, "-y")
    site.kill_command("parked.taken", "undo", "-y")
    site.cluster.flowctl("undo", "-y")
    site.cluster.flowctl("start", "p")
    site.check_ledger()


def test_a_kill_while_old_dead_letters_are_parked(site: Site) -> None:
    site.fail()
    letters = queues.all_messages(site.control, DEAD)
    site.control.broker.declare([QueueSpec(name=DEAD)])
    site.cluster.daemons.pop("s1").stop()
    site.control.broker.publish([Outgoing(queue=DEAD, message=letter) for letter in letters])
    site.parked.clear(DEAD)

    mark = site.arm("s1", "parked.stored")
    site.until_dead()
    assert (site.cluster.home / mark).exists()
    assert site.parked.ids(DEAD) == [letter.id for letter in letters]

    site.cluster.flowctl("errors", "retry", "--all", "-y")
    site.check_ledger()
