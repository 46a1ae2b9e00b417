"""The same over RabbitMQ and Postgres, with two agents: the core of it, and an agent that is lost."""

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import psutil
import pytest

from flowctl.base.clock import SystemClock
from flowctl.model.cluster.requests import FOR_AGENTS
from flowctl.model.states import AgentStatus
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.servers.rabbitmq import PASSWORD
from tests.support.accounts import AccountCluster
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster

PAIR = """
def pair(a, b): return a + b
def spread(n): yield from range(n)
def gathered(values): return values
"""
FOLLOWER = """
from flowctl.__main__ import main
from flowctl.services.logs import remote_logs

remote_logs.LIFETIME, remote_logs._RENEW = 6.0, 1.0
main()
"""
"""`flowctl` whose requests for logs expire soon after it was killed."""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, rabbit_url: str, postgres_module_url: str) -> Cluster:
    return start_cluster(
        request,
        kind=AccountCluster,
        state=postgres_module_url,
        broker=rabbit_url,
        agents=2,
        slots=6,
        schedulers=2,
        env={
            "FLOWCTL_LEASE_TTL": "4",
            "FLOWCTL_LEASE_RENEW": "1",
            "FLOWCTL_LOST_AFTER": "12",
            "FLOWCTL_CLAIM_AFTER": "1",
            "FLOWCTL_CLAIM_LEASE": "10",
        },
    )


def placement(net: Stage) -> Counter[str]:
    """Return how many cpus each agent serves."""
    found: Counter[str] = Counter()
    for deployment in net.control.store.fleet.deployments(net.name):
        found[deployment.agent] += deployment.concurrency
    return found


def test_a_flow_over_two_agents_scales_and_loses_nothing(cluster: Cluster) -> None:
    with stage(cluster, "wide") as net:
        net.apply(
            {
                "a": net.code_processor(STEPS, "step", concurrency=4),
                "b": net.code_processor(STEPS, "step", concurrency=2),
            },
            ["a.step -> b.step"],
        )
        assert set(placement(net)) == {"a1", "a2"}
        net.send("a.step", list(range(300)))
        net.command("scale", "a=1", "b=4", "--wait", "--timeout", "120s")
        net.send("a.step", list(range(300, 600)))
        net.command("scale", "a=0", "--wait", "--timeout", "120s")
        net.command("scale", "a=5", "--wait", "--timeout", "120s")
        found = net.wait_for_finished("b.step", 600)
        assert sorted(net.value(call.id) for call in found) == list(range(600))
        assert Counter(net.executions()) == Counter({str(n): 2 for n in range(600)})


def test_kills_in_the_middle_of_calls(cluster: Cluster) -> None:
    with stage(cluster, "killed") as net:
        net.apply({"a": net.code_processor(STEPS, "gated", concurrency=2)})
        ids = net.send("a.gated", [1, 2])
        net.await_executions(2)
        for pid in net.pids("a").values():
            os.kill(pid, signal.SIGKILL)
        net.await_executions(4)
        # The functions run already, and their new workers may not be on record yet.
        (executor, *_) = until(lambda: net.executors("a"), "executors")
        os.kill(executor, signal.SIGKILL)
        cluster.daemons["a1"].kill()
        cluster.daemons["s1"].kill()
        net.await_executions(5)
        net.open_gate()
        assert net.values(ids) == [1, 2]
        assert len(net.calls("a.gated")) == 2


def test_joins_and_gathers(cluster: Cluster) -> None:
    with stage(cluster, "met") as net:
        names = ("step", "gated", "spread", "gathered")
        code = net.code_processor(STEPS + PAIR, *names, concurrency=2)
        code["sockets"]["pair"] = {"join": "zip"}
        net.apply(
            {"a": code},
            [
                {"from": "a.step", "to": "a.pair", "argument": "a"},
                {"from": "a.gated", "to": "a.pair", "argument": "b"},
                {"from": "a.spread", "to": "a.gathered", "gather": "a.spread"},
            ],
        )
        net.open_gate()
        net.send("a.step", list(range(20)))
        net.send("a.gated", list(range(20)))
        assert [net.value(call.id) for call in net.wait_for_finished("a.pair", 20)]
        assert len(net.wait_for_finished("a.pair", 20)) == 20
        net.send("a.spread", [50])
        (gathered,) = net.wait_for_finished("a.gathered", 1)
        assert net.value(gathered.id) == list(range(50))


def test_other_agent_takes_over_from_a_lost_agent(cluster: Cluster) -> None:
    with stage(cluster, "moved") as net:
        net.apply({"a": net.code_processor(STEPS, "gated", concurrency=1)})
        (home,) = placement(net)
        ids = net.send("a.gated", [1])
        net.await_executions(1)
        pids = [cluster.daemons[home].process.pid, *net.pids("a").values()]
        cluster.daemons[home].abandon()
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        del cluster.daemons[home]

        def is_lost() -> bool:
            return net.control.store.fleet.agent(home).status is AgentStatus.LOST

        until(is_lost, "the agent counts as lost")
        assert home in net.command("ls", "agents")
        until(lambda: set(placement(net)) == {"a1", "a2"} - {home}, "its place is taken")
        net.await_executions(2)
        net.open_gate()
        assert net.values(ids) == [1]
        cluster.start_agent(home)
        until(lambda: not is_lost(), "it is back")
        assert net.values(net.send("a.gated", [3])) == [3]


def test_no_password_is_shown_anywhere(cluster: Cluster) -> None:
    def is_healthy() -> bool:
        doctor = cluster.invoke("doctor")
        assert PASSWORD not in doctor.stdout + doctor.stderr
        return doctor.returncode == 0

    # A stall of the machine can cost the scheduler its short lease.
    until(is_healthy, "`doctor` finds no failure")
    assert PASSWORD not in cluster.flowctl("config", "view") + cluster.flowctl("info")
    logs = cluster.settings.paths.logs.rglob("*.log")
    assert not [log for log in logs if PASSWORD in log.read_text(errors="replace")]
    for process in cluster.processes():
        with contextlib.suppress(psutil.NoSuchProcess):
            assert PASSWORD not in " ".join(process.cmdline())


def test_logs_of_other_hosts_are_merged(cluster: Cluster, tmp_path: Path) -> None:
    """Whoever reads them has a folder of logs elsewhere, as on another host."""
    elsewhere = cluster.env | {"FLOWCTL_LOGS": str(tmp_path)}
    with stage(cluster, "loud") as net:
        net.apply(
            {"a": net.code_processor("def cry(n): print('cry number', n)", "cry", concurrency=2)}
        )
        net.wait_for_end(net.send("a.cry", [1, 2, 3]))

        def cries(env: dict[str, str]) -> list[str]:
            words = ["-n", "loud", "logs", "--grep", "cry number", "-o", "jsonl"]
            lines = cluster.invoke(*words, env=env).stdout.splitlines()
            return sorted(json.loads(line)["text"] for line in lines)

        expected = [f"cry number {n}" for n in (1, 2, 3)]
        until(lambda: cries(cluster.env) == expected, "the lines are logged")
        # A host that does not answer within a few seconds is left out.
        until(lambda: cries(elsewhere) == expected, "the logs of the other hosts")

        def sources() -> set[str]:
            result = cluster.invoke("logs", "--limit", "0", "-o", "jsonl", env=elsewhere).stdout
            return {json.loads(line)["source"] for line in result.splitlines()}

        until(lambda: {"a1", "a2"} <= sources(), "the logs of both agents")

        command = [
            sys.executable,
            "-c",
            FOLLOWER,
            "logs",
            "-f",
            "--grep",
            "leading in",
            "-o",
            "jsonl",
        ]
        with subprocess.Popen(command, env=elsewhere, stdout=subprocess.PIPE) as follower:
            assert follower.stdout is not None
            until(lambda: select.select([follower.stdout], [], [], 0)[0], "a line comes")
            assert json.loads(follower.stdout.readline())["source"] in {"s1", "s2"}
            follower.terminate()
            follower.communicate(timeout=TIMEOUT)
        until(
            lambda: not net.control.store.requests.open(FOR_AGENTS, SystemClock().now()),
            "nobody asks any more",
        )
