"""The schedules of a real Celery application run on real daemons, and its sends appear in the graph."""

import json
from pathlib import Path

import pytest

from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster

APPLICATION = """
from celery import Celery
from celery.schedules import BaseSchedule, crontab, schedstate

app = Celery("shop", backend="flowctl://")
app.conf.update(
    broker_transport="flowctl.celery:Transport", beat_max_loop_interval=0.5, task_acks_late=True,
)

@app.task
def add(x, y):
    note.delay(x + y)

@app.task
def note(value):
    with open({notes!r}, "a") as file:
        print(value, file=file)

class Twice(BaseSchedule):
    runs = set()

    def is_due(self, last_run_at):
        self.runs.add(last_run_at)
        return schedstate(len(self.runs) <= 2, 0)

app.conf.beat_schedule = {{"own": {{"task": "shop.note", "schedule": Twice(), "args": ["own"]}}}}

@app.on_after_configure.connect
def often(sender, **_):
    sender.add_periodic_task(1, add.s(1, y=2), expires=600)

@app.on_after_finalize.connect
def monthly(sender, **_):
    times = crontab(0, 6, day_of_week=1, day_of_month="1-7")
    sender.add_periodic_task(times, add.s(3, 4), name="first-monday")
"""


def test_schedules_run_and_sends_are_drawn(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (project := tmp_path / "project").mkdir()
    (notes := tmp_path / "notes").touch()
    (project / "shop.py").write_text(APPLICATION.format(notes=str(notes)))
    monkeypatch.chdir(project)
    cluster = start_cluster(request, home=tmp_path / "home")

    def sends() -> set[str]:
        return {edge["name"] for edge in cluster.json("graph", "--sockets")["edges"]}

    plan = cluster.flowctl("apply", "--celery", "shop:app", "--wait", "-o", "json")
    subjects = [text.partition(": ")[0] for text in json.loads(plan)["warnings"]]
    assert subjects[-1] == "beat_schedule own (schedule class Twice)"
    cluster.flowctl("schedule", "fire", "celery.first-monday")
    expected = {f"celery.{name} sends celery.shop-note" for name in ("shop-add", "first-monday")}
    until(lambda: sends() >= expected, "sends")
    until(lambda: notes.read_text().count("own") == 2, "both runs of the custom schedule")
    until(lambda: set(notes.read_text().split()) == {"3", "7", "own"}, "the sent notes are written")


STORED = """
from celery import Celery, beat

app = Celery("shop", backend="flowctl://")
app.conf.update(
    broker_transport="flowctl.celery:Transport", beat_max_loop_interval=0.5, worker_concurrency=1,
    beat_scheduler="shop:Stored", broker_heartbeat=0, task_default_priority=5,
)

@app.task
def note(value):
    with open({notes!r}, "a") as file:
        print(value, file=file)

class Stored(beat.Scheduler):
    def setup_schedule(self):
        for queue in ("unknown", "celery"):
            self.add(name=queue, task="shop.note", args=["ran"], schedule=0.3, options=dict(queue=queue))

    def apply_entry(self, entry, producer=None):
        note(entry.name)
        super().apply_entry(entry, producer)

    def close(self):
        note("closed")
"""


def test_a_refused_entry_is_reported_and_the_others_run(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (project := tmp_path / "project").mkdir()
    (notes := tmp_path / "notes").touch()
    (project / "shop.py").write_text(STORED.format(notes=str(notes)))
    monkeypatch.chdir(project)
    cluster = start_cluster(request, home=tmp_path / "home")

    def count(word: str) -> int:
        return notes.read_text().split().count(word)

    messages = cluster.invoke("apply", "--celery", "shop:app", "--wait").stderr
    warnings, _, harmless = messages.partition("harmless differences from Celery:")
    assert "warning: task_default_priority: " in warnings
    assert "\n  broker_heartbeat: " in harmless
    until(lambda: count("unknown") >= 3, "three refused sends")
    cluster.flowctl("stop", "processor", "celery-beat", "--wait")
    until(lambda: count("closed") == 1, "the scheduler is closed")
    until(lambda: count("ran") == count("celery") >= 2, "each send of the other entry runs")
    assert 'shop.note was not sent: cannot send to the queue \\"unknown' in cluster.flowctl(
        "ls", "calls", "-o", "json"
    )
