"""The example web shop runs on agents that cannot see its directory, and its own tests pass."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.environments import added_packages
from tests.support.pages import ROOT

SHOP = ROOT / "recipes" / "webshop"
CUSTOMERS = """
import uuid
from fastapi.testclient import TestClient
from webshop.web import api

client = TestClient(api)
order = {"email": "ann@example.org", "items": {"tea": 2, "cup": 1}}
orders = [order | {"id": str(uuid.uuid4()), "card": card} for card in ("valid", "flaky", "declined")]
for address in [client.post("/orders", json=order).json()["receipt"] for order in orders]:
    while (answer := client.get(address)).status_code == 503:
        pass
    print(answer.status_code, answer.json().get("total"))
"""


def run(*command: str | Path, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(
        command, cwd=SHOP, env=env, text=True, capture_output=True,
        timeout=2 * TIMEOUT, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Variables that add the locked packages of the web server to those of the tests."""
    uv = Path(sys.executable).with_name("uv")
    locked = run(uv, "export", "--frozen", "--prune", "flowctl-cluster", "--prune", "pytest")
    return added_packages(tmp_path_factory.mktemp("packages"), locked)


def test_the_lock_file_names_only_pypi() -> None:
    hosts = set(re.findall(r"\w+://[^/]*", (SHOP / "uv.lock").read_text()))
    assert hosts == {"https://pypi.org", "https://files.pythonhosted.org"}


def test_the_lock_file_is_current() -> None:
    """It records the dependencies of flowctl. After a change of those, run `uv lock` in the shop."""
    uv = Path(sys.executable).with_name("uv")
    options = ("--python", sys.executable, "--default-index", "https://pypi.org/simple")
    run(uv, "lock", "--check", "--offline", "--no-cache", *options)


def test_its_tests_pass(packages: dict[str, str]) -> None:
    plugins = ("-p", "flowctl.pytest_plugin", "-p", "no:cacheprovider")
    assert "8 passed" in run(sys.executable, "-m", "pytest", *plugins, env=os.environ | packages)


def test_two_agents_run_it_without_its_directory(
    request: pytest.FixtureRequest, tmp_path: Path, packages: dict[str, str]
) -> None:
    copy = shutil.copytree(SHOP, tmp_path / "copy", ignore=shutil.ignore_patterns(".venv"))
    cluster = start_cluster(request, home=tmp_path / "home", agents=0, slots=1)
    with contextlib.chdir(copy):
        cluster.flowctl("apply", "webshop.tasks:app", "-y")
    shutil.rmtree(copy)
    cluster.start_agent("a1")
    cluster.start_agent("a2")
    with cluster.control() as control:
        until(lambda: sum(w.executors for w in cluster.workers(control)) == 2, "both serve")
        assert {worker.agent for worker in cluster.workers(control)} == {"a1", "a2"}
        answers = run(sys.executable, "-c", CUSTOMERS, env=cluster.env | packages)
        assert answers == "200 18.90\n200 18.90\n402 None\n"
        mails = CallFilter(socket="tasks.mail", status=(CallStatus.FINISHED,))
        until(lambda: len(calls.page(control, mails)[0]) == 2, "both orders are confirmed")
