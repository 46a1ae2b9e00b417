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
