"""`flowctl down` leaves no process, also after an agent was killed."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.config.settings import load
from flowctl.services.hosts import local_daemons, orphaned_workers
from tests.cluster import until
from tests.command import TIMEOUT, Command, processes_in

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
def busy(tmp_path: Path) -> Iterator[Command]:
    """A home whose daemons were killed while a worker runs a call."""
    command = Command(tmp_path / "home")
    try:
        command.ok("up", "-d")
        command.ok("apply", "-", "--wait", stdin=RECIPE)
        command.ok("send", "orders.hold", f'"{tmp_path}"')
        until((tmp_path / "started").exists, "the call runs")
        until(lambda: statuses(command) == ["running"], "the call is recorded")
        paths = load(command.environment).paths
        for member in local_daemons.alive(paths):
            os.kill(member.pid, signal.SIGKILL)
        until(lambda: not local_daemons.alive(paths), "the daemons have ended")
        yield command
    finally:
        command("down", "--force")


def statuses(command: Command) -> list[str]:
    return [call["status"] for call in command.ok("ls", "calls", "-o", "json").json["items"]]


@pytest.mark.quick
def test_the_worker_of_a_killed_agent_finishes_its_call_and_stops(
    busy: Command, tmp_path: Path
) -> None:
    with busy.begin("down") as down:
        try:
            assert "has no agent; stopping it after its calls" in down.stderr.readline()
        finally:
            (tmp_path / "released").touch()
        _, messages = down.communicate(timeout=TIMEOUT)
    assert down.returncode == 0
    assert "stopped 1 worker without an agent" in messages
    assert processes_in(busy.home) == []
    assert statuses(busy) == ["finished"]


def test_force_interrupts_the_worker_of_a_killed_agent(busy: Command) -> None:
    assert "stopped 1 worker without an agent" in busy.ok("down", "--force").err
    assert processes_in(busy.home) == []
    assert "no daemons are running" in busy.ok("down").err


def test_a_worker_is_found_after_another_start_and_through_a_link_to_its_home(
    busy: Command, tmp_path: Path
) -> None:
    busy.ok("up", "-d", "--agents", "2")
    (tmp_path / "link").symlink_to(busy.home)
    answer = Command(tmp_path / "link").ok("down", "--force")
    assert "stopped scheduler, a1, a2, 1 worker without an agent" in answer.err
    assert processes_in(busy.home) == []


def test_a_worker_that_another_agent_has_adopted_is_left_alone(busy: Command) -> None:
    paths = load(busy.environment).paths
    (worker,) = orphaned_workers.find(paths)
    with subprocess.Popen([sys.executable, "-m", "agentd"], env=busy.environment) as agent:
        try:
            until(lambda: not orphaned_workers.find(paths), "the agent runs")
            assert "no daemons are running" in busy.ok("down", "--force").err
            assert local_daemons.is_alive(worker)
        finally:
            agent.kill()
