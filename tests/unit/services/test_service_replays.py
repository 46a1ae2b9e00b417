"""Which failures are meant: those that still wait for somebody."""

from datetime import timedelta
from typing import Any

import pytest
from msgspec import structs

from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure, Outgoing, Payload
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.services.calls import cancellations
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.records import call_pages
from flowctl.services.repairs import failed_calls, removed_failures, retry_checks, retrying
from flowctl.services.repairs.failed_calls import Choice
from flowctl.state.calls.settlements import Repair, Settlement
from tests.support import stores
from tests.support.stores import NOON, apply, finished_commit, message, shop


@pytest.fixture
def control(control: Control) -> Control:
    apply(control.store, shop())
    return control


def failed_commit(name: str, **fields: Any) -> Finished:
    failure = Failure(type="KeyError", message="pot")
    values = {"status": CallStatus.FAILED, "failure": failure, "run_id": RunId(name)}
    return finished_commit(name, result=None, **values | fields)


def ids(control: Control, which: Choice) -> list[str]:
    return sorted(call.id for call in failed_calls.failures(control, which))


def test_call_replayed_within_its_run_is_no_longer_pending(control: Control) -> None:
    control.store.traffic.recorder.commit(
        [failed_commit("a1"), failed_commit("b1"), failed_commit("c1")]
    )
    control.store.traffic.recorder.commit(
        [
            finished_commit("a2", run_id=RunId("a1"), replays="a1"),
            failed_commit("b2", run_id=RunId("b1"), replays="b1"),
            finished_commit("c2", run_id=RunId("c2"), replays="c1"),
        ]
    )
    retries = [Settlement(CallId(f"{run}1"), Repair.RETRIED, CallId(f"{run}2")) for run in "ab"]
    replay = Settlement(CallId("c1"), Repair.REPLAYED, CallId("c2"))
    control.store.traffic.settlements.add([*retries, replay])
    assert ids(control, Choice()) == ["b2"]
    assert ids(control, Choice(repeated=True)) == ["a1", "b1", "b2", "c1"]
    assert ids(control, Choice(names=("a1",))) == ["a1"]


def test_failures_of_cancelled_runs_are_distinguished(control: Control) -> None:
    control.store.traffic.recorder.commit([failed_commit("a1"), failed_commit("b1")])
    cancellations.request_run(control, "a1")
    found = failed_calls.failures(control, Choice())
    rest, ended = retry_checks.by_cancelled_run(control, found)
    assert ([call.id for call in rest], [call.id for call in ended]) == (["b1"], ["a1"])


def test_a_call_that_failed_before_its_cancellation_is_not_retried(control: Control) -> None:
    control.store.traffic.cancels.cancel(CallId("a1"))
    control.store.traffic.recorder.commit([failed_commit("a1"), failed_commit("b1")])
    rest, ended = retry_checks.by_cancelled_run(control, failed_calls.failures(control, Choice()))
    assert ([call.id for call in rest], [call.id for call in ended]) == (["b1"], ["a1"])


def test_a_call_that_is_named_twice_runs_once(control: Control) -> None:
    control.store.traffic.recorder.commit([failed_commit("a1", socket="store.save")])
    found = failed_calls.failures(control, Choice(names=("a1", "a1")))
    (repeat,) = retrying.retry(control, found, Payload(body=b"1"))
    assert [message.id for message in queues.peek(control, "shop.store.save")] == [repeat.id]


def test_failures_behind_many_that_were_answered_are_found(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(call_pages, "ROWS", 2)
    early = NOON - timedelta(hours=1)
    control.store.traffic.recorder.commit(
        [failed_commit("old", received_at=early, finished_at=early)]
    )
    control.store.traffic.recorder.commit([failed_commit(f"new{number}") for number in range(5)])
    control.store.traffic.settlements.add(
        [
            Settlement(CallId(f"new{number}"), Repair.RETRIED, CallId(f"again{number}"))
            for number in range(5)
        ]
    )
    assert ids(control, Choice(filter=CallFilter(limit=1))) == ["old"]


DEAD = "shop.store.save.dead"


def test_dead_letters_without_records_are_selected_retried_and_removed(control: Control) -> None:
    dead = "shop.store.save.dead"
    queues.ensure(control, [dead])
    control.store.traffic.recorder.commit([failed_commit("kept", socket="store.save")])
    reasons = {"kept": "KeyError: pot", "a1": "KeyError: pot", "b1": "OSError: full"}
    stores.enqueue(control, [
        Outgoing(queue=dead, message=structs.replace(message(name), reason=reason, sent_at=NOON))
        for name, reason in reasons.items()
    ])  # fmt: skip
    later = NOON + timedelta(hours=1)
    for which, expected in (
        (Choice(), ["a1", "b1"]),
        (Choice(type="OSError", socket="store.save", filter=CallFilter(until=later)), ["b1"]),
        (Choice(filter=CallFilter(since=later)), []),
        (Choice(processor="price"), []),
    ):
        assert [call.id for call in failed_calls.unrecorded(control, which)] == expected
    first, second = failed_calls.unrecorded(control, Choice())
    assert (retrying.retry(control, [first])[0].id, removed_failures.remove(control, [second])) == (
        "a1",
        1,
    )
    assert [letter.id for letter in queues.peek(control, "shop.store.save")] == ["a1"]
    assert [letter.id for letter in queues.peek(control, dead)] == ["kept"]


def test_a_failure_without_its_input_does_not_stop_the_retry_of_others(control: Control) -> None:
    kept, lost = (failed_commit(name, socket="store.save") for name in ("a1", "b1"))
    kept.given = keep(Value(b"1" * 100_000))
    control.store.traffic.recorder.commit([kept, lost])
    chosen, notes = retry_checks.retriable(control, failed_calls.failures(control, Choice()))
    assert notes == [
        "1 call without a recorded input skipped: flowctl errors retry b1 --input JSON"
    ]
    retrying.retry(control, chosen)
    assert [len(sent.body) for sent in queues.peek(control, "shop.store.save")] == [100_000]


def retried_failure(control):
    """Return the ID of the queued retry of a failure without a dead letter."""
    control.store.traffic.recorder.commit([failed_commit("a1", socket="store.save")])
    (repeat,) = retrying.retry(
        control, failed_calls.failures(control, Choice()), Payload(body=b"1")
    )
    return repeat.id


def test_a_failure_whose_retry_has_no_record_is_not_pending(control):
    retried_failure(control)
    assert ids(control, Choice()) == []
    control.store.events.expire(control.clock.now() + timedelta(days=1))
    assert ids(control, Choice()) == []
    assert ids(control, Choice(repeated=True)) == ["a1"]


def test_the_removal_of_a_failed_retry_does_not_revive_its_failure(control):
    retry = failed_commit(
        retried_failure(control), socket="store.save", run_id=RunId("a1"), replays="a1"
    )
    control.store.traffic.recorder.commit([retry])
    assert removed_failures.remove(control, failed_calls.failures(control, Choice())) == 1
    assert ids(control, Choice()) == []


def test_a_failure_is_retried_once_by_commands_that_have_selected_it_together(control):
    control.store.traffic.recorder.commit([failed_commit("a1", socket="store.save")])
    selected = failed_calls.failures(control, Choice())
    assert len(retrying.retry(control, selected, Payload(body=b"1"))) == 1
    assert retrying.retry(control, selected, Payload(body=b"1")) == []
    with pytest.raises(Refused, match="already retried"):
        retrying.retry(control, selected, Payload(body=b"1"), named=True)
    (sent,) = queues.peek(control, "shop.store.save")
    assert sent.keyed


def test_a_failure_that_another_command_has_reopened_is_not_sent_as_a_new_call(control):
    control.store.traffic.recorder.commit([failed_commit("a1", socket="store.save")])
    selected = failed_calls.failures(control, Choice())
    control.store.traffic.retries.reopen(["a1"])
    assert retrying.retry(control, selected, Payload(body=b"1")) == []
