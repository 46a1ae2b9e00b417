"""Every call is counted once, whichever scheduler leads."""

from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from flowctl.errors import Conflict
from flowctl.features.monitoring.jobs.call_counter import FIRST_CALLS, CallCounter
from flowctl.features.monitoring.jobs.traffic import TrafficMeter
from flowctl.model.calls.call_events import Attempt, Mark
from flowctl.model.calls.call_totals import totals_of
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.charts import bucket_of
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.records import commit_events
from flowctl.state.records.events import Events
from tests.support.stores import call, finished_commit

PLACE = ("shop", "parse")
TASK = ("shop", "parse.rows")


def attempt(status: CallStatus, duration: float, finished_at: int = 1) -> Attempt:
    return Attempt(
        "c", "r", "parse.rows", status, 1, "", "", "", 1, 1, finished_at, duration, 0, 0, "", False
    )


def test_totals_contain_ended_calls_and_retries_without_running_calls() -> None:
    found = totals_of(
        [
            attempt(CallStatus.FINISHED, 0.005),
            attempt(CallStatus.FAILED, 2.0),
            attempt(CallStatus.RETRYING, 9.0),
            attempt(CallStatus.FINISHED, 1e5),
            attempt(CallStatus.RUNNING, 0.0, finished_at=0),
        ]
    )
    assert found == {
        "finished": 2, "failed": 1, "retrying": 1, "failed_attempts": 2,
        "0.005": 1, "2.5": 1, "+Inf": 1, "microseconds": 100_002_005_000,
    }  # fmt: skip


def test_calls_that_never_started_count_without_a_duration(
    control: Control, declare: Callable[..., None]
) -> None:
    declare(parse={})
    meter, began = TrafficMeter(control), control.clock.now()
    end = round(began.timestamp() * 1e6) + 1
    ended = [attempt(CallStatus.FINISHED, 1.0, end), attempt(CallStatus.CANCELLED, 0.0, end)]
    assert totals_of(ended) == {"finished": 1, "cancelled": 1, "2.5": 1, "microseconds": 1_000_000}
    model = SimpleNamespace(consumers={}, plugs=[], sockets=control.store.flows.sockets())
    meter.samples(began, model, {})
    meter.count("shop", ended)
    traffic = meter.samples(began + timedelta(seconds=5), model, {})[0].traffic
    assert (traffic.calls, traffic.durations) == (2, {bucket_of(1.0): 1})


@pytest.fixture
def lead(control: Control) -> Callable[[str], CallCounter]:
    """Let another scheduler lead."""

    def start(name: str) -> CallCounter:
        lease = control.store.scheduling.lease()
        lease = control.store.scheduling.acquire(name, 60, dead=lease)
        assert lease is not None
        return CallCounter(control, lease.term)

    return start


def test_a_new_leader_continues_the_totals(
    control: Control,
    clock: Any,
    declare: Callable[..., None],
    lead: Callable[[str], CallCounter],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(commit_events, "PAGE", 2)
    declare(parse={}, store={})
    control.store.traffic.recorder.commit([finished_commit("long before the first leader")])
    clock.pass_(FIRST_CALLS.total_seconds() + 1)
    first = lead("first")
    first.run()
    assert control.store.call_totals.read() == {}
    for number in range(5):
        control.store.traffic.recorder.commit([finished_commit(f"a{number}")])
    first.run()
    control.store.traffic.recorder.begin([call("b1", status=CallStatus.RUNNING, finished_at=None)])
    second = lead("second")
    second.run()
    control.store.traffic.recorder.commit(
        [
            finished_commit("b1"),
            finished_commit("b2", status=CallStatus.FAILED),
            finished_commit("s", socket="store.x"),
        ]
    )
    with pytest.raises(Conflict):
        first.run()
    second.run()
    second.run()
    totals = control.store.call_totals.read()
    assert totals[PLACE] == Counter(
        {"finished": 6, "failed": 1, "failed_attempts": 1, "0.5": 7, "microseconds": 1_750_000}
    )
    assert totals["shop", "store"]["finished"] == 1
    declare(parse={})
    lead("third").run()
    assert control.store.call_totals.read() == {PLACE: totals[PLACE], TASK: totals[PLACE]}


def test_calls_that_end_before_the_first_count_are_counted_once(
    control: Control, clock: Any, declare: Callable[..., None], lead: Callable[[str], CallCounter]
) -> None:
    declare(parse={})
    first = lead("first")
    control.store.traffic.recorder.commit([finished_commit("c1")])
    clock.pass_(5)
    first.run()
    lead("second").run()
    assert control.store.call_totals.read()[PLACE]["finished"] == 1


def test_other_events_are_searched_once(
    control: Control,
    clock: Any,
    declare: Callable[..., None],
    lead: Callable[[str], CallCounter],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    declare(parse={})
    counter = lead("first")
    counter.run()
    read, searched = Events.stream, []

    def stream(self: Events, after: Mark, **options: Any) -> Any:
        searched.append(after)
        return read(self, after, **options)

    monkeypatch.setattr(Events, "stream", stream)
    event = Event(id=0, at=clock.now(), kind="call", object="c", action="data", note="{}")
    for _ in range(2):
        control.store.events.add([event] * 3)
        for _ in range(3):
            counter.run()
    assert len(searched) == 2
    assert searched[1].id == searched[0].id + 3
    control.store.traffic.recorder.commit([finished_commit("c1")])
    counter.run()
    assert control.store.call_totals.read()[PLACE]["finished"] == 1


def test_totals_of_removed_processors_are_deleted_while_one_scheduler_leads(
    control: Control, clock: Any, declare: Callable[..., None], lead: Callable[[str], CallCounter]
) -> None:
    declare(parse={}, store={})
    counter = lead("first")
    counter.run()
    control.store.traffic.recorder.commit(
        [finished_commit("c1"), finished_commit("c2", socket="store.x")]
    )
    counter.run()
    declare(parse={})
    counter.run()
    assert control.store.call_totals.read().keys() == {PLACE, TASK}
