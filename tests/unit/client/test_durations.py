"""Python takes seconds, a timedelta or a datetime wherever it takes a duration."""

from datetime import UTC, datetime, timedelta

import pytest

from flowctl import Flow
from flowctl.authoring import processor, socket
from flowctl.client.values import delay_seconds, timeout_seconds
from flowctl.errors import InvalidInput, TimedOut
from flowctl.services.control import Control
from flowctl.services.networks import python_flows
from tests.support import stores


def test_a_delay_may_be_a_timedelta_or_a_time_in_any_zone() -> None:
    hour = timedelta(hours=1)
    assert delay_seconds(hour) == delay_seconds(3600) == 3600
    assert 3540 < delay_seconds(datetime.now(UTC) + hour) <= 3600
    assert (
        3540 < delay_seconds((datetime.now(UTC) + hour).astimezone().replace(tzinfo=None)) <= 3600
    )
    assert delay_seconds(datetime.now(UTC) - hour) == 0
    assert 0 < timeout_seconds(datetime.now(UTC) - hour) < 0.001


@pytest.mark.parametrize(
    "delay",
    ["soon", None, float("nan"), float("inf"), -timedelta(seconds=1), timedelta.max, 10**400],
)
def test_other_delays_are_refused(delay: object) -> None:
    with pytest.raises(InvalidInput, match="delay"):
        delay_seconds(delay)


def test_client_accepts_durations(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    with Flow("shop", state=control.settings.state, broker=control.settings.broker) as flow:
        due = datetime.now(UTC) + timedelta(days=365)
        handle = flow.store.save.send(1, delay=due)
        assert abs(control.store.timers.find(handle.id).due_at - due) < timedelta(seconds=30)
        flow.store.save.send_many([1, 2], delay=timedelta(days=1))
        assert control.store.timers.counts(["shop.store.save"]) == {"shop.store.save": 3}
        with pytest.raises(TimedOut, match=r"after 0\.05 s: the call is delayed until"):
            handle.result(timedelta(milliseconds=50))
        for wait in (flow.store.save, flow.canvas("store.save | store.save")):
            with pytest.raises(InvalidInput, match="invalid timeout 'soon'"):
                wait(1, timeout="soon")


@processor(timeout=timedelta(minutes=2), retry={"max": 1, "backoff": timedelta(milliseconds=250)})
class Report:
    @socket(every=timedelta(hours=1))
    def hourly() -> None:
        """Run each hour."""

    @socket(at=datetime(2040, 1, 2, 3, tzinfo=UTC))
    def once() -> None:
        """Run once."""


@pytest.mark.slow
def test_decorators_accept_durations() -> None:
    (spec,) = python_flows.recipe(Report).spec.processors
    assert (spec.timeout, spec.retry.backoff) == (120, 0.25)
    hourly, once = (entry.schedule for entry in spec.sockets)
    assert (hourly.every, datetime.fromisoformat(once.at)) == (
        3600,
        datetime(2040, 1, 2, 3, tzinfo=UTC),
    )
