"""What is too old goes, by the age that holds: a person's, else the scheduler's, else the default."""

from datetime import UTC, datetime, timedelta

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.cluster.retention import AGES, DAY
from flowctl.model.ids import CallId, new_id
from flowctl.model.states import CallStatus
from flowctl.services import change_log
from flowctl.services.control import Control
from flowctl.services.records import retention
from flowctl.services.runs import run_cancellations
from tests.support.cancellation_keys import stored_keys
from tests.support.stores import call, finished_commit

SOON = datetime.now(UTC)


@pytest.fixture
def control(control: Control) -> Control:
    return control.for_user("cli")


def fill(control: Control) -> None:
    for name, network, days in (("a", "shop", 2), ("b", "shop", 9), ("c", "farm", 9)):
        at = SOON - timedelta(days=days)
        control.store.traffic.recorder.commit(
            [finished_commit(name, network=network, received_at=at, started_at=at, finished_at=at)]
        )
    at = SOON - timedelta(days=9)
    control.store.traffic.recorder.begin(
        [call("open", status=CallStatus.RUNNING, received_at=at, finished_at=None)]
    )


def stored_ages(control: Control) -> dict[str, tuple[float, bool]]:
    return {age.kind: (age.seconds, bool(age.who)) for age in retention.ages(control)}


def counts(found: list[retention.Collected]) -> dict[str, int]:
    return {collected.kind: collected.count for collected in found}


def test_user_setting_overrides_scheduler_setting_overrides_default(control: Control) -> None:
    assert stored_ages(control) == {kind: (seconds, False) for kind, seconds in AGES.items()}
    retention.follow(control, AGES | {"calls": 3 * DAY})
    assert stored_ages(control)["calls"] == (3 * DAY, False)
    retention.keep(control, "calls", 5 * DAY)
    retention.follow(control, AGES | {"calls": 2 * DAY})
    assert stored_ages(control)["calls"] == (5 * DAY, True)
    assert "calls are kept" in change_log.history(control)[0].result
    retention.keep(control, "calls", 0)
    retention.follow(control, AGES | {"calls": 2 * DAY})
    assert stored_ages(control)["calls"] == (2 * DAY, False)


def test_expired_records_are_counted_and_then_deleted(control: Control) -> None:
    fill(control)
    ages = retention.ages(control)
    assert counts(retention.survey(control, ages))["calls"] == 2
    assert counts(retention.survey(control, ages[:1], "shop")) == {"calls": 1}
    assert counts(retention.collect(control, ages[:1], "farm")) == {"calls": 1}
    assert counts(retention.collect(control, ages))["calls"] == 1
    left = [row["id"] for row in control.store.dump()["call"]]
    assert sorted(left) == ["a", "open"]


def test_unknown_kinds_are_reported(control: Control) -> None:
    with pytest.raises(InvalidInput, match='did you mean "calls"'):
        retention.keep(control, "cals", 1)
    with pytest.raises(InvalidInput, match="belong to no network"):
        retention.check(["samples"], "shop")


def test_cancellation_outlives_its_records_since_the_call_may_be_queued(control: Control) -> None:
    queued = CallId(new_id())
    run_cancellations.cancel_run(control, queued)
    retention.keep(control, "calls", 0.000001)
    retention.collect(control, retention.ages(control), with_cancellations=True)
    assert stored_keys(control.store, [queued]) == {queued}
