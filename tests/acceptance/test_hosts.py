"""flowctl is brought to a host over a real ssh server, serves there, is renewed and taken away."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from flowctl import __version__
from flowctl.features.hosts.services import host_keys
from flowctl.services.cluster import fleet
from tests.servers import sshd
from tests.servers.ports import free_port
from tests.servers.rabbitmq import PASSWORD
from tests.servers.sshd import SshServer
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import need

pytestmark = pytest.mark.slow("ssh")


ROOT = Path(__file__).parents[2]
NOBODY = f"127.0.0.1:{free_port()}"
RECIPE = """
version: 1
network: far
processors:
  sum:
    source: {code: "import os\\ndef up(n): return n + int(os.environ['STEP'])"}
    env: {STEP: {secret: step}}
    sockets: {up: up}
    labels: {place: far}
"""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[SshServer]:
    need(sshd.is_installed(), "sshd")
    folder = tmp_path / "sshd"
    folder.mkdir()
    made = SshServer(folder)
    try:
        until(made.answers, "sshd answers")
        yield made
    finally:
        made.close()


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest,
    server: SshServer,
    rabbit_url: str,
    management_url: str,
    postgres_migrated_url: str,
    tmp_path: Path,
) -> Cluster:
    """Servers that nobody serves yet."""
    return start_cluster(
        request,
        home=tmp_path / "here",
        state=postgres_migrated_url,
        broker=rabbit_url,
        agents=0,
        schedulers=0,
        env=server.environment | {"FLOWCTL_MANAGEMENT": management_url},
    )


def processes_of(place: Path) -> dict[int, list[str]]:
    """Return the processes that run something of an installation."""
    found = {}
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = file.read_text().split("\0")
        except OSError:
            continue
        if any(word.startswith(f"{place}/") for word in words):
            found[int(file.parent.name)] = words
    return found


def changed_flowctl(folder: Path, file: str, addition: str) -> Path:
    """Return a checkout that differs from this one at the end of a file."""
    for room in ("flowctl", "agentd", "schedulerd", "systemd"):
        shutil.copytree(ROOT / room, folder / room)
    with (folder / file).open("a") as changed:
        changed.write(addition)
    return folder


def upgrade(
    cluster: Cluster, checkout: Path, host: str, command: str = "upgrade"
) -> subprocess.CompletedProcess[str]:
    """Upgrade a host to the version in a checkout."""
    return subprocess.run(
        [sys.executable, "-m", "flowctl", "host", command, host, "-o", "json"],
        cwd=checkout, env=cluster.env | {"PYTHONPATH": ""},
        capture_output=True, text=True, timeout=TIMEOUT * 2, check=False,
    )  # fmt: skip


def check_colleague(cluster: Cluster, server: SshServer, tmp_path: Path) -> None:
    """Check a user with another machine, and with other URLs for the same servers, as through a tunnel."""
    state = cluster.env["FLOWCTL_STATE"].replace("@127.0.0.1", "@localhost")
    assert state != cluster.env["FLOWCTL_STATE"]
    own = {"FLOWCTL_HOME": str(tmp_path / "colleague"), "FLOWCTL_STATE": state, "PYTHONPATH": ""}
    order = (tmp_path / "there/order.json").read_text()

    def run(*words: str) -> dict[str, str]:
        done = subprocess.run(
            [sys.executable, "-m", "flowctl", "host", *words, "-o", "json"],
            cwd=tmp_path / "new", env=cluster.env | own,
            capture_output=True, text=True, timeout=TIMEOUT, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        (item,) = json.loads(done.stdout)["items"]
        return dict(item)

    assert run("status", "@place=far", "--key", str(server.key))["scheduler"] in (
        "leader",
        "standby",
    )
    assert run("upgrade", "@all")["done"] == "unchanged"
    assert (tmp_path / "there/order.json").read_text() == order


def check_developer(cluster: Cluster, name: str, tmp_path: Path) -> None:
    """Check that the host gives up the owner's URLs once somebody else can deploy code."""
    exposed = f"the agent of host {name} can read the owner's passwords"
    assert exposed not in cluster.invoke("status").stdout
    cluster.flowctl("user", "add", "dora", "--role", "developer")
    assert exposed in cluster.invoke("status").stdout
    first, again = (upgrade(cluster, tmp_path / "new", name, "install") for _ in range(2))
    assert "try: flowctl host passwd" in first.stderr
    assert json.loads(again.stdout)["items"][0]["done"] == "unchanged"
    assert "new URLs" not in first.stderr + again.stderr
    assert PASSWORD not in (tmp_path / "there/order.json").read_text()
    assert exposed not in cluster.invoke("status").stdout
    assert cluster.flowctl("-n", "far", "call", "sum.up", "3") == "1003\n"
    cluster.flowctl("user", "delete", "dora", "-y")


def test_host_is_installed_serves_is_upgraded_and_uninstalled_cleanly(
    server: SshServer, cluster: Cluster, tmp_path: Path
) -> None:
    place = tmp_path / "there"
    how = ["--key", str(server.key), "--path", str(place), "--python", sys._base_executable]  # type: ignore[attr-defined]

    # One of two hosts is not there: the other is served, and the exit code says so.
    words = ["host", "install", server.address, NOBODY, *how, "--scheduler"]
    done = cluster.invoke(*words, "--cpus", "3", "--label", "place=far", "-o", "json")
    assert done.returncode == 3, done.stderr
    here, nobody = json.loads(done.stdout)["items"]
    assert (here["done"], here["status"], nobody["done"]) == ("installed", "running", "failed")
    name = f"127.0.0.1:{server.port}"
    assert f"{name}: agent {here['agent']} is running with 3 slots" in done.stderr
    assert f"{NOBODY}: error: cannot reach {NOBODY}" in done.stderr
    assert PASSWORD not in done.stderr + done.stdout
    assert (place / "order.json").stat().st_mode & 0o777 == 0o600
    assert PASSWORD not in str(processes_of(place))
    assert [user["role"] for user in cluster.json("user", "ls")["items"]] == ["agent", "scheduler"]  # type: ignore[index]

    (tmp_path / "far.yaml").write_text(RECIPE)
    on_the_host = subprocess.run(
        [place / "current/bin/flowctl", "apply", tmp_path / "far.yaml"],
        env={"HOME": str(tmp_path), "PYTHONPATH": str(server.folder / "packages")},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert on_the_host.returncode == 0, on_the_host.stderr
    # The host has got the key that decrypts it.
    cluster.flowctl("secret", "set", "far/step", "--wait", stdin="1000\n")
    assert cluster.flowctl("-n", "far", "call", "sum.up", "41") == "1041\n"
    with cluster.control() as control:
        (worker,), (agent,) = control.store.fleet.workers(), control.store.fleet.agents()

    # Nothing is new, so nothing is done; what the host is asked is remembered.
    (again,) = cluster.json("host", "install", name)["items"]  # type: ignore[index]
    assert (again["done"], again["release"]) == ("unchanged", here["release"])

    # The machine of a colleague has no key for secrets, and gets it for new hosts from this one.
    with cluster.control() as control, patch.dict(os.environ, server.environment):
        colleague = replace(control.settings, secret_keys=tmp_path / "none")
        keys = host_keys.gather(replace(control, settings=colleague), print)
    assert keys == (cluster.settings.secret_keys.read_text(), True)

    # A version whose agent cannot start is replaced by the earlier one; the worker keeps running.
    broken = changed_flowctl(
        tmp_path / "broken", "agentd/daemon.py", "raise SystemExit('no luck')\n"
    )
    failed = upgrade(cluster, broken, name)
    assert failed.returncode != 0, failed.stderr
    (returned,) = json.loads(failed.stdout)["items"]
    assert (returned["done"], returned["status"]) == ("failed", "running")
    assert returned["release"] == here["release"]
    assert "returned to the earlier version" in returned["said"]
    assert (place / "current").resolve().name == here["release"]
    failed = upgrade(cluster, broken, name, "install")
    assert "error: the change was taken back" in failed.stderr
    assert (place / "current").resolve().name == here["release"]
    assert cluster.flowctl("-n", "far", "call", "sum.up", "2") == "1002\n"
    os.kill(worker.pid, 0)

    # A new version restarts the agent; then it replaces the worker.
    renewed = upgrade(
        cluster, changed_flowctl(tmp_path / "new", "flowctl/base/clock.py", "# renewed\n"), name
    )
    assert renewed.returncode == 0, renewed.stderr
    (upgraded,) = json.loads(renewed.stdout)["items"]
    assert upgraded["done"] == "upgraded"
    assert {item.name for item in place.iterdir() if item.name.startswith("0")} == {
        here["release"], upgraded["release"],
    }  # fmt: skip
    with cluster.control() as control:
        (after,) = control.store.fleet.agents()
        assert (after.slots, after.labels) == (3, {"place": "far"})
        assert after.pid != agent.pid
        assert control.store.fleet.workers()[0].pid not in (0, worker.pid)
    assert cluster.flowctl("-n", "far", "call", "sum.up", "1") == "1001\n"
    (serving,) = cluster.json("ls", "workers")["items"]  # type: ignore[index]
    assert serving["release"] == __version__
    (shown,) = cluster.json("host", "status")["items"]  # type: ignore[index]
    assert (shown["done"], shown["status"]) == ("runs", "running")

    check_colleague(cluster, server, tmp_path)
    check_developer(cluster, name, tmp_path)

    # No scheduler is left to withdraw the deployment of the stopped agent.
    with cluster.control() as control:
        (scheduler,) = [record for record in fleet.schedulers(control) if record.is_running]
    assert scheduler.pid in processes_of(place)
    os.kill(scheduler.pid, signal.SIGKILL)

    # What somebody else put there stays; of ours nothing does.
    (place / "notes.txt").write_text("mine")
    gone = cluster.invoke("host", "remove", name, "--purge", "-y")
    assert gone.returncode == 0, gone.stderr
    assert f"not removed: {place}/notes.txt" in gone.stderr
    assert [item.name for item in place.iterdir()] == ["notes.txt"]
    until(lambda: not processes_of(place), "nothing of it runs")
    assert cluster.json("ls", "agents")["items"] == []  # type: ignore[index]
    assert cluster.json("user", "ls")["items"] == []  # type: ignore[index]
    assert cluster.invoke("host", "status", server.address, *how[:4]).returncode == 4


def test_a_host_whose_key_is_not_known_is_refused(server: SshServer, cluster: Cluster) -> None:
    (server.home / ".ssh/known_hosts").unlink()
    done = cluster.invoke("host", "status", server.address, "--key", str(server.key))
    assert done.returncode == 6, done.stderr
    assert f"{server.address}: the host key is not in known_hosts" in done.stderr
    assert f"verify the key: ssh -p {server.port} {server.user}@127.0.0.1" in done.stderr
