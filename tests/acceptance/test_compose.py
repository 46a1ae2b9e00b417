"""The image of the Containerfile, and the cluster of compose.yaml, as the manual uses them."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster import TIMEOUT, until
from tests.command import ROOT, Command
from tests.servers import standins
from tests.servers.podman import Podman
from tests.servers.ports import free_port

RECIPE = """
version: 1
network: shop
processors:
  price:
    concurrency: 2
    source:
      code: |
        import os
        def total(count):
            return [4 * count, os.getuid()]
    sockets:
      total: total
"""


class Composition:
    """What `podman-compose up` starts in a private podman."""

    def __init__(self, engine: Podman, home: Path) -> None:
        self.engine = engine
        state, broker = free_port(), free_port()
        self._environ = os.environ | engine.environ | {
            "POSTGRES_IMAGE": standins.postgres_server(engine), "POSTGRES_PORT": str(state),
            "RABBITMQ_IMAGE": standins.rabbitmq_server(engine), "RABBITMQ_PORT": str(broker),
        }  # fmt: skip
        self.flowctl = Command(home)
        self.flowctl.environment |= {
            "FLOWCTL_STATE": f"postgresql://flowctl:flowctl@127.0.0.1:{state}/flowctl",
            "FLOWCTL_BROKER": f"amqp://flowctl:flowctl@127.0.0.1:{broker}/",
        }

    def __call__(self, *words: str, stdin: str = "") -> str:
        """Run podman-compose."""
        done = subprocess.run(
            [str(Path(sys.executable).with_name("podman-compose")), *words],
            cwd=ROOT, env=self._environ, input=stdin, text=True, capture_output=True, timeout=2 * TIMEOUT, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"podman-compose {words}: {done.stdout}{done.stderr}"
        return done.stdout

    def agents(self) -> dict[str, tuple[str, int]]:
        """Return the status and the slots of each agent."""
        answer = self.flowctl("ls", "agents", "-o", "json")
        return (
            {item["name"]: (item["status"], item["slots"]) for item in answer.json["items"]}
            if not answer.code
            else {}
        )


@pytest.fixture(scope="module")
def image(engine: Podman) -> str:
    """The image of the Containerfile."""
    engine.run(
        "build", "--quiet", "--layers=false", "--format", "docker", "--network", "host",
        "--build-arg", f"BASE={standins.python(engine)}", "--tag", "localhost/flowctl", str(ROOT),
        timeout=3 * TIMEOUT,
    )  # fmt: skip
    return "localhost/flowctl"


@pytest.fixture
def composition(engine: Podman, image: str, tmp_path: Path) -> Iterator[Composition]:
    """A running cluster."""
    made = Composition(engine, tmp_path)
    try:
        made("up", "--detach")
        yield made
    finally:
        made("down", "--volumes")
        assert engine.run("ps", "--all", "--quiet") == ""


def test_a_cluster_in_containers(composition: Composition, tmp_path: Path) -> None:
    engine, flowctl = composition.engine, composition.flowctl
    until(
        lambda: composition.agents() == {"agent1": ("running", 2), "agent2": ("running", 2)},
        "agents run",
    )
    until(lambda: re.search(r"^broker +ok", flowctl("doctor").out, re.MULTILINE), "RabbitMQ runs")
    composition("exec", "-T", "scheduler", "flowctl", "apply", "-", "--wait", "-y", stdin=RECIPE)
    assert json.loads(flowctl.ok("call", "price.total", "3").out) == [12, 1000]
    for service in ("scheduler", "agent1", "agent2"):
        engine.run("healthcheck", "run", f"flowctl_{service}_1")
    # The agent ends its workers, and the other one takes over.
    composition("stop", "agent1")
    assert engine.run("inspect", "--format", "{{.State.ExitCode}}", "flowctl_agent1_1") == "0"
    assert json.loads(flowctl.ok("call", "price.total", "4").out) == [16, 1000]
    assert composition.agents() == {"agent1": ("stopped", 2), "agent2": ("running", 2)}
