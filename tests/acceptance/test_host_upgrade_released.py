"""Hosts that the previous release installed are upgraded under load, and return from broken versions."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl import __version__
from flowctl.state import schema
from flowctl.state.store import Store
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import Cluster, until
from tests.support.previous_release import FOLDERS, PREVIOUS, ROOT, extract
from tests.support.remote_hosts import Load, RemoteHosts, flowctl, outcomes, running_workers

pytestmark = pytest.mark.slow("ssh")


@pytest.fixture
def released(tmp_path: Path) -> Path:
    return extract(tmp_path / "released")


@pytest.fixture
def broken(tmp_path: Path) -> Path:
    """This version with a scheduler that cannot start."""
    folder = tmp_path / "broken"
    for name in FOLDERS:
        shutil.copytree(ROOT / name, folder / name)
    (folder / "schedulerd/__main__.py").write_text("raise SystemExit('no luck')\n")
    return folder


@pytest.fixture
def later(broken: Path, tmp_path: Path) -> Path:
    """A broken version after this one, with a migration."""
    folder = shutil.copytree(broken, tmp_path / "later")
    (folder / f"flowctl/state/migrations/{schema.required_version() + 1:04}_later.sql").write_text(
        "ALTER TABLE lease ADD COLUMN later BIGINT NOT NULL DEFAULT 0;\n"
        "ALTER TABLE call ADD COLUMN later BIGINT NOT NULL DEFAULT 0;\n"
    )
    return folder


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[RemoteHosts]:
    with closing(RemoteHosts(tmp_path)) as made:
        yield made


def fail_to_upgrade(checkout: Path, cluster: Cluster, hosts: RemoteHosts, store: Store) -> None:
    """Upgrade the host of the scheduler to a broken version, and check that both daemons return."""
    earlier = (hosts.place("h1") / "current").resolve()
    leader, agent = store.scheduling.lease(), store.fleet.agent("h1")
    words = ["host", "upgrade", hosts.address("h1"), "-y", "-o", "json"]
    failed = flowctl(checkout, cluster.env, *words)
    assert outcomes(failed, "said") == {
        "h1": "returned to the earlier version: the scheduler ended: no luck"
    }, failed.stderr
    assert outcomes(failed, "release") == {"h1": earlier.name}
    until(lambda: store.scheduling.lease().term > leader.term, "its scheduler leads again")  # type: ignore[union-attr]
    assert store.fleet.agent("h1").pid != agent.pid
    programs = {process.info["cmdline"][0] for process in hosts.processes()}
    assert {Path(name).parents[1] for name in programs if f"{hosts.place('h1')}/" in name} == {
        earlier
    }


def add_extension(hosts: RemoteHosts) -> None:
    """Install a source of facts on `h2`."""
    (packages,) = hosts.place("h2").glob("current/lib/*/site-packages")
    info = packages / "racks-1.0.dist-info"
    files = {
        packages / "racks.py": "def rack(): return {'rack': 'r7'}",
        info / "METADATA": "Name: racks\nVersion: 1.0\n",
        info / "entry_points.txt": "[flowctl.host_facts]\nrack = racks:rack\n",
    }
    files[info / "RECORD"] = "".join(f"{file.relative_to(packages)},,\n" for file in files)
    info.mkdir()
    for file, text in files.items():
        file.write_text(text)


def interrupt_during_long_call(cluster: Cluster, hosts: RemoteHosts) -> None:
    """End an upgrade while it waits for a call on `h2`, which then completes."""
    call_id = cluster.flowctl("send", "far/second.count", '"long"').strip()
    until(lambda: "long" in hosts.runs.read_text().split(), "the long call runs")
    command = [sys.executable, "-m", "flowctl", "host", "upgrade"]
    with subprocess.Popen(command, env=cluster.env, stderr=subprocess.PIPE, text=True) as upgrade:
        assert upgrade.stderr is not None
        assert any(call_id[:6] in line for line in upgrade.stderr)
        upgrade.kill()
    Path(f"{hosts.runs}.open").touch()
    assert cluster.flowctl("result", call_id, "--wait").strip().strip('"') == "long+"
    assert hosts.runs.read_text().split().count("long") == 1


def test_no_call_is_lost_or_repeated_in_upgrades_that_fail_and_succeed(
    hosts: RemoteHosts,
    released: Path,
    broken: Path,
    later: Path,
    rabbit_server: RabbitServer,
    management_url: str,
    postgres_empty_url: str,
    tmp_path: Path,
) -> None:
    env = hosts.environment | {"FLOWCTL_MANAGEMENT": management_url}
    cluster = Cluster(
        tmp_path / "here", state=postgres_empty_url, broker=rabbit_server.url, env=env
    )

    def run(checkout: Path, *words: str) -> None:
        done = flowctl(checkout, cluster.env, *words)
        assert done.returncode == 0, done.stderr

    run(released, "db", "migrate")
    # Without the management API, its daemons get no accounts.
    hosts.install({k: v for k, v in cluster.env.items() if k != "FLOWCTL_MANAGEMENT"}, released)
    run(released, "apply", str(hosts.recipe), "--wait", "-y")
    with cluster.control() as control:
        store = control.store
        assert store.schema()[0] < schema.required_version()
        with Load(hosts, "upgrade").send_load(cluster.env, released) as load:
            unconfirmed = cluster.invoke("host", "upgrade")
            assert "applications need a client" in unconfirmed.stderr
            assert unconfirmed.returncode == 2
            unprepared = cluster.invoke("host", "upgrade", "@all", "127.0.0.1:1", "-y")
            assert "not migrated" in unprepared.stderr
            assert store.schema()[0] == PREVIOUS.schema

            workers = running_workers(store)
            fail_to_upgrade(broken, cluster, hosts, store)
            assert store.schema()[0] == schema.required_version()
            assert running_workers(store) == workers
            load.flows()

            add_extension(hosts)
            interrupt_during_long_call(cluster, hosts)
            done = cluster.invoke("host", "upgrade", "-o", "json")
            assert outcomes(done, "said")["h1"] == "its daemons got accounts", done.stderr
            assert {host for _, host in store.accounts.hosts()} == {"h1", "h2"}
            assert done.returncode == 0
            releases = outcomes(done, "release")
            assert {agent.version for agent in store.fleet.agents()} == {__version__}
            assert set(store.worker_reports.releases().values()) == {__version__}
            until(lambda: "r7" in str(store.fleet.agent("h2")), "the extension runs")
            load.flows()

            workers = running_workers(store)
            again = cluster.invoke("host", "upgrade", "--backups", "none", "-o", "json")
            assert [record.host for record in store.backups.records()] == [""]
            assert outcomes(again) == {"h1": "unchanged", "h2": "unchanged"}, again.stderr
            assert running_workers(store) == workers

            run(later, "db", "migrate")
            fail_to_upgrade(later, cluster, hosts, store)
            assert outcomes(cluster.invoke("host", "status", "-o", "json"), "release") == releases
    load.check(postgres_empty_url)
