"""Hosts that the released commit installed are upgraded under load, and return from a broken later version."""

from __future__ import annotations

import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.state import schema
from tests.cluster import Cluster, until
from tests.needs import need
from tests.remote_hosts import Load, RemoteHosts, flowctl, outcomes, running_workers
from tests.servers.rabbitmq import RabbitServer

pytestmark = [pytest.mark.process, pytest.mark.rabbit, pytest.mark.postgres, pytest.mark.slow]

ROOT = Path(__file__).parents[2]
RELEASED = "d716ef6ad955a072a3f8188dcf687d62991f405f"
FOLDERS = ("flowctl", "agentd", "schedulerd", "systemd")


@pytest.fixture
def released(tmp_path: Path) -> Path:
    """The released commit, with the metadata that pip would have written."""
    words = ["git", "archive", RELEASED, "pyproject.toml", *FOLDERS]
    archive = subprocess.run(words, cwd=ROOT, capture_output=True, check=False)
    if (ROOT / ".git" / "shallow").exists() and archive.returncode:
        pytest.skip("a shallow clone does not contain the released commit")
    need(archive.returncode == 0, "the history of this repository")
    folder = tmp_path / "released"
    info = folder / "flowctl-0.1.0.dist-info"
    info.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    project = tomllib.loads((folder / "pyproject.toml").read_text())["project"]
    # Without its requirements: the hosts have the packages of this checkout, in whatever versions.
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: flowctl\nVersion: 0.1.0\n")
    scripts = [f"{name} = {target}\n" for name, target in project["scripts"].items()]
    (info / "entry_points.txt").write_text("".join(["[console_scripts]\n", *scripts]))
    return folder


@pytest.fixture
def later(tmp_path: Path) -> Path:
    """A version after this one, with a migration and a scheduler that cannot start."""
    folder = tmp_path / "later"
    for name in FOLDERS:
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    (folder / f"flowctl/state/migrations/{schema.wanted() + 1:04}_later.sql").write_text(
        "ALTER TABLE lease ADD COLUMN later BIGINT NOT NULL DEFAULT 0;\n"
        "ALTER TABLE call ADD COLUMN later BIGINT NOT NULL DEFAULT 0;\n"
    )
    (folder / "schedulerd/__main__.py").write_text("raise SystemExit('no luck')\n")
    return folder


@pytest.fixture
def hosts(tmp_path: Path, rabbit_server: RabbitServer) -> Iterator[RemoteHosts]:
    with closing(RemoteHosts(tmp_path)) as made:
        yield made
    rabbit_server.unmanage()


def test_no_call_is_lost_or_repeated_from_the_release_to_this_version_and_back_from_the_next(
    hosts: RemoteHosts,
    released: Path,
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
        assert store.schema()[0] < schema.wanted()
        with Load(hosts, "upgrade").running(cluster.env, released) as load:
            cluster.flowctl("db", "migrate")
            load.flows()
            workers = running_workers(store)

            done = cluster.invoke("host", "upgrade", "@all", "-o", "json")
            assert outcomes(done) == {"h1": "upgraded", "h2": "upgraded"}, done.stderr
            assert done.returncode == 0
            releases = outcomes(done, "release")
            load.flows()
            assert running_workers(store) == workers

            # The workers of the release would be locked out by new passwords.
            refused = cluster.invoke("host", "passwd", "--dry-run", "--management", rabbit_server.manage())  # fmt: skip
            assert refused.returncode == 5, refused.stderr
            assert "1 worker of an earlier version cannot receive new passwords" in refused.stderr

            cluster.flowctl("restart", "network", "far", "--wait")
            until(lambda: running_workers(store).isdisjoint(workers), "new workers run")
            load.flows()

            run(later, "db", "migrate")
            leader = store.scheduling.lease()
            failed = flowctl(later, cluster.env, "host", "upgrade", hosts.address("h1"), "-o", "json")  # fmt: skip
            assert outcomes(failed, "said") == {
                "h1": "returned to the earlier version: the scheduler ended: no luck"
            }, failed.stderr
            assert outcomes(cluster.invoke("host", "status", "-o", "json"), "release") == releases
            until(lambda: store.scheduling.lease().term > leader.term, "its scheduler leads again")  # type: ignore[union-attr]
    load.check(postgres_empty_url)
