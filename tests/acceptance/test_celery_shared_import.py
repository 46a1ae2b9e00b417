"""Beat is forked from the import of a worker, and needs neither that worker nor its signals."""

import json
import os
import signal
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.support.cluster import has_ended, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.projects import write

APPLICATION = """
import json, os, tempfile, time
from celery import Celery, beat, signals

def note(kind):
    with open("notes", "a") as notes:
        print(json.dumps({"kind": kind, "pid": os.getpid(), "importer": IMPORTER}), file=notes)

IMPORTER = os.getpid()
note("import")
while os.path.exists("hold"):
    time.sleep(0.01)
folder = os.path.exists("temporary") and tempfile.TemporaryDirectory()
app = Celery("shop")
app.conf.broker_transport = "flowctl.celery:Transport"
app.conf.beat_schedule = {"large": {"task": "shop.work", "schedule": 0.5, "args": ["x" * 2**21]}}

@app.task
def work(text):
    note("task")

class Own(beat.Scheduler): ...

def on_signal(signal, **_):
    note(signal.name)

for name in ("beat_init", "worker_ready", "worker_process_init", "worker_shutdown"):
    getattr(signals, name).connect(on_signal)
"""
BEAT = "celery -A shop beat -S shop:Own --max-interval 1"


def notes(kind: str = "") -> list[dict[str, Any]]:
    lines = map(json.loads, Path("notes").read_text().split("\n")[:-1])
    return [line for line in lines if kind in ("", line["kind"])]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_beat_shares_the_import_of_a_worker(
    pool: str, request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(write(tmp_path / "project", {"shop.py": APPLICATION}))
    cluster = start_cluster(request, home=tmp_path / "home")

    def count_waits() -> int:
        return cluster.flowctl("logs", "celery-beat").count("beat waits for the import")

    def start_beat_during_import() -> dict[str, Any]:
        earlier_waits = count_waits()
        Path("notes").write_text("")
        Path("hold").touch()
        cluster.flowctl("start", "processor", "celery")
        until(lambda: notes("import"), "the worker imports")
        cluster.flowctl("start", "processor", "celery-beat")
        until(lambda: count_waits() > earlier_waits, "beat waits")
        Path("hold").unlink()
        (started,) = until(lambda: notes("beat_init"), "beat runs")
        return started

    worker = f"celery -A shop worker --pool {pool} -c 1 -X gpu"
    cluster.flowctl("apply", "--celery", worker, "--celery", BEAT, "--wait")
    cluster.flowctl("stop", "processor", "celery", "celery-beat", "--wait")
    forked = start_beat_during_import()
    (imported,) = notes("import")
    assert forked["importer"] == imported["pid"] != forked["pid"]
    sent = len(notes("task"))
    until(lambda: len(notes("task")) > sent + 1, "beat sends")

    process = psutil.Process(forked["pid"])
    cluster.flowctl("stop", "processor", "celery", "--wait")
    assert not has_ended(process)
    os.kill(forked["pid"], signal.SIGKILL)
    (alone,) = until(lambda: notes("beat_init")[1:], "beat runs again")
    assert alone["importer"] == alone["pid"]
    cluster.flowctl("stop", "processor", "celery-beat", "--wait")
    of_beat = {line["kind"] for line in notes() if line["pid"] in (forked["pid"], alone["pid"])}
    assert of_beat == {"import", "beat_init"}

    if pool == "threads":  # the worker's exit would remove the folder while beat runs
        Path("temporary").touch()
        with_folder = start_beat_during_import()
        assert with_folder["importer"] == with_folder["pid"]
