"""The whole daemon with a real database and real processes; only the workers are stand-ins."""

import json
import os
import random
import signal
import socket
import urllib.request
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from threading import Event
from typing import Any

import pytest

from flowctl.model.cluster.placement import Resize
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired
from flowctl.services.cluster.fleet import describe_effect
from tests.integration.hosts import DEPLOYMENT, SPEC, TIMEOUT, Host
from tests.servers.ports import free_port


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    host = Host(tmp_path)
    yield host
    host.close()


def test_deployment_is_served_and_fully_recorded(host: Host) -> None:
    host.start("--cpus", "2", "--label", "disk=ssd")
    host.place()
    pid = host.runs()
    assert host.live_pids() == [pid]
    (agent,) = host.store.fleet.agents()
    assert (agent.status, agent.slots, agent.labels) == (AgentStatus.RUNNING, 2, {"disk": "ssd"})
    assert agent.resources.memory_total > 0
    (worker,) = host.store.fleet.workers()
    assert (worker.name, worker.deployment) == ("h1.shop.parse.worker.1", DEPLOYMENT)
    assert worker.executors == 2
    host.until(lambda: host.store.fleet.workers()[0].memory > 0)
    host.until(lambda: host.store.fleet.agent("h1").sentence == "1 worker running, concurrency 2")


def test_killed_worker_is_restarted(host: Host) -> None:
    host.start()
    host.place()
    pid = host.runs()
    os.kill(pid, signal.SIGKILL)
    (new,) = host.successors(pid)
    worker = host.until(lambda: next((w for w in host.store.fleet.workers() if w.pid == new), None))
    assert worker.restarts == 1
    host.serves(new)


def test_workers_outlive_a_killed_agent_and_are_found_again(host: Host) -> None:
    host.start()
    host.place()
    pid = host.runs()
    host.kill()
    host.start()
    host.until(lambda: host.store.fleet.agent("h1").pid == host.agents[-1].pid)
    assert host.runs() == pid
    assert host.live_pids() == [pid]
    host.request(Desired.STOPPED)
    host.until(host.is_in(DeploymentStatus.STOPPED))
    assert host.live_pids() == []
    host.until(lambda: host.store.fleet.workers() == [])


def test_exactly_one_worker_remains_whenever_the_agent_is_killed(host: Host) -> None:
    """Deaths at random moments, from before the first spawn on."""
    chance = random.Random(7)
    never = Event()
    host.start()
    host.place()
    for _ in range(8):
        never.wait(chance.uniform(0.0, 1.2))
        host.kill()
        host.start()
        assert len(host.live_pids()) <= 1
    pid = host.runs()
    assert host.live_pids() == [pid]


@pytest.mark.parametrize("point", ["agent.journaled", "agent.spawned"])
def test_exactly_one_worker_remains_after_a_kill_during_start(host: Host, point: str) -> None:
    agent = host.start(FLOWCTL_FAILPOINT=f"{point}:kill")
    host.place()
    assert agent.wait(TIMEOUT) == -signal.SIGKILL
    # For a moment after it was spawned, a process has no name yet.
    before = host.until(host.live_pids) if point == "agent.spawned" else host.live_pids()
    assert len(before) == (point == "agent.spawned")
    host.start()
    pid = host.runs()
    assert host.live_pids() == [pid] == (before or [pid])


def test_code_change_replaces_the_worker_and_scaling_does_not(host: Host) -> None:
    from msgspec.structs import replace

    host.start()
    host.place()
    pid = host.runs()
    processor = host.store.flows.processor("parse", "shop")
    spec = replace(processor.spec, source=replace(SPEC.source, code="def up(x):\n    return 2\n"))
    host.store.flows.rewrite("shop", "parse", spec, receipt=processor.receipt)
    (new,) = host.successors(pid)
    host.serves(new)
    step = Resize(
        network="shop", processor="parse", agent="h1", deployment=DEPLOYMENT, concurrency=1
    )
    assert host.store.fleet.place([step], term=None) == []
    host.until(host.is_in(DeploymentStatus.UPDATING))
    assert host.live_pids() == [new]


def test_removed_deployment_is_cleaned_up(host: Host) -> None:
    host.start()
    host.place()
    host.runs()
    host.request(Desired.REMOVED)
    host.until(lambda: host.store.fleet.deployments() == [])
    assert host.live_pids() == []
    host.until(lambda: host.store.fleet.workers() == [])


def test_crash_loop_is_reported_with_the_last_output(host: Host) -> None:
    host.start(manner="crash")
    host.place()
    host.until(host.is_in(DeploymentStatus.ERROR))
    reason = host.deployment().reason
    assert reason.startswith("crash loop: 5 exits in 5 minutes; worker exited with code 3")
    assert reason.endswith("boom")


def test_import_error_is_reported_on_the_deployment_and_the_worker_stays(host: Host) -> None:
    host.start(manner="broken")
    host.place()
    host.until(host.is_in(DeploymentStatus.ERROR))
    assert host.deployment().reason == "ImportError: nope"
    assert len(host.live_pids()) == 1


def test_a_hung_worker_is_replaced(host: Host) -> None:
    host.start(SILENCE="6")
    host.place()
    pid = host.runs()
    os.kill(pid, signal.SIGSTOP)
    host.successors(pid)
    host.until(lambda: host.runs() != pid)


def test_sigterm_leaves_the_workers(host: Host) -> None:
    agent = host.start()
    host.place()
    pid = host.runs()
    agent.terminate()
    assert "exiting; the workers keep running" in host.ends()
    assert host.live_pids() == [pid]
    assert host.store.fleet.agent("h1").status is AgentStatus.RUNNING


def test_sigterm_stops_workers_when_configured(host: Host) -> None:
    agent = host.start("--stop-workers")
    host.place()
    host.runs()
    agent.terminate()
    host.ends()
    assert host.live_pids() == []
    assert host.store.fleet.agent("h1").status is AgentStatus.STOPPED
    assert host.store.fleet.workers() == []
    run = host.settings.paths.run
    assert {path.name for path in run.iterdir()} == {"agentd-h1", "agentd-h1.lock"}
    assert list((run / "agentd-h1").iterdir()) == []


def test_only_a_shutdown_of_the_host_ends_the_workers(host: Host, tmp_path: Path) -> None:
    marker = tmp_path / "shutdown"
    agent = host.start(FLOWCTL_SHUTDOWN_FILE=str(marker))
    host.place()
    pid = host.runs()
    agent.terminate()
    host.ends()
    assert host.live_pids() == [pid]

    agent = host.start(FLOWCTL_SHUTDOWN_FILE=str(marker))
    host.until(lambda: host.store.fleet.agent("h1").pid == agent.pid)
    marker.touch()
    agent.terminate()
    assert "the host shuts down" in host.ends()
    assert host.live_pids() == []
    found = host.store.fleet.agent("h1")
    assert (found.status, found.requested_status) == (AgentStatus.STOPPED, Desired.RUNNING)


def test_a_stopped_service_names_the_commands_that_start_it(host: Host) -> None:
    host.start(NOTIFY_SOCKET=str(host.settings.paths.run / "notify"))
    host.place()
    host.runs()
    host.store.fleet.request_agent("h1", Desired.STOPPED)
    assert "`flowctl agent resume h1`, and then `systemctl start flowctl-agentd`" in host.ends()
    resumed = host.store.fleet.request_agent("h1", Desired.RUNNING)
    assert describe_effect(resumed).endswith("(on its host: systemctl start flowctl-agentd)")


def test_second_sigterm_exits_without_waiting(host: Host) -> None:
    agent = host.start("--stop-workers", manner="stubborn")
    host.place()
    host.runs()
    agent.terminate()
    host.until(host.is_in(DeploymentStatus.STOPPING))
    agent.terminate()
    host.ends()
    assert host.live_pids() == []


def test_stop_request_ends_workers_and_marks_the_agent_stopped(host: Host) -> None:
    host.start()
    host.place()
    host.runs()
    host.store.fleet.request_agent("h1", Desired.STOPPED)
    host.ends()
    assert host.live_pids() == []
    assert host.store.fleet.agent("h1").status is AgentStatus.STOPPED


def test_second_agent_with_the_same_name_is_rejected(host: Host) -> None:
    first = host.start()
    host.until(lambda: host.store.fleet.agents() != [])
    host.start()
    output = host.ends(expected=1)
    assert f'agent "h1" is already running on this host, pid {first.pid}' in output
    assert "--name" in output


def test_a_database_without_a_schema_is_waited_for(tmp_path: Path) -> None:
    host = Host(tmp_path, migrated=False)
    try:
        host.start()
        host.until(lambda: "flowctl db migrate" in host.log.read_text())
        host.prepare()
        host.place()
        host.runs()
    finally:
        host.close()


@pytest.mark.parametrize(
    "options",
    [
        ("--cpus", "0"),
        ("--label", "nonsense"),
        ("--name", "no/slash"),
        ("--port", "x"),
        ("--port", "70000"),
        ("--interval", "nan"),
    ],
)
def test_invalid_options_are_reported(host: Host, options: tuple[str, str]) -> None:
    assert host.start(*options).wait(TIMEOUT) in {1, 2}
    log_text = host.log.read_text()
    assert options[1] in log_text or "must be" in log_text
    assert "Traceback" not in log_text


def test_health_is_served_over_http(host: Host) -> None:
    port = free_port()
    host.start("--port", str(port))
    host.place()
    host.runs()

    def read_health() -> dict[str, Any]:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=TIMEOUT) as answer:
            return dict(json.load(answer))

    well = {"sentence": "1 worker running, concurrency 2", "status": "green"}
    host.until(lambda: well.items() <= read_health().items())
    assert host.store.fleet.agent("h1").port == port


def _read_until(listener: socket.socket, word: str) -> list[str]:
    words: list[str] = []
    while word not in words:
        words += listener.recv(4096).decode().splitlines()
    return words


def test_agent_notifies_systemd(host: Host) -> None:
    address = str(host.settings.paths.run / "notify")
    listening: AbstractContextManager[socket.socket] = socket.socket(
        socket.AF_UNIX, socket.SOCK_DGRAM
    )
    with listening as listener:
        listener.bind(address)
        listener.settimeout(TIMEOUT)
        agent = host.start(NOTIFY_SOCKET=address, WATCHDOG_USEC="30000000")
        assert _read_until(listener, "READY=1")
        assert _read_until(listener, "STATUS=no deployments")
        assert _read_until(listener, "WATCHDOG=1")
        agent.terminate()
        assert _read_until(listener, "STOPPING=1")
        host.ends()
