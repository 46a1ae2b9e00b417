"""Agents that allow certain sources: nothing else is fetched or run, whatever a recipe or command says."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import SERVERS, need_program

CODE = "def total(n): return n + 1\n"


def repository(folder: Path, code: str, **others: str) -> Path:
    """Commit the module `work`, and others by their names."""
    need_program("git", SERVERS)
    folder.mkdir(parents=True)
    for name, text in {"work": code, **others}.items():
        (folder / f"{name}.py").write_text(text)
    env = dict(os.environ, GIT_CONFIG_GLOBAL="/dev/null", GIT_CONFIG_NOSYSTEM="1")
    who = ["-c", "user.name=a", "-c", "user.email=a@example.org"]
    for words in (["init", "-q", "-b", "main"], ["add", "-A"], ["commit", "-q", "-m", "first"]):
        subprocess.run(["git", *who, *words], cwd=folder, env=env, check=True)
    return folder


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    top = tmp_path_factory.mktemp("sources")
    repository(top / "allowed" / "shop", CODE)
    repository(top / "other" / "shop", CODE)
    home = top / "home"
    home.mkdir()
    env = {"FLOWCTL_ALLOWED_SOURCES": f"{top}/allowed/* https://git.example.org/shop/*"}
    return start_cluster(request, home=home, env=env)


def apply(cluster: Cluster, source: dict[str, Any], *options: str, **fields: Any) -> None:
    processor = {"source": source, "sockets": {"total": "total"}, **fields}
    recipe = {"version": 1, "network": "shop", "processors": {"price": processor}}
    cluster.flowctl("apply", "-", "-y", *options, stdin=json.dumps(recipe))


def reason(cluster: Cluster) -> str:
    """Wait until the processor is in error and return what `why` prints."""

    def read_error() -> str:
        (item,) = cluster.json("ls", "processors")["items"]  # type: ignore[index]
        return str(item["error"]) if item["status"] == "error" else ""

    assert "is not allowed on this host" in until(read_error, "the source is refused")
    return cluster.flowctl("why", "price")


def test_sources_that_are_not_allowed_are_never_fetched(cluster: Cluster) -> None:
    top = cluster.home.parent
    apply(cluster, {"git": f"file://{top}/other/shop", "module": "work"})
    error = reason(cluster)
    assert f'source "file://{top}/other/shop" is not allowed on this host' in error
    assert "`allowed_sources`" in error
    assert not (cluster.settings.paths.cache / "git").exists()

    apply(cluster, {"git": f"file://{top}/allowed/shop", "module": "work"}, "--wait")
    assert cluster.flowctl("call", "price.total", "1").strip() == "2"
    assert len(list((cluster.settings.paths.cache / "git").glob("[!.]*"))) == 1


def test_running_worker_rejects_code_from_disallowed_sources(cluster: Cluster) -> None:
    top = cluster.home.parent
    allowed = {"path": str(top / "allowed" / "shop"), "module": "work"}
    for other in (
        {"path": str(top / "other" / "shop"), "module": "work"},
        {"code": "def total(n): return 'inline'\n"},
    ):
        apply(cluster, allowed, "--wait")
        assert cluster.flowctl("call", "price.total", "1").strip() == "2"
        apply(cluster, other)
        sent = cluster.flowctl("send", "price.total", "5").strip()
        reason(cluster)
        # The message waits for code that is allowed.
        apply(cluster, allowed, "--wait")
        done = cluster.flowctl("result", sent, "--wait", "--timeout", f"{TIMEOUT:.0f}s")
        assert done.strip() == "6"


def test_allowed_sources_also_apply_to_overrides(cluster: Cluster) -> None:
    top = cluster.home.parent
    apply(cluster, {"path": str(top / "allowed" / "shop"), "module": "work"}, "--wait")
    code = "def total(n): return 'override'\n"
    cluster.flowctl("task", "code", "price.total", "--set", "-", stdin=code)
    assert 'source "code"' in reason(cluster)
