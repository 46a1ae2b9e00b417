"""Forked executors on real daemons: hooks, timeouts, deploys, canaries, findings and a killed worker."""

import json
import os
import signal
import sys
from pathlib import Path
from typing import Any

import psutil
import pytest

from flowctl.base.system import procfs
from flowctl.features.monitoring.services import overview
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.forked_pool import OPENMP, need_openmp
from tests.support.projects import write

CODE = """
import os, sys, threading, time
from flowctl import App
app = App("forks")
IMPORT, STARTED = os.getpid(), []
if os.environ.get("THREAD"):
    threading.Thread(target=time.sleep, args=[600], name="poll", daemon=True).start()

@app.on_start
def start():
    STARTED.append(os.getpid())

@app.task
def which(gate: str = "") -> dict:
    if gate:
        open(gate + ".reached", "w").close()
    while gate and not os.path.exists(gate):
        time.sleep(0.05)
    found = {"import": IMPORT, "started": STARTED, "pid": os.getpid(), "worker": os.getppid()}
    return {**found, "level": os.environ.get("LEVEL"), "python": sys.executable}
"""
CELERY = """
import os
from celery import Celery, signals
app = Celery("models")
app.conf.broker_transport = "flowctl.celery:Transport"
IMPORT, READY = os.getpid(), []

@signals.worker_ready.connect
def ready(**_):
    READY.append(1)

@app.task
def predict():
    in_parallel()
    return {"is_forked": IMPORT != os.getpid(), "ready": len(READY)}
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=4)


def apply(cluster: Cluster, folder: Path, *flags: str, **keys: Any) -> None:
    (folder / "forks.py").write_text(CODE)
    processor = {
        "source": {"path": str(folder), "module": "forks"},
        "concurrency": 2,
        "fork_executors": True,
        "sockets": {"which": {}},
        **keys,
    }
    recipe = folder / "flow.yaml"
    recipe.write_text(json.dumps({"network": "forks", "processors": {"p": processor}}))
    cluster.flowctl("apply", str(recipe), "-y", *(flags or ["--wait"]))


def which(cluster: Cluster) -> dict[str, Any]:
    return json.loads(cluster.invoke("-n", "forks", "call", "p.which", '""').stdout)


def test_forks_follow_deploys_and_end_with_their_worker(cluster: Cluster, tmp_path: Path) -> None:
    apply(cluster, tmp_path, replace_after={"calls": 1})
    first, second = which(cluster), which(cluster)
    assert first["import"] == second["import"] != first["pid"] != second["pid"]
    assert second["started"] == [second["pid"]]

    apply(cluster, tmp_path, env={"THREAD": "1"})
    refusal = 'executors are not forked, because the import leaves the thread "poll"'
    until(lambda: refusal in cluster.invoke("-n", "forks", "status").stdout, "the finding")
    assert not procfs.exists(first["import"])

    apply(cluster, tmp_path)
    worker = psutil.Process(which(cluster)["worker"])
    until(lambda: len(worker.children()) == 3, "a server and two executors")
    family = worker.children()
    os.kill(worker.pid, signal.SIGKILL)
    until(lambda: not any(procfs.stat(process.pid) for process in family), "their end")
    assert which(cluster)["worker"] != worker.pid


def test_another_environment_serves_beside_a_long_call(cluster: Cluster, tmp_path: Path) -> None:
    apply(cluster, tmp_path)
    before = which(cluster)
    gate = tmp_path / "gate"
    sent = cluster.invoke("-n", "forks", "-q", "send", "p.which", json.dumps(str(gate)))
    until(gate.with_suffix(".reached").exists, "the long call")

    (tmp_path / "other").symlink_to(sys.prefix)
    python = str(tmp_path / "other/bin/python")
    apply(cluster, tmp_path, python=python)
    after = which(cluster)
    assert (after["python"], after["worker"]) == (python, before["worker"])

    gate.touch()
    ended = cluster.invoke("-n", "forks", "result", sent.stdout.strip(), "--wait")
    assert json.loads(ended.stdout)["import"] == before["import"]
    until(lambda: not procfs.exists(before["import"]), "the end of the old server")


def test_a_canary_has_a_separate_server(cluster: Cluster, tmp_path: Path) -> None:
    apply(cluster, tmp_path, env={"LEVEL": "old"})
    apply(cluster, tmp_path, "--canary", "50%", env={"LEVEL": "new"})
    imports: dict[str, int] = {}

    def have_both_run() -> bool:
        result = which(cluster)
        assert result["import"] != result["pid"]
        imports[result["level"]] = result["import"]
        return len(imports) == 2

    until(have_both_run, "calls on both sides")
    assert imports["old"] != imports["new"]
    cluster.flowctl("-n", "forks", "rollout", "abort")
    until(lambda: not procfs.exists(imports["new"]), "the end of the canary's server")


@pytest.mark.parametrize(
    "loading",
    ["in_parallel()", "signals.worker_ready.connect(lambda **_: in_parallel(), weak=False)"],
    ids=["import", "worker_ready"],
)
def test_a_prefork_pool_is_not_forked_with_threads_of_a_c_library(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, loading: str
) -> None:
    need_openmp()
    monkeypatch.chdir(write(tmp_path / "project", {"models.py": OPENMP + CELERY + loading}))
    cluster.flowctl("apply", "--celery", "celery -A models worker -c 1", "-y", "--wait")
    result = cluster.flowctl("-n", "models", "call", "celery.models-predict", "--timeout", "30s")
    assert json.loads(result) == {"is_forked": False, "ready": 1}
    refusal = "executors are not forked, because the import leaves threads of libgomp"
    until(lambda: refusal in cluster.invoke("-n", "models", "status").stdout, "the finding")
    with cluster.control() as control:
        shown = overview.read(control, "models").findings  # what the cockpit shows
    assert any(
        refusal in finding.text and "worker_process_init" in finding.remedy for finding in shown
    )
    cluster.flowctl("delete", "network", "models", "--purge", "-y")


def test_a_server_refuses_a_fork_after_a_handler_has_started_such_threads(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    need_openmp()
    loading = "signals.worker_before_create_process.connect(lambda **_: in_parallel(), weak=False)"
    monkeypatch.chdir(write(tmp_path / "project", {"models.py": OPENMP + CELERY + loading}))
    cluster.invoke("apply", "--celery", "celery -A models worker -c 1", "-y")
    refusal = "a signal handler or control command has left threads of libgomp"
    until(lambda: refusal in cluster.invoke("-n", "models", "status").stdout, "the error")
    cluster.flowctl("delete", "network", "models", "--purge", "-y")
