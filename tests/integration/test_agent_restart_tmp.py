"""Functions write temporary files before and after a restart of their agent, as systemd does it."""

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import need

pytestmark = pytest.mark.slow("systemd")

UNIT = Path(__file__).parents[2] / "systemd/flowctl-agentd.service"
NAMESPACE = ["unshare", "--mount", "--propagation", "slave"]
RECIPE = """
version: 1
network: files
processors:
  disk:
    source:
      code: |
        import os, tempfile

        def write(text):
            with tempfile.NamedTemporaryFile("w") as file:
                file.write(text)
            return os.getppid()
    sockets: {write: write}
"""


def _keep_project(tmp: str) -> str:
    """Return the commands that keep a checkout below /tmp visible when `tmp` is mounted there."""
    project = UNIT.parents[1]
    if not project.is_relative_to("/tmp"):
        return ""
    inside = Path(tmp) / project.relative_to("/tmp")
    return f"mkdir -p {inside} && mount --bind {project} {inside} && "


class Agent:
    """An agent in a mount namespace; with a private /tmp, that is removed when the agent stops."""

    def __init__(self, cluster: Cluster, *, private: bool) -> None:
        self._cluster, self._private = cluster, private
        self._tmp = ""
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self._tmp = tempfile.mkdtemp(prefix="systemd-private-", dir="/var/tmp")
        mount = (
            f"{_keep_project(self._tmp)}mount --rbind {self._tmp} /tmp && " if self._private else ""
        )
        agentd = f'exec "{sys.executable}" -m agentd --name a1 --cpus 1'
        with (self._cluster.settings.paths.logs / "a1.log").open("ab") as log:
            self._process = subprocess.Popen(
                [*NAMESPACE, "sh", "-c", mount + agentd],
                env=self._cluster.env, stdout=log, stderr=log, stdin=subprocess.DEVNULL,
            )  # fmt: skip
        with self._cluster.control() as control:
            pid = self._process.pid
            until(lambda: pid in [agent.pid for agent in control.store.fleet.agents()], "it beats")

    def stop(self) -> None:
        assert self._process is not None
        self._process.terminate()
        self._process.wait(TIMEOUT)
        shutil.rmtree(self._tmp)

    def end(self) -> None:
        """End the workers too."""
        if self._process is not None and self._process.poll() is None:
            self._cluster.flowctl("agent", "stop", "a1")
            self._process.wait(TIMEOUT)
        shutil.rmtree(self._tmp, ignore_errors=True)


@pytest.fixture
def home_outside_tmp() -> Iterator[Path]:
    home = Path(tempfile.mkdtemp(prefix="flowctl-", dir="/var/tmp"))
    yield home
    shutil.rmtree(home)


@pytest.fixture
def cluster(request: pytest.FixtureRequest, home_outside_tmp: Path) -> Cluster:
    """A scheduler whose files are not in /tmp."""
    can = subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode == 0
    need(can, "the right to run unshare --mount", "")
    return start_cluster(request, home=home_outside_tmp, agents=0, env={"TMPDIR": "/tmp"})


@pytest.mark.parametrize("private", [False, True], ids=["unit", "unit-with-PrivateTmp"])
def test_temporary_files_after_a_restart(cluster: Cluster, private: bool) -> None:
    shipped = re.search(r"^PrivateTmp=(\w+)$", UNIT.read_text(), re.MULTILINE)
    assert shipped is not None
    agent = Agent(cluster, private=private or shipped[1] != "no")
    try:
        agent.start()
        cluster.flowctl("apply", "-", "--wait", stdin=RECIPE)
        before = int(cluster.flowctl("call", "disk.write", '"a"'))
        agent.stop()
        agent.start()
        if private:  # as in units of earlier releases: the worker is replaced
            with cluster.control() as control:
                fleet = control.store.fleet
                until(lambda: [w for w in fleet.workers() if w.pid not in (0, before)], "another")
        after = int(cluster.flowctl("call", "disk.write", '"b"'))
        assert (after == before) is not private
    finally:
        agent.end()
