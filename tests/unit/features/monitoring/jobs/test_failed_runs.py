"""A run that fails without a dead letter has an alert until it is given up."""

from collections.abc import Callable

from flowctl.features.monitoring.services import status
from flowctl.services.control import Control
from flowctl.services.repairs import removed_failures
from tests.support.canvases import launch_commit, segment, step
from tests.unit.features.monitoring.jobs.test_reminders import Leader


def test_a_canvas_that_cannot_use_a_value_raises_an_alert(
    control: Control, declare: Callable[..., None], term: int
) -> None:
    declare(parse={"concurrency": 0})
    leader = Leader(control, term)
    control.store.traffic.recorder.commit([launch_commit(segment(step(), 2), 5)])
    assert leader.turn(5) == 1
    (alert,) = control.store.alerts.list()
    assert (alert.rule, alert.network) == ("failed-runs", "shop")
    assert "1 run failed without a dead letter" in alert.sentence
    leader.turn(120)
    summary = status.read(control)
    assert summary.needs_attention
    assert summary.notes.count(alert.sentence) == 1
    removed_failures.remove(control, [control.store.traffic.calls.get("root")])
    leader.turn(5)
    leader.turn(60)
    assert control.store.alerts.list() == []
