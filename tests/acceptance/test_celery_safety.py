"""Sends in worker signals, signed messages and errbacks at a hard time limit, on real daemons."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.projects import write

APPLICATION = """
import time
from pathlib import Path
from celery import Celery, signals

HERE = Path(__file__).parent
app = Celery("shop", broker="flowctl://", backend="flowctl://")
app.conf.update(
    worker_concurrency=1, task_serializer="auth", event_serializer="auth", accept_content=["auth"],
    result_accept_content=["json"], security_key=str(HERE / "key"),
    security_certificate=str(HERE / "certificate"), security_cert_store=str(HERE / "certificate"),
)
app.setup_security()

@app.task(name="note")
def note(text):
    with open(HERE.parent / "notes", "a") as file:
        print(text, file=file)

@app.task(name="hang", time_limit=0.5)
def hang():
    time.sleep(60)

@app.task(name="errback")
def errback(request, error, traceback):
    note("errback")
    raise ValueError("the errback fails")

for name in ("worker_init", "worker_ready", "worker_process_init"):
    getattr(signals, name).connect(lambda name=name, **_: note.delay(name), weak=False)
"""
CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=shop -keyout key -out certificate"
)


class Shop(NamedTuple):
    cluster: Cluster
    project: Path

    def notes(self) -> list[str]:
        return (self.project.parent / "notes").read_text().split()

    def run(self, code: str) -> None:
        subprocess.run(
            [sys.executable, "-c", f"from shop import *; {code}"],
            cwd=self.project, env=os.environ | {"FLOWCTL_HOME": str(self.cluster.home)},
            timeout=TIMEOUT, check=True,
        )  # fmt: skip


@pytest.fixture(scope="module")
def shop(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Shop]:
    top = write(tmp_path_factory.mktemp("shop"), {"project/shop.py": APPLICATION, "notes": ""})
    subprocess.run(CERTIFICATE.split(), cwd=top / "project", capture_output=True, check=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(top / "project")
        cluster = start_cluster(request, home=top / "home")
        cluster.flowctl("apply", "--celery", "shop", "--wait")
        yield Shop(cluster, top / "project")


def test_the_signals_of_a_start_send_tasks(shop: Shop) -> None:
    expected = {"worker_init", "worker_ready", "worker_process_init"}
    until(lambda: expected <= {*shop.notes()}, "the tasks of the signals have run")
    assert shop.notes().count("worker_ready") == 1


def test_only_signed_tasks_run(shop: Shop) -> None:
    refused = shop.cluster.invoke("call", "celery.note", '{"text": "unsigned"}')
    assert "accepts only signed tasks" in refused.stderr

    shop.run("import celery; celery.chord([note.s('signed')])(note.si('body')).get(60)")
    assert {"unsigned", "signed", "body"} & {*shop.notes()} == {"signed", "body"}


def test_an_errback_that_fails_at_the_hard_limit_runs_once(shop: Shop) -> None:
    shop.run(
        "hang.apply_async(link_error=errback.s()).get(60, propagate=False); note.delay('end').get(60)"
    )
    assert shop.notes().count("errback") == 1
