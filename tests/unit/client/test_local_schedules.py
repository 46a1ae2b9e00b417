"""A test chooses the schedules that fire in its local flow."""

import importlib
import sys
from datetime import UTC, datetime

import pytest

from flowctl import LocalFlow
from flowctl.errors import InvalidInput, NotFound
from tests.support.projects import write

SOURCE = """
from flowctl import App

app = App("shop")
other = App("mail")

@app.task(every="10m")
def relay() -> str:
    return "relay"

@app.task(every="30m")
def report() -> str:
    return "report"

@app.task(every="30m", paused=True)
def audit() -> str:
    return "audit"

@app.task
def archive(text: str) -> str:
    return text

@other.task(every="20m")
def digest() -> str:
    return "digest"

app.plug(report, archive)
"""
RECIPE = """
network: clock
processors:
  a:
    source: {code: "def tick(): return 1"}
    sockets: {tick: {every: 10m}, slow: {task: tick, every: 30m}}
  b:
    source: {code: "def tick(): return 1"}
    sockets: {tick: {every: 20m}}
"""
CELERY = """
from celery import Celery

app = Celery("beats", set_as_current=False)
app.conf.beat_schedule = {
    "Clean often": {"task": "clean", "schedule": 600, "args": ["often"]},
    "Clean rarely": {"task": "clean", "schedule": 1800, "args": ["rarely"]},
}

@app.task(name="clean", shared=False)  # else the app of a later test would get it
def clean(text):
    with open(__file__ + ".log", "a") as log:
        print(text, file=log)
"""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(write(tmp_path, {"scheduled_shop.py": SOURCE}))
    yield importlib.import_module("scheduled_shop")
    del sys.modules["scheduled_shop"]


@pytest.fixture
def local_flow():
    with LocalFlow() as flow:
        yield flow


def calls_in_an_hour(flow, *tasks):
    flow.advance("61m")
    return [len(flow.results(task)) for task in tasks]


def test_all_schedules_that_are_not_paused_fire_by_default(local_flow, shop):
    local_flow.load(shop.app)
    assert calls_in_an_hour(local_flow, shop.relay, shop.report, shop.audit) == [6, 2, 0]


@pytest.mark.parametrize("name", [None, "report", "tasks.report", "shop/report"])
@pytest.mark.slow
def test_only_the_chosen_schedule_fires_and_its_plugs_stay(local_flow, shop, name):
    local_flow.load(shop.app, schedules=[name or shop.report])
    assert calls_in_an_hour(local_flow, shop.relay, shop.report, shop.archive) == [0, 2, 2]


def test_without_schedules_sends_and_delays_still_work(local_flow, shop):
    local_flow.load(shop.app, schedules=[])
    shop.relay.options(delay="1h").send()
    assert calls_in_an_hour(local_flow, shop.relay, shop.report) == [1, 0]


def test_a_paused_schedule_fires_if_it_is_chosen(local_flow, shop):
    local_flow.load(shop.app, schedules=[shop.audit])
    assert calls_in_an_hour(local_flow, shop.audit) == [2]


@pytest.mark.parametrize(("schedules", "reports"), [(None, 0), (["report"], 2)])
def test_an_isolated_app_has_only_chosen_schedules(local_flow, shop, schedules, reports):
    local_flow.load(shop.app, isolated=True, schedules=schedules)
    assert calls_in_an_hour(local_flow, shop.relay, shop.report, shop.archive) == [0, reports, 0]


def test_each_app_has_its_own_choice(local_flow, shop):
    with pytest.raises(InvalidInput, match="digest is a task of mail, not of shop"):
        local_flow.load(shop.app, schedules=[shop.digest])
    local_flow.load(shop.app, schedules=[])
    local_flow.load(shop.other)
    assert calls_in_an_hour(local_flow, shop.relay, shop.digest) == [0, 3]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("schedules", "error", "message"),
    [
        (["reprot"], NotFound, 'schedule "reprot" not found.*"report"'),
        (["mail/tasks.report"], NotFound, 'schedule "mail/tasks.report" not found'),
        (["archive"], InvalidInput, "tasks.archive has no schedule"),
        ("report", InvalidInput, "must be a list of tasks or names, got 'report'"),
        (False, InvalidInput, "must be a list of tasks or names, got False"),
        ([len], InvalidInput, "takes tasks of an App or names, got <built-in function len>"),
    ],
)
def test_a_wrong_choice_loads_nothing(local_flow, shop, schedules, error, message):
    with pytest.raises(error, match=message):
        local_flow.load(shop.app, schedules=schedules)
    local_flow.load(shop.app, schedules=[shop.report])
    assert calls_in_an_hour(local_flow, shop.relay, shop.report) == [0, 2]


def test_a_choice_after_the_first_send_is_refused(local_flow, shop):
    shop.archive.send("a")
    with pytest.raises(InvalidInput, match="shop is loaded already, so its schedules cannot be"):
        local_flow.load(shop.app, schedules=[])


def test_a_loaded_app_cannot_be_isolated(local_flow, shop):
    local_flow.load(shop.other, isolated=True)
    local_flow.load(shop.other, isolated=True)
    shop.archive.send("a")
    with pytest.raises(InvalidInput, match="shop is loaded already, so it cannot be isolated"):
        local_flow.load(shop.app, isolated=True)


@pytest.mark.parametrize(
    ("duration", "message"),
    [
        (True, "expected seconds, a timedelta or a datetime, got True"),
        (
            datetime(2001, 2, 3, tzinfo=UTC),
            "cannot advance to 2001-02-03 00:00:00 UTC: the clock is",
        ),
    ],
)
def test_the_clock_advances_only_by_a_duration_or_to_a_later_time(
    local_flow, shop, duration, message
):
    local_flow.load(shop.app)
    with pytest.raises(InvalidInput, match=message):
        local_flow.advance(duration)


def test_the_sockets_of_a_recipe_are_chosen_by_name(local_flow, tmp_path):
    recipe = write(tmp_path, {"clock.yaml": RECIPE}) / "clock.yaml"
    with pytest.raises(InvalidInput, match='2 tasks are named "tick"'):
        local_flow.load(recipe, schedules=["tick"])
    local_flow.load(recipe, schedules=["slow", "b.tick"])
    assert calls_in_an_hour(local_flow, "a.tick", "a.slow", "b.tick") == [0, 2, 3]


@pytest.mark.parametrize(
    ("own_socket", "name", "expected"),
    [("{every: 10m}", "tick", [6, 2]), ("{every: 10m}", "a.tick", [6, 0]), ("{}", "tick", [0, 2])],
)
@pytest.mark.slow
def test_the_name_of_a_task_chooses_all_its_schedules(
    local_flow, tmp_path, own_socket, name, expected
):
    text = RECIPE.partition("  b:")[0].replace("{every: 10m}", own_socket)
    local_flow.load(write(tmp_path, {"clock.yaml": text}) / "clock.yaml", schedules=[name])
    assert calls_in_an_hour(local_flow, "a.tick", "a.slow") == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "often", "rarely"), [("Clean often", 6, 0), ("Clean rarely", 0, 2), ("clean", 6, 2)]
)
def test_celery_beat_is_chosen_by_entry_or_task(local_flow, tmp_path, name, often, rarely):
    recipe = "network: beats\nsource: {path: ., celery: beats}\n"
    write(tmp_path, {"beats.py": CELERY, "beats.yaml": recipe})
    local_flow.load(tmp_path / "beats.yaml", schedules=[name])
    local_flow.advance("61m")
    calls = (tmp_path / "beats.py.log").read_text().split()
    assert sorted(calls) == ["often"] * often + ["rarely"] * rarely
