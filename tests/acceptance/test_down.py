"""`flowctl down` waits for calls and leaves no worker, whatever has happened to the agent."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.services.daemons import local_daemons, orphaned_workers
from tests.support.cluster import until
from tests.support.command import TIMEOUT, Command, processes_in

RECIPE = """\
version: 1
network: shop
processors:
  orders:
    source:
      code: |
        import pathlib, time

        def hold(folder):
            pathlib.Path(folder, "started").touch()
            while not pathlib.Path(folder, "released").exists():
                time.sleep(0.05)
            return "done"
    sockets: {hold: hold}
"""


@pytest.fixture
def running(tmp_path: Path) -> Iterator[Command]:
    """A home in which a worker runs a call."""
    command = Command(tmp_path / "home")
    try:
        command.ok("up", "-d")
        command.ok("apply", "-", "--wait", stdin=RECIPE)
        command.ok("send", "orders.hold", f'"{tmp_path}"')
        until((tmp_path / "started").exists, "the call runs")
        until(lambda: statuses(command) == ["running"], "the call is recorded")
        yield command
    finally:
        command("down", "--force")


@pytest.fixture
def orphaned(running: Command) -> Command:
    """That home after its daemons were killed."""
    paths = load(running.environment).paths
    for member in local_daemons.alive(paths):
        os.kill(member.pid, signal.SIGKILL)
    until(lambda: not local_daemons.alive(paths), "the daemons have ended")
    return running


def statuses(command: Command) -> list[str]:
    return [call["status"] for call in command.ok("ls", "calls", "-o", "json").json["items"]]


def test_the_worker_of_a_killed_agent_finishes_its_call_and_stops(
    orphaned: Command, tmp_path: Path
) -> None:
    with orphaned.begin("down") as down:
        try:
            assert "has no agent; stopping it after its calls" in down.stderr.readline()
        finally:
            (tmp_path / "released").touch()
        _, messages = down.communicate(timeout=TIMEOUT)
    assert down.returncode == 0
    assert "stopped 1 worker without an agent" in messages
    assert processes_in(orphaned.home) == []
    assert statuses(orphaned) == ["finished"]


def test_force_interrupts_the_worker_of_a_killed_agent(orphaned: Command) -> None:
    assert "stopped 1 worker without an agent" in orphaned.ok("down", "--force").err
    assert processes_in(orphaned.home) == []
    shown = orphaned("status", "-o", "json").json
    assert (shown["workers"], [agent["status"] for agent in shown["agents"]]) == (0, ["stopped"])
    assert "no daemons are running" in orphaned.ok("down").err
    orphaned.ok("up", "-d")
    until(lambda: orphaned("status").code == 0, "the processor runs again")


def test_status_reports_a_killed_agent_at_once(running: Command) -> None:
    until(lambda: "in hold: " in running.ok("why", "orders").out, "why shows the line of the call")
    paths = load(running.environment).paths
    (agent,) = (member for member in local_daemons.alive(paths) if member.program == "agentd")
    os.kill(agent.pid, signal.SIGKILL)
    until(lambda: not local_daemons.is_alive(agent), "the agent has ended")
    answer = running("status")
    assert answer.code == 8
    assert f"! agent {agent.name} is suspect" in answer.out


def test_a_worker_is_found_after_another_start_and_through_a_link_to_its_home(
    orphaned: Command, tmp_path: Path
) -> None:
    orphaned.ok("up", "-d", "--agents", "2")
    (tmp_path / "link").symlink_to(orphaned.home)
    answer = Command(tmp_path / "link").ok("down", "--force")
    assert "stopped scheduler, a1, a2, 1 worker without an agent" in answer.err
    assert processes_in(orphaned.home) == []


def test_a_worker_that_another_agent_has_adopted_is_left_alone(orphaned: Command) -> None:
    paths = load(orphaned.environment).paths
    (worker,) = orphaned_workers.find(paths)
    with subprocess.Popen([sys.executable, "-m", "agentd"], env=orphaned.environment) as agent:
        try:
            until(lambda: not orphaned_workers.find(paths), "the agent runs")
            assert "no daemons are running" in orphaned.ok("down", "--force").err
            assert local_daemons.is_alive(worker)
        finally:
            agent.kill()


def test_the_call_of_an_agent_that_is_stopping_already_is_not_interrupted(
    running: Command, tmp_path: Path
) -> None:
    (agent,) = [
        member
        for member in local_daemons.alive(load(running.environment).paths)
        if member.program == "agentd"
    ]
    os.kill(agent.pid, signal.SIGTERM)
    until(lambda: "shutting down" in Path(agent.log).read_text(), "the agent is stopping")
    with running.begin("down") as down:
        try:
            assert "waiting for 1 running call" in down.stderr.readline()
        finally:
            (tmp_path / "released").touch()
        down.communicate(timeout=TIMEOUT)
    assert statuses(running) == ["finished"]
    assert Path(agent.log).read_text().count("received SIGTERM") == 1
