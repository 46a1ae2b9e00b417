"""Hosts that the previous release installed are upgraded under load, and return from broken versions."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.state import schema
from flowctl.state.store import Store
from tests.cluster import Cluster, until
from tests.previous_release import FOLDERS, PREVIOUS, ROOT, extract
from tests.remote_hosts import Load, RemoteHosts, flowctl, outcomes, running_workers
from tests.servers.rabbitmq import RabbitServer

pytestmark = pytest.mark.slow("ssh")


@pytest.fixture
def released(tmp_path: Path) -> Path:
    return extract(tmp_path / "released")


@pytest.fixture
def broken(tmp_path: Path) -> Path:
    """This version with a scheduler that cannot start."""
    folder = tmp_path / "broken"
    for name in FOLDERS:
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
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
    failed = flowctl(checkout, cluster.env, "host", "upgrade", hosts.address("h1"), "-o", "json")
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


def replace_workers(cluster: Cluster, store: Store, load: Load) -> set[int]:
    """Restart the processors, and return the pids of the new workers when they serve calls."""
    workers = running_workers(store)
    cluster.flowctl("restart", "network", "far", "--wait", "--timeout", "60")
    until(lambda: running_workers(store).isdisjoint(workers), "new workers run")
    load.flows()
    return running_workers(store)


def test_no_call_is_lost_or_repeated_in_upgrades_that_fail_and_succeed(
    hosts: RemoteHosts,
    released: Path,
    broken: Path,
    later: Path,
    rabbit_server: RabbitServer,
    postgres_empty_url: str,
    tmp_path: Path,
) -> None:
    cluster = Cluster(
        tmp_path / "here", state=postgres_empty_url, broker=rabbit_server.url, env=hosts.environment
    )

    def run(checkout: Path, *words: str) -> None:
        done = flowctl(checkout, cluster.env, *words)
        assert done.returncode == 0, done.stderr

    run(released, "db", "migrate")
    hosts.install(cluster.env, released)
    run(released, "apply", str(hosts.recipe), "--wait", "-y")
    with cluster.control() as control:
        store = control.store
        assert store.schema()[0] < schema.required_version()
        with Load(hosts, "upgrade").send_load(cluster.env, released) as load:
            cluster.flowctl("db", "migrate")
            load.flows()

            fail_to_upgrade(broken, cluster, hosts, store)
            workers = replace_workers(cluster, store, load)
            refused = flowctl(released, cluster.env, "ls", "agents")
            assert f"needs {PREVIOUS.schema}" in refused.stderr

            done = cluster.invoke("host", "upgrade", "@all", "-o", "json")
            assert outcomes(done) == {"h1": "upgraded", "h2": "upgraded"}, done.stderr
            assert done.returncode == 0
            releases = outcomes(done, "release")
            load.flows()
            assert running_workers(store) == workers
            replace_workers(cluster, store, load)

            run(later, "db", "migrate")
            fail_to_upgrade(later, cluster, hosts, store)
            assert outcomes(cluster.invoke("host", "status", "-o", "json"), "release") == releases
    load.check(postgres_empty_url)
