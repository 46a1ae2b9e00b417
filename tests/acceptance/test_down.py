"""`flowctl down` leaves no process, also after an agent was killed."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.config.settings import load
from flowctl.services.hosts import local_daemons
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
        command.close()


def statuses(command: Command) -> list[str]:
    return [call["status"] for call in command.ok("ls", "calls", "-o", "json").json["items"]]


@pytest.mark.quick
def test_the_worker_of_a_killed_agent_finishes_its_call_and_stops(
    busy: Command, tmp_path: Path
) -> None:
    with busy.begin("down") as down:
        try:
            assert "waiting for 1 running call" in down.stderr.readline()
        finally:
            (tmp_path / "released").touch()
        _, messages = down.communicate(timeout=TIMEOUT)
    assert down.returncode == 0
    assert "stopped 1 worker whose agent had ended" in messages
    assert processes_in(busy.home) == []
    assert statuses(busy) == ["finished"]


def test_force_interrupts_the_worker_of_a_killed_agent(busy: Command) -> None:
    assert "stopped 1 worker whose agent had ended" in busy.ok("down", "--force").err
    assert processes_in(busy.home) == []
    assert "no daemons are running" in busy.ok("down").err
