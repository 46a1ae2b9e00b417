"""`--from CALL` runs a recorded call again with its context."""

import json
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster

SHOP = """\
import json, os
from flowctl import App, Context

app = App("shop")

def note(context):
    seen = {name: getattr(context, name) for name in ("call_id", "run_id", "parent", "attempt")}
    seen |= {"tags": dict(context.tags), "due": repr(context.due_at)}
    with open(NOTES, "a") as notes:
        print(json.dumps(seen | {"input": context.run_input(begin)}), file=notes)

@app.task(cron="0 3 * * *", timezone="Europe/Berlin")
def begin(region: str = "north") -> None:
    report.options(tags={"tenant": "ann"}).send()

@app.task(context=True, retry={"max": 1, "backoff": 0.01})
def report(context: Context) -> None:
    note(context)
    if not os.path.exists(NOTES + ".repaired"):
        raise KeyError("no rows")
    archive.send()

@app.task(context=True)
def archive(context: Context) -> None:
    note(context)
"""


def test_the_call_and_what_it_sends_see_the_recorded_context(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes = tmp_path / "notes"
    file = tmp_path / "shop" / "shop.py"
    file.parent.mkdir()
    file.write_text(f"NOTES = {str(notes)!r}\n{SHOP}")
    monkeypatch.chdir(file.parent)

    cluster = start_cluster(request, home=tmp_path / "cluster")
    cluster.flowctl("apply", "shop:app", "--wait", "-y")
    cluster.flowctl(
        "schedule", "backfill", "begin", "--from", "2025-01-01", "--to", "2025-01-01T12:00"
    )
    with cluster.control() as control:
        only_failed = CallFilter(status=(CallStatus.FAILED,))
        until(lambda: control.store.traffic.calls.page(only_failed)[0], "the report fails")

    recorded = json.loads(notes.read_text().splitlines()[-1])
    assert recorded["attempt"] == 2
    assert recorded["due"] == repr(datetime(2025, 1, 1, 3, tzinfo=ZoneInfo("Europe/Berlin")))
    assert recorded["tags"] == {"tenant": "ann"}
    Path(f"{notes}.repaired").touch()

    for command in (["try"], ["run", "--local"]):
        notes.unlink()
        cluster.flowctl(*command, "shop:app", "--from", recorded["call_id"])

        again, sent = map(json.loads, notes.read_text().splitlines())
        assert again == recorded
        assert sent["call_id"] != recorded["call_id"]
        assert sent == recorded | {
            "call_id": sent["call_id"],
            "parent": recorded["call_id"],
            "attempt": 1,
        }
