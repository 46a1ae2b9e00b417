"""Run-time schedules with real daemons: a program, the shell, HTTP and a release."""

import contextlib
import subprocess
import sys

import pytest

from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

SOURCE = """
from flowctl import App

app = App("saas")

@app.task
def report(tenant: str) -> str:
    return tenant
"""
SAVE = """
from saas import app, report

report.schedule("acme/often", every=1, tags={"tenant": "acme"}).save("acme")
report.schedule("bolt", cron="@yearly", tags={"tenant": "bolt"}).save("bolt")
print([one.key for one in app.schedules.list(tags={"tenant": "bolt"})])
"""


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Cluster:
    started = start_cluster(request)
    (started.home / "saas").mkdir()
    release(started, SOURCE, "apply", "-y", "--wait", "--timeout", "3m")
    return started


def release(cluster: Cluster, source: str, command: str, *options: str) -> str:
    (cluster.home / "saas" / "saas.py").write_text(source)
    with contextlib.chdir(cluster.home / "saas"):
        done = cluster.invoke(command, "saas:app", *options)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def statuses(cluster: Cluster, *options: str) -> dict[str, str]:
    items = cluster.json("ls", "schedules", *options)["items"]
    return {item["key"]: item["status"] for item in items}


def test_a_program_saves_schedules_that_commands_and_releases_know(cluster: Cluster) -> None:
    program = [sys.executable, "-c", SAVE]
    saved = subprocess.check_output(program, cwd=cluster.home / "saas", env=cluster.env, text=True)
    assert saved == "['bolt']\n"
    of_acme = ("ls", "calls", "--tag", "tenant=acme", "--status", "finished")
    until(lambda: cluster.json(*of_acme)["items"], "a scheduled call")
    cluster.flowctl("schedule", "pause", "report:acme/often")
    assert statuses(cluster, "--tag", "acme", "--task", "report") == {"acme/often": "paused"}
    assert '"tenant":"acme"' in cluster.flowctl("show", "schedule", "report:acme/often")

    token = cluster.flowctl("token", "add", "ana", "--role", "viewer", "--app", "saas").strip()
    api = Api(cluster)
    try:
        items = api("GET", "/v1/schedules?tag=tenant%3Dbolt", token).json()["items"]
    finally:
        api.stop()
    assert [item["key"] for item in items] == ["bolt"]

    retyped = release(cluster, SOURCE.replace("tenant: str", "tenant: int"), "plan")
    assert "no longer fits the arguments of 2 run-time schedules" in " ".join(retyped.split())
    same_name = SOURCE.replace("\ndef report", '(name="report")\ndef summary')
    assert "run-time schedule" not in release(cluster, same_name, "apply", "-y", "--wait")
    call_count = len(cluster.json(*of_acme)["items"])
    cluster.flowctl("schedule", "resume", "report:acme/often")
    until(lambda: len(cluster.json(*of_acme)["items"]) > call_count, "a call of the new function")
    cluster.flowctl("schedule", "pause", "report:acme/often")
    renamed = release(
        cluster, SOURCE.replace("def report", "def summary"), "apply", "-y", "--force"
    )
    assert "2 run-time schedules call tasks.report" in " ".join(renamed.split())
    assert statuses(cluster) == {"acme/often": "stranded", "bolt": "stranded"}
    assert "tasks.report was removed, but has 2" in cluster.invoke("status").stdout
    assert "Permanently delete 2" in cluster.invoke("schedule", "rm", "report:*").stderr
    cluster.flowctl("schedule", "rm", "report:*", "-y")
    assert statuses(cluster) == {}
