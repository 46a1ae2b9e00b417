"""Handlers get a failure as it was raised, while everything that people read stays masked."""

import json
from hashlib import sha256
from pathlib import Path

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from flowctl.portable.formats.masked_originals import ORIGINAL
from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster

SECRET = "sk_live_8f1c"
SHOP = """\
import os
from hashlib import sha256
from flowctl import App, Composition, Failure

app = App("shop", env_file=".env")

def digest(*parts):
    print("received", *parts)
    return sha256(repr(parts).encode()).hexdigest()

@app.task
def pay(n: int) -> str:
    key = os.environ["API_KEY"]
    raise Failure("admin_required", f"refused {key}", details={"to": "admin@example.org", "key": key})

@app.task(processor="handlers")
def recover(failure: Failure) -> str:
    return digest(failure.type, failure.message, failure.details)

@app.task(processor="handlers")
def report(failure: dict) -> str:
    return digest(failure["type"], failure["message"], failure["details"])

@app.task(processor="handlers")
def count(results: list[str | Failure]) -> str:
    return recover(results[0])

@app.task
def caught() -> Composition[str]:
    return pay.s(1).catch(recover)

@app.task
def kept() -> Composition[str]:
    return pay.map([1], on_failure="keep") | count

app.plug(pay, report, on="error")
"""
RAISED = ("admin_required", f"refused {SECRET}", {"to": "admin@example.org", "key": SECRET})
DIGEST = sha256(repr(RAISED).encode()).hexdigest()


def test_handlers_get_the_original_and_people_do_not(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    project = tmp_path / "shop"
    project.mkdir()
    (project / "shop.py").write_text(SHOP)
    (project / ".env").write_text(f"API_KEY={SECRET}\nDB_PASSWORD=admin\n")
    monkeypatch.chdir(project)

    cluster = start_cluster(request, home=tmp_path / "cluster")
    cluster.flowctl("apply", "shop:app", "--wait", "-y")
    for task in ("caught", "kept"):
        assert json.loads(cluster.flowctl("call", task)) == DIGEST

    refused = cluster.invoke("call", "pay", "1")
    assert "admin_required: refused ***" in refused.stderr

    with cluster.control() as control:
        calls = control.store.traffic.calls
        reported = CallFilter(socket="handlers.report", status=(CallStatus.FINISHED,))
        (report,) = until(lambda: calls.page(reported)[0], "the failure is reported")
        records = repr(control.store.dump()["call"])

    assert json.loads(cluster.flowctl("result", report.id)) == DIGEST
    assert "received ***_required refused ***" in records
    for text in (records, refused.stderr, cluster.flowctl("logs", "handlers.report")):
        assert SECRET not in text
        assert ORIGINAL not in text
