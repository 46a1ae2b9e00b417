"""Work leaves a drained agent and returns to it, over RabbitMQ and Postgres, while a ledger records each call."""

import contextlib
import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count, pairwise
from pathlib import Path
from threading import Event

import pytest

from flowctl.model.states import AgentStatus, Desired
from flowctl.services.cluster.fleet import last_lease
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.accounts import AccountCluster
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

LEDGER = """
def record(item):
    began = time.time()
    time.sleep(0.05)
    note(f"{os.environ['NAME']},{item['n']},{began},{time.time()}")
"""
BATCH = 10


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, rabbit_url: str, postgres_module_url: str) -> Cluster:
    return start_cluster(
        request,
        kind=AccountCluster,
        state=postgres_module_url,
        broker=rabbit_url,
        agents=2,
        slots=8,
        env={"FLOWCTL_BALANCE_AFTER": "1", "FLOWCTL_LEASE_TTL": "4", "FLOWCTL_LEASE_RENEW": "1"},
    )


def load(net: Stage) -> Counter[str]:
    found: Counter[str] = Counter()
    for deployment in net.control.store.fleet.deployments(net.name):
        found[deployment.agent] += deployment.concurrency
    return found


def has_retired(net: Stage) -> bool:
    deployments = net.control.store.fleet.deployments(net.name)
    return any(item.requested_status is Desired.REMOVED for item in deployments)


@contextlib.contextmanager
def traffic(net: Stage, names: list[str]) -> Iterator[list[int]]:
    """Send numbers to each processor in order, and wait for their results at the end."""
    sent: list[int] = []
    over = Event()

    def send() -> None:
        ids = []
        for first in count(0, BATCH):
            numbers = range(first, first + BATCH)
            for name in names:
                ids += net.send(f"{name}.record", [{"n": n, "key": "k"} for n in numbers])
            sent.extend(numbers)
            if over.wait(0.5):
                break
        net.values(ids)

    with ThreadPoolExecutor(1) as pool:
        sender = pool.submit(send)
        try:
            yield sent
        finally:
            over.set()
        sender.result()


def entries(net: Stage, name: str) -> list[tuple[float, float, int]]:
    """Return the start, end and number of each call of a processor, the earliest first."""
    rows = [line.split(",") for line in net.executions()]
    return sorted((float(row[2]), float(row[3]), int(row[1])) for row in rows if row[0] == name)


def test_no_call_is_lost_repeated_or_reordered_although_daemons_die(cluster: Cluster) -> None:
    with stage(cluster, "ledger") as net:
        ordered = {"record": {"task": "record", "limit": {"by": "key", "concurrency": 1}}}
        sizes = {"serial": 1, "ordered": 2, "wide": 3}
        processors = {
            name: net.code_processor(STEPS + LEDGER, "record", concurrency=size, env={"NAME": name})
            for name, size in sizes.items()
        }
        processors["ordered"]["sockets"] = ordered
        net.apply(processors)
        fleet = net.control.store.fleet
        (home,) = (item.agent for item in fleet.deployments(net.name, "serial"))
        (other,) = {"a1", "a2"} - {home}
        with traffic(net, list(sizes)) as sent:
            before = load(net)
            fleet.request_agent(home, Desired.PAUSED, move=True)
            until(lambda: load(net) != before, "a move begins", pause=0.01)
            term = last_lease(net.control).term
            cluster.daemons["s1"].kill()
            cluster.daemons[home].kill()
            # The command gives up after some seconds without a scheduler.
            until(lambda: last_lease(net.control).term > term, "the next scheduler leads")
            cluster.flowctl("agent", "drain", home, "--move", "--wait", "--timeout", "180s")
            assert load(net) == {other: 6}

            fleet.request_agent(home, Desired.RUNNING)
            until(lambda: load(net) != {other: 6}, "a move begins", pause=0.01)
            cluster.daemons[home].kill()
            until(lambda: load(net) == {"a1": 3, "a2": 3}, "the work spreads")
        for name in sizes:
            assert sorted(number for _, _, number in entries(net, name)) == sent
        assert [number for _, _, number in entries(net, "ordered")] == sent
        for name in ("serial", "ordered"):
            assert all(first[1] <= second[0] for first, second in pairwise(entries(net, name)))


def test_a_drain_waits_for_running_calls_and_names_what_stays(cluster: Cluster) -> None:
    with stage(cluster, "drained") as net:
        net.command("agent", "drain", "a2")
        net.apply(
            {
                "slow": net.code_processor(STEPS, "gated"),
                "bound": net.code_processor(STEPS, "step", host="a1"),
            }
        )
        ids = net.send("slow.gated", [1, 2])
        net.await_executions(1)
        net.command("agent", "drain", "a1", "--move")
        net.command("agent", "resume", "a2")
        until(lambda: has_retired(net), "the old worker is to end")
        waiting = cluster.invoke("agent", "drain", "a1", "--move", "--wait", "--timeout", "10s")
        assert "after 10 s: agent a1 has 2 deployments left" in waiting.stderr
        assert net.executions() == ["1"]
        net.open_gate()
        assert net.values(ids) == [1, 2]
        assert net.executions() == ["1", "2"]
        blocked = cluster.invoke("agent", "drain", "a1", "--move", "--wait")
        assert blocked.returncode
        assert "drained/bound.deploy1 stays on a1: its processor has `host: a1`" in blocked.stderr
        net.command("agent", "resume", "a1")
        assert not net.control.store.fleet.agent("a1").moves_work


def test_logs_include_drained_agents_and_name_stopped_ones(
    cluster: Cluster, tmp_path: Path
) -> None:
    elsewhere = cluster.env | {"FLOWCTL_LOGS": str(tmp_path), "FLOWCTL_RUN": str(tmp_path)}
    cluster.flowctl("agent", "drain", "a1")
    cluster.daemons.pop("a2").stop()
    with cluster.control() as control:
        assert control.store.fleet.agent("a2").status is AgentStatus.STOPPED

    def sources() -> set[str]:
        shown = cluster.invoke("logs", "--limit", "0", "-o", "jsonl", env=elsewhere)
        assert "agent a2 is stopped: the logs of its host are missing" in shown.stderr
        return {json.loads(line)["source"] for line in shown.stdout.splitlines()}

    until(lambda: "a1" in sources(), "the logs of the drained agent")
    assert "a2" not in cluster.invoke("logs").stderr  # this machine has its files
