"""`after`, repeats and `ready_by` on the simulated clock, with two apps."""

import importlib
import sys
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from freezegun import freeze_time
from msgspec.structs import replace

from flowctl import LocalFlow
from flowctl.errors import InvalidInput, Refused
from flowctl.features.monitoring.jobs.late_periods import LatePeriodMeter
from flowctl.features.monitoring.services import why_period
from flowctl.model.calls.messages import Payload
from flowctl.model.cluster.alerts import Alert
from flowctl.model.cluster.due_records import DueOutcome
from flowctl.model.networks.periods import Period
from flowctl.services.calls import backfills, period_inputs, period_sends, rebuilds, schedules
from flowctl.services.leader.flow_cache import FlowCache
from tests.support.nightly import Pipeline, day, once

pytestmark = pytest.mark.slow


@pytest.fixture
def night(request, tmp_path, monkeypatch):
    """Both apps in a local flow, at noon of the day that a test gives, or of day 40."""
    pipeline = Pipeline(tmp_path)
    monkeypatch.syspath_prepend(pipeline.project)
    sales, forecast = map(importlib.import_module, ("night_sales", "night_forecast"))
    noon = f"{day(getattr(request, 'param', 40))} 12:00"
    with freeze_time(noon, ignore=["_pytest"]), LocalFlow() as local:
        local.load(forecast.app)
        local.load(sales.app)
        yield SimpleNamespace(
            local=local, control=local._control, sales=sales, forecast=forecast, files=pipeline
        )
    del sys.modules["night_sales"], sys.modules["night_forecast"]


def states(night, task, first: int, last: int) -> list[str]:
    return [period.state for period in night.local.periods(task, day(first), day(last))]


def preview(night, first: int, last: int, **options) -> rebuilds.Rebuild:
    ends = str(day(first)), str(day(last))
    plan = backfills.plan(night.control, "sales/daily", *ends, **options)
    return rebuilds.prepare(night.control, plan)


@pytest.mark.parametrize("night", [0], indirect=True)
def test_ninety_nights_across_both_changes_of_the_clock_run_each_period_once(night) -> None:
    night.local.advance("90d")

    for task in ("daily", "clean-a", "publish", "train"):
        assert night.files.ran(task) == once(*range(90)), task
    assert night.files.ran("weekly") == once(*range(0, 84, 7))
    assert night.local.results(night.sales.weekly) == [14] * 12
    # February needs a week of January, and April one that has not ended.
    assert night.local.results(night.forecast.review) == [[14] * 6]
    assert states(night, night.forecast.review, 0, 60) == ["blocked", "good", "blocked"]


def test_a_repeat_rebuilds_each_dependent_period_once_and_no_other(night) -> None:
    night.local.backfill(night.sales.daily, day(-7), day(34))
    assert night.local.results(night.forecast.review) == [[14] * 5]
    night.files.clear()
    (night.files.folder / "fixed").touch()

    assert preview(night, 5, 8, again=True).details == [
        "with sales@1 (unchanged)",
        "then forecast/train, 4 days (2025-02-08 to 2025-02-11), with forecast@1",
        "then weekly, 2 weeks (2025-02-03, 2025-02-10), with sales@1",
        "then forecast/review, 1 month (2025-02), with forecast@1",
    ]
    night.local.backfill(night.sales.daily, day(5), day(8), again=True)

    assert night.files.ran("daily") == night.files.ran("train") == once(5, 6, 7, 8)
    assert night.files.ran("weekly") == once(0, 7)
    assert night.local.results(night.forecast.review)[1:] == [[14, 50, 50, 14, 14]]
    assert set(states(night, night.sales.weekly, 0, 34)) == {"good"}


def test_a_week_keeps_its_result_while_a_repeated_day_fails(night) -> None:
    night.local.backfill(night.sales.daily, day(0), day(13))
    broken = night.files.folder / f"broken-{day(2)}"
    broken.touch()
    night.local.backfill(night.sales.daily, day(1), day(2), again=True)
    assert len(night.local.failures()) == 2

    outdated, other = night.local.periods(night.sales.weekly, day(0), day(13))
    assert (outdated.state, other.state) == ("outdated", "good")
    assert outdated.reason == "daily 2025-02-04, daily 2025-02-05 ran again"
    _, (week, failed, *_) = why_period.explain(night.control, "sales/weekly", str(day(0)))
    assert (week.remedy, failed.text.endswith("a row has no amount")) == ("", True)
    assert failed.remedy.endswith("daily --from 2025-02-05 --to 2025-02-05")

    broken.unlink()
    night.local.backfill(night.sales.daily, day(0), day(13))
    assert night.files.ran("weekly") == once(0, 0, 7)
    assert states(night, night.sales.weekly, 0, 13) == ["good", "good"]


def test_a_backfill_renews_an_outdated_period_without_again(night) -> None:
    night.local.backfill(night.sales.daily, day(0), day(13))
    plan = backfills.plan(night.control, "sales/daily", str(day(1)), str(day(1)), again=True)
    backfills.submit(night.control, plan)  # as for a user who may not operate the dependents
    night.local.advance("1s")
    assert states(night, night.forecast.train, 0, 2) == ["good", "outdated", "good"]

    night.local.backfill(night.forecast.train, day(0), day(2))
    assert night.files.ran("train") == once(*range(14), 1)


@pytest.mark.parametrize(
    ("step", "repeated"), [("clean", ["clean-a", "clean-b", "publish"]), ("publish", ["publish"])]
)
def test_a_repeat_from_a_step_omits_those_before_it(night, step, repeated) -> None:
    night.local.backfill(night.sales.daily, day(0), day(0))
    (night.files.folder / "fixed").touch()

    for _ in range(2):  # also from a run that began there itself
        night.files.clear()
        night.local.backfill(night.sales.daily, day(0), day(0), again=True, from_step=step)
        steps = ("arrived", "clean-a", "clean-b", "publish")
        assert [name for name in steps if night.files.ran(name)] == repeated
        assert night.local.results(night.forecast.train)[-1] == (20 if step == "clean" else 2)


def test_a_repeat_from_a_step_without_inputs_changes_nothing(night) -> None:
    night.local.backfill(night.sales.daily, day(0), day(1))
    night.files.clear()

    with pytest.raises(InvalidInput, match='no step "claen"') as unknown:
        preview(night, 0, 1, again=True, from_step="claen")
    assert unknown.value.remedy == 'did you mean "clean"?'
    with pytest.raises(Refused, match=r"tasks\.clean are not stored for 2025-02-05$"):
        night.local.backfill(night.sales.daily, day(0), day(2), again=True, from_step="clean")
    night.local.advance("1s")
    assert not night.files.ran("daily")


def test_a_repeat_fails_if_the_present_code_lacks_its_first_step(night) -> None:
    night.local.backfill(night.sales.daily, day(0), day(0))
    night.files.clear()
    (night.files.folder / "shortened").touch()
    night.local.backfill(night.sales.daily, day(0), day(0), again=True, from_step="publish")

    [period] = night.local.periods(night.sales.daily, day(0), day(0))
    assert period.state == "failed"
    assert "cannot begin at tasks.publish" in period.reason
    assert len(night.local.failures()) == 1
    assert not night.files.ran("clean-a")


def test_sent_days_start_their_dependents_and_a_sent_week_needs_its_days(night) -> None:
    for number in range(6):
        night.sales.daily.send(day(number))
    assert night.files.ran("train") == once(*range(6))
    with pytest.raises(Refused, match=r"waits for daily 2025-02-09 \(missing\)"):
        night.local.send("sales/tasks.weekly", str(day(0)))

    night.sales.daily.send(day(6))
    assert night.local.send("sales/tasks.weekly", str(day(0))).result() == 14
    assert night.files.ran("weekly") == once(0)


@pytest.mark.parametrize("night", [6], indirect=True)
def test_a_late_day_has_an_alert_and_a_reason_until_it_is_good(night) -> None:
    meter, flows = LatePeriodMeter(night.control), FlowCache(night.control)
    late = night.files.folder / f"late-{day(6)}"
    late.touch()

    def alerts_at(hour: int, minute: int, *active: Alert) -> list[str]:
        now = datetime(2025, 2, 10, hour - 1, minute, tzinfo=UTC)
        night.local.advance(now)
        return [text for _, text in meter.read(flows.fresh(), active, now).values()]

    reason = "waits at arrived: no file of munich"
    assert alerts_at(6, 59) == []
    assert alerts_at(7, 1) == [
        f"sales/tasks.daily 2025-02-09 is not ready by 07:00: running: {reason}"
    ]
    heading, causes = why_period.explain(night.control, "forecast/train", "2025-02-09")
    assert heading == "train 2025-02-09 is blocked"
    assert causes[1].text.endswith("2025-02-09: waits at arrived: no file of munich")

    late.unlink()
    assert alerts_at(7, 45) == []
    assert night.files.ran("train") == once(6)


@pytest.mark.parametrize("night", [6], indirect=True)
def test_a_day_is_late_although_nothing_has_run(night) -> None:
    tomorrow = datetime(2025, 2, 10, 6, 1, tzinfo=UTC)  # without a scheduler until then
    readings = LatePeriodMeter(night.control).read(FlowCache(night.control).fresh(), [], tomorrow)

    assert list(readings) == [("period", "sales", "tasks.daily 2025-02-09", "overdue")]
    [(seconds, text)] = readings.values()
    assert seconds == 60
    assert "is not ready by 07:00: never run" in text


def test_why_names_the_reason_after_a_deadline_and_refuses_the_future(night) -> None:
    (night.files.folder / f"late-{day(0)}").touch()
    night.local.backfill(night.sales.daily, day(0), day(6))
    night.local.advance("7h")
    assert night.local.failures()

    heading, causes = why_period.explain(night.control, "sales/daily", "2025-02-03")
    assert heading == "daily 2025-02-03 is failed and late"
    assert "no file of munich" in causes[0].text
    assert "weekly 2025-02-03 is blocked: waits for daily 2025-02-03 (failed)" in [
        cause.text for cause in causes
    ]
    with pytest.raises(InvalidInput, match="future"):
        why_period.explain(night.control, "sales/daily", "2031-01-01")


def test_a_recipe_passes_the_results_to_a_function_and_to_a_program(tmp_path) -> None:
    (recipe := tmp_path / "sales.yaml").write_text("""
network: sales
processors:
  report:
    source: {code: "def daily(day): return int(day[-2:])\\ndef weekly(monday, days): return days"}
    sockets:
      daily: {period: day, ready_by: 07:00}
      weekly: {period: week, after: daily}
  program:
    source: {command: [cat]}
    sockets: {echo: {period: week, after: [report.daily, weekly]}}
""")
    with LocalFlow() as local:
        local.load(recipe)
        local.backfill("report.daily", "2025-12-01", "2025-12-07")

        days = [1, 2, 3, 4, 5, 6, 7]
        assert local.results("report.weekly") == [days]
        assert local.results("program.echo") == [{"period": "2025-12-01", "results": [days, days]}]


def test_a_repeated_backfill_runs_the_dependents_that_an_earlier_one_has_left(night) -> None:
    night.local.backfill(night.sales.daily, day(0), day(6))
    night.files.clear()

    # This is what a cancellation leaves: the day has run again, and its dependents have not.
    backfills.submit(night.control, preview(night, 2, 2, again=True).plan)
    night.local.advance("1s")
    assert preview(night, 0, 6).details == [
        "then forecast/train, 1 day (2025-02-05), with forecast@1",
        "then weekly, 1 week (2025-02-03), with sales@1",
    ]
    night.local.backfill(night.sales.daily, day(0), day(6))
    ran = [night.files.ran(task) for task in ("daily", "train", "weekly")]
    assert ran == [once(2), once(2), once(0)]
    assert preview(night, 0, 6).details == []


def test_a_cancelled_backfill_leaves_no_hole_behind_its_open_runs(night) -> None:
    (late := night.files.folder / f"late-{day(0)}").touch()
    (broken := night.files.folder / f"broken-{day(1)}").touch()
    night.local.backfill(night.sales.daily, day(1), day(1))
    assert night.local.failures()
    broken.unlink()
    (night.files.folder / f"late-{day(1)}").touch()
    night.local.backfill(night.sales.daily, day(0), day(2))

    _, stored = schedules.find(night.control, "sales/daily")
    assert [one.sentence for one in backfills.progress(night.control, stored)] == [
        "backfill running: 3 days (2 running, 1 good, 0 to start), 3 at once",
        "backfill of forecast/tasks.train running: 3 days (3 to start), 3 at once",
    ]
    report = backfills.change(night.control, "sales/daily", "cancel")
    assert "0 left to start, and 3 of dependent tasks; 2 open runs" in report

    late.unlink()
    (night.files.folder / f"late-{day(1)}").unlink()
    night.local.advance("1h")
    assert night.files.ran("train") == once(0, 1)
    night.local.backfill(night.sales.daily, day(0), day(2))
    assert night.files.ran("train") == once(0, 1, 2)


def test_a_repeat_can_begin_at_a_step_that_the_previous_repeat_has_omitted(night) -> None:
    night.local.backfill(night.sales.daily, day(0), day(0))
    for step in ("publish", "publish", "clean"):
        night.local.backfill(night.sales.daily, day(0), day(0), again=True, from_step=step)
        [state] = night.local.periods(night.sales.daily, day(0), day(0))
        names = [one.socket.removeprefix("tasks.") for one in state.steps]
        assert (state.state, names) == ("good", ["daily", "arrived", "clean", "publish"])

    counts = [night.files.ran(task).total() for task in ("arrived", "clean-a", "publish")]
    assert counts == [1, 2, 4]


def test_a_send_gets_a_result_that_the_scheduler_has_not_recorded_yet(night) -> None:
    night.local.backfill(night.sales.daily, day(0), day(0))
    [state] = night.local.periods(night.sales.daily, day(0), day(0))
    socket = night.local._socket(night.forecast.train)
    sent = [Payload(f'"{day(0)}"'.encode())]
    recorded = period_sends.with_inputs(night.control, socket, sent)

    night.control.store.due_records.end([replace(state.record, outcome=DueOutcome.RUNNING)])

    assert period_sends.with_inputs(night.control, socket, sent) == recorded != sent
    period = Period.of_key(state.record.due_at, UTC)
    [used] = period_inputs.used_by_send(night.control, socket, period)
    assert used.run_id == state.record.run_id
