"""The image of the Containerfile, and the cluster of compose.yaml, as the manual uses them."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pika
import psycopg2
import pytest

from flowctl.base.config.settings import load
from tests.servers import standins
from tests.servers.podman import Podman
from tests.servers.ports import free_port
from tests.support.cluster import TIMEOUT, until
from tests.support.command import ROOT, Command

RECIPE = """
version: 1
network: shop
processors:
  price:
    concurrency: 2
    env: {RATE: {secret: rate}}
    source:
      code: |
        import os, time
        def total(count):
            return [int(os.environ["RATE"]) * count // 1000, os.environ["USER"][:12]]
        def slow(seconds):
            while not os.path.exists("/tmp/go"):
                time.sleep(0.1)
            time.sleep(seconds)
            return time.time()
        def logins(_):
            files = ("/etc/passwd", "/logins/flowctl.state", "/logins/flowctl.broker")
            return [os.access(file, os.R_OK) for file in files]
    sockets:
      logins: logins
      total: total
      slow: slow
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

    def __call__(self, *words: str, stdin: str = "") -> str:
        """Run podman-compose."""
        done = subprocess.run(
            [str(Path(sys.executable).with_name("podman-compose")), *words],
            cwd=ROOT, env=self._environ, input=stdin, text=True, capture_output=True, timeout=5 * TIMEOUT, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"podman-compose {words}: {done.stdout}{done.stderr}"
        return done.stdout

    def await_servers(self) -> None:
        """Wait until the agents, the scheduler and RabbitMQ run."""
        running = {"agent1": ("running", 2), "agent2": ("running", 2)}
        until(lambda: self.agents() == running, "agents run")
        for check in ("broker", "scheduler"):
            passed = re.compile(rf"^{check} +ok", re.MULTILINE)
            until(
                lambda found=passed: found.search(self.flowctl("doctor").out), f"the {check} runs"
            )

    def agents(self) -> dict[str, tuple[str, int]]:
        """Return the status and the slots of each agent."""
        answer = self.flowctl("ls", "agents", "-o", "json")
        return (
            {item["name"]: (item["status"], item["slots"]) for item in answer.json["items"]}
            if not answer.code
            else {}
        )


@pytest.fixture
def composition(engine: Podman, tmp_path: Path) -> Iterator[Composition]:
    """A cluster that is removed afterwards."""
    made = Composition(engine, tmp_path)
    try:
        yield made
    finally:
        made("down", "--volumes")
        assert engine.run("ps", "--all", "--quiet") == ""


@pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")
def test_a_cluster_in_containers(composition: Composition) -> None:
    engine, flowctl = composition.engine, composition.flowctl
    build = ("--podman-build-args=--layers=false --network host", "up", "--detach")
    output = composition(*build, "--build-arg", f"BASE={standins.python(engine)}")
    assert output.count("COMMIT localhost/flowctl") == 1
    context = composition("--profile", "context", "run", "--rm", "-T", "context")
    flowctl.ok("context", "import", "--use", stdin=context)
    composition.await_servers()
    composition("exec", "-T", "scheduler", "flowctl", "apply", "-", "-y", stdin=RECIPE)
    flowctl.ok("secret", "set", "shop/rate", stdin="4000")
    assert json.loads(flowctl.ok("call", "price.total", "3").out) == [12, "flowctl-app-"]
    check_logins(composition)
    for service in ("scheduler", "agent1", "agent2"):
        engine.run("healthcheck", "run", f"flowctl_{service}_1")
    # The agent ends its workers, and the other one takes over.
    composition("stop", "agent1")
    assert engine.run("inspect", "--format", "{{.State.ExitCode}}", "flowctl_agent1_1") == "0"
    assert json.loads(flowctl.ok("call", "price.total", "4").out) == [16, "flowctl-app-"]
    assert composition.agents() == {"agent1": ("stopped", 2), "agent2": ("running", 2)}
    check_restart(composition)


def check_logins(composition: Composition) -> None:
    """Check that no task reads the passwords, and that those in compose.yaml open nothing."""
    flowctl = composition.flowctl
    assert json.loads(flowctl.ok("call", "price.logins", "0").out) == [True, False, False]

    settings = load({"FLOWCTL_HOME": flowctl.environment["FLOWCTL_HOME"]})
    state, broker = (
        re.sub(r":\w+@", ":flowctl@", url) for url in (settings.state, settings.broker)
    )
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        psycopg2.connect(state)
    with pytest.raises(pika.exceptions.AMQPConnectionError, match="ACCESS_REFUSED"):
        pika.BlockingConnection(pika.URLParameters(broker))


def check_restart(composition: Composition) -> None:
    """Check that a running call ends before the servers do, and that the key of the secrets lasts."""
    flowctl = composition.flowctl
    call = flowctl.ok("send", "price.slow", "8").out.strip()
    until(
        lambda: flowctl.ok("show", "call", call, "--jq", ".status").out.strip() == "running",
        "it runs",
    )
    # The eight seconds begin only now: on a busy machine, the test could miss them.
    composition.engine.run("exec", "flowctl_agent2_1", "touch", "/tmp/go")
    composition("down")
    stopped_at = time.time()
    composition("up", "--detach")
    composition.await_servers()
    assert json.loads(flowctl.ok("result", call).out) < stopped_at
    assert json.loads(flowctl.ok("call", "price.total", "5").out) == [20, "flowctl-app-"]


def test_compose_has_the_health_check_of_the_image() -> None:
    (check,) = re.findall(r'"import urllib.*"', (ROOT / "Containerfile").read_text())
    assert check in (ROOT / "compose.yaml").read_text()
