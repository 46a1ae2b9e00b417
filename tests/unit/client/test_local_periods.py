"""A task with `period` runs each period once, whoever starts it."""

import importlib
import sys
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from flowctl import CallFailed, LocalFlow
from flowctl.authoring.apps import recipe_of_app
from flowctl.errors import InvalidInput, RecipeError
from flowctl.model.calls.call_queries import CallFilter
from flowctl.services.calls import backfills, due_labels
from flowctl.services.records import retention
from tests.support.projects import write

pytestmark = pytest.mark.slow

BERLIN = ZoneInfo("Europe/Berlin")
DAY = date(2025, 10, 26)
SOURCE = """
from datetime import date, datetime
from flowctl import App, Composition, Context, Retry

app = App("sales")
ledger = []
broken, late = set(), set()

@app.task
def clean(day: date) -> int:
    if day in broken:
        raise ValueError("bad rows")
    if day in late:
        raise Retry("no file", after="1m")
    ledger.append(day)
    return day.day

@app.task(cron="30 2 * * *", timezone="Europe/Berlin", period="day")
def daily(day: date) -> Composition[int]:
    return clean.s(day)

@app.task(period="hour", timezone="Europe/Berlin")
def hourly(hour: datetime) -> None:
    ledger.append(hour)

@app.task(context=True, period="week")
def weekly(context: Context, monday: date) -> str:
    return f"{monday} {context.due_at:%F}"

@app.task(period="month")
def monthly(first: date) -> date:
    return first

@app.task
def ask(day: date) -> Composition[int]:
    return daily.s(day)

@app.task
def remind(day: date) -> None:
    daily.send(day)

@app.task(period="day")
def scaled(day: date, factor: int = 1) -> int:
    ledger.append(day)
    return day.day * factor

@app.task(period="day")
def circle(day: date) -> Composition[int]:
    return ask_circle.s(day)

@app.task
def ask_circle(day: date) -> Composition[int]:
    return circle.s(day)

bad = App("bad")

@bad.task(period="day")
def nothing() -> None: ...

wrong = App("wrong")

@wrong.task(period="day")
def number(day: int) -> None: ...

single = App("single")

@single.task(period="week", after=daily)
def total(monday: date, amount: int) -> None: ...
"""


@pytest.fixture
def sales(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(write(tmp_path, {"period_sales.py": SOURCE}))
    yield importlib.import_module("period_sales")
    del sys.modules["period_sales"]


@pytest.fixture
def local():
    with LocalFlow() as flow:
        yield flow


def backfill(local, task, start, end):
    planned = backfills.plan(local._control, task, start, end)
    backfills.submit(local._control, planned)
    local.advance("1s")
    return planned


def records(local, task):
    ever = datetime(2000, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC)
    return local._control.store.due_records.between(
        f"sales.tasks.{task}", *ever, with_payloads=True
    )


def test_a_schedule_passes_the_last_complete_period(sales, local):
    local.load(sales.app, schedules=[sales.daily])
    local.advance("4d")
    assert len(sales.ledger) >= 3
    assert all(later - day == timedelta(days=1) for day, later in pairwise(sales.ledger))
    assert sales.ledger[-1] < local._control.clock.now().astimezone(BERLIN).date()

    first = records(local, "daily")[0]
    assert (first.period, first.outcome) == (str(sales.ledger[0]), "good")
    assert first.result.body == str(sales.ledger[0].day).encode()
    assert [step.socket for step in first.steps] == ["tasks.daily", "tasks.clean"]


@pytest.mark.parametrize(("day", "hours"), [("2025-03-30", 23), ("2025-10-26", 25)])
def test_hours_have_their_zone_when_the_clocks_change(sales, local, day, hours):
    local.load(sales.app, schedules=[])
    backfill(local, "hourly", day, day)
    assert len({hour.timestamp() for hour in sales.ledger}) == len(sales.ledger) == hours
    assert {hour.tzinfo for hour in sales.ledger} == {BERLIN}

    for hour in sales.ledger[:4]:
        sales.hourly.call(hour)
    assert len(sales.ledger) == hours


def test_weeks_and_months_are_named_by_their_first_days(sales, local):
    local.load(sales.app, schedules=[])
    assert sales.weekly.call(date(2025, 10, 20)) == "2025-10-20 2025-10-27"
    assert backfill(local, "weekly", "2025-10-22", "2025-10-28").labels == ["2025-10-27"]
    assert backfill(local, "monthly", "2024-12", "2025-01").labels == ["2024-12", "2025-01"]
    assert local.results(sales.monthly) == [date(2024, 12, 1), date(2025, 1, 1)]


def test_sends_of_a_period_share_one_run(sales, local):
    local.load(sales.app, schedules=[])
    first, second = sales.daily.send(DAY), sales.daily.send(DAY)
    assert (first.id, first.result(), sales.daily.call(DAY)) == (second.id, 26, 26)
    assert backfill(local, "daily", "2025-10-26", "2025-10-27").labels == ["2025-10-27"]
    assert sales.daily.call(date(2025, 10, 27)) == 27
    assert sales.ledger == [DAY, date(2025, 10, 27)]
    assert [run.due for run in sales.app.list_runs()] == ["2025-10-27", "2025-10-26"]


def test_a_step_is_the_run_of_its_period(sales, local):
    local.load(sales.app, schedules=[])
    assert sales.ask.call(DAY) == 26
    assert backfill(local, "daily", "2025-10-26", "2025-10-26").staying == {"good": 1}
    assert [step.socket for step in records(local, "daily")[0].steps] == [
        "tasks.daily",
        "tasks.clean",
    ]
    assert sales.ask.call(DAY) == 26
    assert sales.ledger == [DAY]


@pytest.mark.parametrize("fails", [False, True])
def test_a_step_waits_for_the_run_of_its_period_and_replaces_a_failed_one(sales, local, fails):
    local.load(sales.app, schedules=[])
    sales.late.add(DAY)
    first, asking = sales.daily.send(DAY), sales.ask.send(DAY)
    local.advance("30s")
    assert records(local, "daily")[0].run_id == first.id
    assert sales.ledger == []

    sales.late.clear()
    if fails:
        first.cancel()
    assert asking.result() == 26
    assert (records(local, "daily")[0].run_id != first.id) is fails
    assert sales.ledger == [DAY]


def test_a_task_that_sends_a_good_period_starts_nothing(sales, local):
    local.load(sales.app, schedules=[])
    sales.daily.call(DAY)
    sales.remind.call(DAY)
    local.advance("1s")
    assert (sales.ledger, local.failures()) == ([DAY], [])


@pytest.mark.parametrize("plug", ["a.ask -> a.tick", "{from: a.ask, to: a.tick, argument: day}"])
def test_plugs_get_the_result_of_a_period_once(local, tmp_path, plug):
    code = "def ask(day): return day\\ndef tick(day): return 7\\ndef note(total): return total"
    sockets = "ask: {}, tick: {period: day, paused: true}, note: {}"
    recipe = f'processors: {{a: {{source: {{code: "{code}"}}, sockets: {{{sockets}}}}}}}'
    file = tmp_path / "clock.yaml"
    file.write_text(f"network: clock\n{recipe}\nplugs: [{plug}, a.tick -> a.note]\n")
    local.load(file)
    for _ in range(2):
        local.send("a.ask", str(DAY))
        local.advance("1s")
    assert (local.results("a.tick"), local.results("a.note")) == ([7, 7], [7])


def test_a_period_cannot_wait_for_itself(sales, local):
    local.load(sales.app, schedules=[])
    with pytest.raises(CallFailed, match="cannot wait for itself"):
        sales.circle.call(DAY)
    with pytest.raises(CallFailed, match="cannot wait for itself"):
        sales.ask_circle.call(DAY + timedelta(days=1))


def test_other_arguments_for_a_good_period_are_a_conflict(sales, local):
    local.load(sales.app, schedules=[])
    assert [sales.scaled.call(DAY, 2), sales.scaled.call(DAY, 2)] == [52, 52]
    with pytest.raises(CallFailed, match="has run for 2025-10-26 with other arguments"):
        sales.scaled.call(DAY, 3)
    assert sales.scaled.call(DAY) == 52
    assert sales.ledger == [DAY]


def test_a_failed_period_gets_a_new_run_that_ends_its_failure(sales, local):
    local.load(sales.app, schedules=[])
    sales.broken.add(DAY)
    backfill(local, "daily", "2025-10-26", "2025-10-26")
    (failed,) = records(local, "daily")
    assert (failed.outcome, failed.reason) == ("failed", "tasks.clean: ValueError: bad rows")

    assert {call.failure.type for call in local.failures()} == {"ValueError"}

    sales.broken.clear()
    assert sales.daily.call(DAY) == 26
    local.advance("1s")
    assert [record.outcome for record in records(local, "daily")] == ["good"]
    assert local._control.store.traffic.parked.queues() == []
    assert due_labels.labels(local._control, [failed.run_id]) == {failed.run_id: "2025-10-26"}


def test_a_good_period_is_not_repeated_after_its_calls_have_expired(sales, local):
    local.load(sales.app, schedules=[])
    sales.daily.call(DAY)
    local.advance("30d")
    retention.collect(local._control, retention.ages(local._control))
    assert sales.app.list_runs() == []
    assert [sales.daily.call(DAY), sales.ask.call(DAY)] == [26, 26]
    assert sales.ledger == [DAY]


def test_a_bad_period_changes_nothing(sales, local):
    local.load(sales.app, schedules=[])
    with pytest.raises(InvalidInput, match="the day 2999-01-01 has not ended"):
        sales.daily.send(date(2999, 1, 1))
    with pytest.raises(InvalidInput, match="no week begins at 2025-10-26"):
        sales.weekly.send(DAY)
    with pytest.raises(InvalidInput, match="has not ended"):
        backfill(local, "daily", "2025-10-26", "2999-01-01")
    with pytest.raises(InvalidInput, match="the clocks skip"):
        backfill(local, "hourly", "2025-03-30T02:00", "2025-03-30T02:00")
    assert records(local, "daily") == records(local, "weekly") == []


def test_a_function_needs_a_parameter_for_its_period(sales):
    with pytest.raises(InvalidInput, match=r"nothing\(\) has no parameter for its period"):
        recipe_of_app(sales.bad, ".")
    with pytest.raises(InvalidInput, match="but it is `day: int`"):
        recipe_of_app(sales.wrong, ".")
    with pytest.raises(InvalidInput, match="`amount: int` receives a list"):
        recipe_of_app(sales.single, ".")


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("period: day, every: 1h", "every and period cannot be combined"),
        ("period: day, payload: 1", "payload and period cannot be combined"),
        ("period: year", "hour"),
        ("period: day, task: idle", "has no parameter for its period"),
    ],
)
def test_a_recipe_is_checked(local, tmp_path, keys, message):
    code = "def tick(day): return day\\ndef idle(): pass"
    recipe = f'processors: {{a: {{source: {{code: "{code}"}}, sockets: {{tick: {{{keys}}}}}}}}}'
    file = tmp_path / "clock.yaml"
    file.write_text(f"network: clock\n{recipe}\n")
    with pytest.raises(RecipeError) as raised:
        local.load(file)
    assert message in str(raised.value.problems)


def test_a_deletion_by_tags_reaches_the_results_whose_calls_have_expired(sales, local):
    local.load(sales.app, schedules=[])
    for number in (17, 18):
        sales.daily.options(tags={"customer": number}).call(DAY.replace(day=number))
    local.advance("30d")
    retention.collect(local._control, retention.ages(local._control))

    sales.app.delete_calls({"customer": 17})
    erased, other = records(local, "daily")
    assert (erased.outcome, erased.result, other.result.body) == ("good", None, b"18")
    with pytest.raises(CallFailed, match="its result is not stored"):
        sales.daily.call(DAY.replace(day=17))


def test_the_deletion_of_one_step_leaves_the_result_of_its_period(sales, local):
    local.load(sales.app, schedules=[])
    sales.daily.call(DAY)
    local.advance("1s")
    assert local._control.store.traffic.calls.delete(CallFilter(socket="tasks.clean")) == 1
    assert records(local, "daily")[0].result.body == b"26"
