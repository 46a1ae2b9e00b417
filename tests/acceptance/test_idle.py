"""A processor that nobody calls has no processes; the next message starts them, and runs once.

One cluster for each pair of broker and database.
"""

import json
import os
import signal
from collections import Counter
from pathlib import Path

import psutil
import pytest

from flowctl.model.states import DeploymentStatus, ProcessorStatus, WorkerStatus
from tests.acceptance.idle import IDLE, PIDS, until_idle, until_spare
from tests.acceptance.network_driver import STEPS, stage
from tests.support.cluster import Cluster, has_ended, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

HELD_START = STEPS + "\nwhile os.path.exists(os.environ['BLOCKER']): time.sleep(0.02)\n"


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, request.param, slots=8)


def test_idle_processor_serves_the_next_call_and_reports_correct_status(cluster: Cluster) -> None:
    with stage(cluster, "rare") as net:
        net.apply({"a": net.code_processor(STEPS, "step", idle_after="1s", concurrency=2)})
        until_idle(net)
        (deployment,) = net.control.store.fleet.deployments(net.name)
        assert deployment.status is DeploymentStatus.RUNNING
        (worker,) = net.control.store.fleet.workers(net.name)
        assert worker.status is WorkerStatus.RUNNING
        found = net.until_processor(
            "a", lambda p: p.running_concurrency == 2, "has its concurrency"
        )
        assert found.status is ProcessorStatus.RUNNING
        assert IDLE in net.command("ls", "workers")
        assert IDLE in net.command("why", "a")
        net.command("start", "a", "--wait")
        net.command("scale", "a=3", "--wait")
        assert not net.pids("a"), "neither needs a process"
        for number in range(3):
            assert net.command("call", "a.step", str(number)) == f"{number}\n"
            until_idle(net)
        assert net.executions() == ["0", "1", "2"]


def test_a_spare_worker_and_its_executor_serve_the_first_call(cluster: Cluster) -> None:
    with stage(cluster, "spare") as net:
        net.apply({"a": net.code_processor(PIDS, "pids", idle_after="1s") | {"env": {}}})
        until_idle(net)
        worker, executor = until_spare(cluster)
        worker.kill()
        until(lambda: has_ended(executor), "its executor ends with it")
        pids = [process.pid for process in until_spare(cluster)]
        assert json.loads(net.command("call", "a.pids", "1")) == pids
        until_idle(net)
        worker, executor = until_spare(cluster)
    until(lambda: has_ended(worker) and has_ended(executor), "no deployment needs them")


def test_messages_for_an_idle_processor_run_once_and_in_order(cluster: Cluster) -> None:
    with stage(cluster, "order") as net:
        one = net.code_processor(STEPS, "step", idle_after="1s")
        net.apply({"a": one, "b": one}, ["a.step -> b.step"])
        until_idle(net, "a")
        until_idle(net, "b")
        numbers = list(range(30))
        assert net.values(net.send("a.step", numbers)) == numbers
        net.wait_for_finished("b.step", len(numbers))
        seen = [int(word) for word in net.executions()]
        assert Counter(seen) == Counter(numbers * 2)
        assert list(dict.fromkeys(seen)) == numbers


def test_a_paused_processor_stays_without_process_until_it_resumes(cluster: Cluster) -> None:
    with stage(cluster, "paused") as net:
        net.apply({"a": net.code_processor(STEPS, "step", idle_after="1s")})
        until_idle(net)
        net.command("pause", "a", "--wait")
        sent = net.send("a.step", [1])
        until(lambda: net.ready("a.step") == 1, "the message waits")
        assert not net.pids("a")
        net.command("resume", "a")
        assert net.values(sent) == [1]
        assert net.executions() == ["1"]


def test_a_killed_agent_finds_its_idle_processors_again(cluster: Cluster) -> None:
    with stage(cluster, "agent") as net:
        net.apply({"a": net.code_processor(STEPS, "step", idle_after="1s")})
        agent = cluster.daemons["a1"]
        for number in range(3):
            until_idle(net)
            former = agent.process.pid
            sent = net.send("a.step", [number]) if number else []
            os.kill(former, signal.SIGKILL)
            until(lambda old=former: agent.process.pid != old, "the agent is started again")
            sent = sent or net.send("a.step", [number])
            assert net.values(sent) == [number]
        assert net.executions() == ["0", "1", "2"]


def test_a_restarted_agent_keeps_the_worker_that_a_message_started(cluster: Cluster) -> None:
    with stage(cluster, "adopted") as net:
        net.apply({"a": net.code_processor(STEPS, "gated", idle_after="1s")})
        until_idle(net)
        sent = net.send("a.gated", [7])
        net.await_executions(1)
        worker, agent = net.pid("a"), cluster.daemons["a1"]
        former = agent.process.pid
        os.kill(former, signal.SIGKILL)
        until(
            lambda: net.control.store.fleet.agent("a1").pid not in (0, former),
            "the next agent reports",
        )
        assert net.pid("a") == worker
        net.open_gate()
        assert net.values(sent) == [7]
        assert set(net.pids("a").values()) <= {worker}  # it may be idle already
        assert net.executions() == ["7"]
        until_idle(net)


def test_a_worker_that_dies_while_it_starts_loses_nothing(cluster: Cluster, tmp_path: Path) -> None:
    blocker = tmp_path / "blocker"
    with stage(cluster, "killed") as net:
        env = {"BLOCKER": str(blocker)}
        net.apply({"a": net.code_processor(HELD_START, "step", idle_after="1s", env=env)})
        until_idle(net)
        blocker.touch()
        sent = net.send("a.step", [1, 2, 3])
        psutil.Process(net.pid("a")).kill()
        blocker.unlink()
        assert net.values(sent) == [1, 2, 3]
        assert net.executions() == ["1", "2", "3"]


@pytest.mark.parametrize("point", ["agent.journaled:kill:2", "agent.spawned:kill:2"])
def test_an_agent_that_dies_while_it_starts_a_worker_loses_nothing(
    request: pytest.FixtureRequest, point: str, tmp_path: Path
) -> None:
    mark = tmp_path / "killed"
    cluster = start_cluster(request, home=tmp_path, env={"FLOWCTL_FAILPOINT": f"{point}:{mark}"})
    with stage(cluster, "shop") as net:
        net.apply({"a": net.code_processor(STEPS, "step", idle_after="1s")})
        until_idle(net)
        sent = net.send("a.step", [1, 2, 3])
        assert net.values(sent) == [1, 2, 3]
        assert mark.exists()
        assert net.executions() == ["1", "2", "3"]


@pytest.mark.parametrize("cluster", ["embedded"], indirect=True)
def test_a_change_of_the_code_is_tried_at_once(cluster: Cluster) -> None:
    with stage(cluster, "changed") as net:
        net.apply({"a": net.code_processor(STEPS, "step", idle_after="1s")})
        until_idle(net)
        file = net.write(
            {"a": net.code_processor("import missing_module\n" + STEPS, "step", idle_after="1s")}
        )
        done = cluster.invoke("apply", str(file), "-y", "--wait")
        assert done.returncode != 0
        assert "missing_module" in done.stderr
        deployments = json.loads(net.command("ls", "deployments", "-o", "json"))
        assert "error" in json.dumps(deployments)
