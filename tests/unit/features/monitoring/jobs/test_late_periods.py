"""The alert of `ready_by` begins and ends with its period."""

import pytest

from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.planning.periods import parse_period
from flowctl.services.calls import schedules
from tests.support.alerts import raised_alerts
from tests.support.screen import home

_HOUR = 3600


@pytest.mark.slow
def test_the_alert_names_a_day_that_never_ran_and_ends_when_it_is_good(tmp_path) -> None:
    sockets = {"daily": {"period": "day", "ready_by": "07:00"}, "other": {"period": "day"}}
    processor = {"source": {"code": "def daily(day): ...\ndef other(day): ..."}, "sockets": sockets}
    with home(tmp_path) as sales:  # at noon on 2026-03-29
        control = sales.control
        sales.apply({"network": "sales", "processors": {"p": processor}})
        schedules.pause(control, "daily")

        sales.clock.pass_by(18 * _HOUR)
        assert "period-late" not in raised_alerts(control)

        sales.clock.pass_by(2 * _HOUR)
        assert raised_alerts(control)["period-late"] == (
            "sales/p.daily 2026-03-29 is not ready by 07:00: never run: the schedule is paused"
        )

        socket, stored = schedules.find(control, "daily")
        key = parse_period(stored.schedule, "2026-03-29").key
        good = DueRecord(socket=socket.queue, due_at=key, outcome=DueOutcome.GOOD, run_id="a" * 32)
        control.store.due_records.start(good, [], replaces=None)
        assert "period-late" not in raised_alerts(control)


@pytest.mark.slow
def test_the_hours_of_a_task_do_not_make_its_first_day_late(tmp_path) -> None:
    def recipe(**keys):
        processor = {"source": {"code": "def load(day): ..."}, "sockets": {"load": keys}}
        return {"network": "sales", "processors": {"p": processor}}

    with home(tmp_path) as sales:  # at noon on 2026-03-29
        control = sales.control
        for name, keys in (
            ("2026-03-29T11:00", {"period": "hour"}),
            ("2026-03-28", {"period": "day", "cron": "30 12 * * *"}),
        ):
            sales.apply(recipe(**keys))
            socket, stored = schedules.find(control, "load")
            key = parse_period(stored.schedule, name).key
            good = DueRecord(socket=socket.queue, due_at=key, outcome=DueOutcome.GOOD, run_id=name)
            control.store.due_records.start(good, [], replaces=None)

        sales.clock.pass_by(_HOUR)
        assert "schedule-missed" not in raised_alerts(control)
        sales.clock.pass_by(24 * _HOUR)
        assert "schedule-missed" in raised_alerts(control)
