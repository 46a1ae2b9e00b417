"""The backend for `django.tasks`: Django 6 on the embedded pair, and the backport on the servers."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.acceptance.django_tasks_project import files
from tests.servers.postgres import PostgresServer
from tests.support.cluster import TIMEOUT, Cluster
from tests.support.cluster_fixtures import start_cluster
from tests.support.environments import BUILD, environment
from tests.support.projects import write

ROOT = BUILD.parent
OWN_PACKAGES = (f"--requirements={ROOT}/pyproject.toml", "--extra=postgres")
PACKAGES = {
    "django.tasks": ("django==6.1.4",),
    "django_tasks": ("django==5.2.20", "django-tasks==0.12.0"),
}


def programs_of(package: str) -> Path:
    """Return the programs of an environment with Django and the dependencies of flowctl, but not flowctl."""
    return environment(package, *PACKAGES[package], *OWN_PACKAGES)


@pytest.fixture(params=PACKAGES)
def cluster(
    request: pytest.FixtureRequest,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    postgres_server: PostgresServer,
) -> Cluster:
    """A cluster whose commands run in the project, with its environment activated."""
    backend = "servers" if request.param == "django_tasks" else "embedded"
    if backend == "servers":
        request.getfixturevalue("rabbit_server")  # a separate virtual host
    path = f"{programs_of(request.param)}:{os.environ['PATH']}"
    monkeypatch.chdir(write(tmp_path / "project", files(request.param, postgres_server.url)))
    return start_cluster(request, backend, home=tmp_path / "home", env={"PATH": path})


def test_tasks_are_calls_with_results(
    cluster: Cluster, tmp_path: Path, postgres_server: PostgresServer
) -> None:
    cluster.flowctl("apply", "shop.yaml", "--wait")
    done = subprocess.run(
        ["python", "sender.py", ROOT, tmp_path],
        env=cluster.env, text=True, capture_output=True, timeout=3 * TIMEOUT, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    added, mailed = done.stdout.split()
    with cluster.control() as control:
        calls = control.store.traffic.calls
        value = json.loads(calls.input(added).body)
        run = [(call.socket, call.parent) for call in calls.run(mailed)]
    assert value == {"x": 1, "y": 2, "*args": [3], "$django": value["$django"]}
    assert run == [("mail.orders-tasks-mail", ""), ("default.orders-tasks-add", mailed)]
    assert cluster.flowctl("call", "default.orders-tasks-add", "5").strip() == "5"

    if cluster.settings.state.startswith("sqlite"):
        before = cluster.flowctl("call", "default.orders-tasks-session", "null")
        postgres_server.stop()
        postgres_server.start()
        assert cluster.flowctl("call", "default.orders-tasks-session", "null") != before

    settings = Path("shop/settings.py")
    settings.write_text('INSTALLED_APPS = ["orders"]')
    refused = cluster.invoke("plan", "--django", "shop.settings")
    assert "does not send its tasks to flowctl\ntry: set TASKS" in refused.stderr
