"""Steps that wait for events. Tests with `flow` run on both databases; Postgres has its own clock."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from decimal import Decimal
from typing import Any

import pytest

from flowctl import CallFailed, LocalFlow
from flowctl.errors import InvalidArguments, KeyConflict, NotFound, Refused
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.messages import Outgoing, Payload, SendOptions
from flowctl.model.cluster.retention import Age
from flowctl.model.states import CallStatus
from flowctl.services.calls import approvals, calls
from flowctl.services.networks import sockets
from flowctl.services.records import retention
from flowctl.services.repairs import replays
from flowctl.services.waits import waits
from schedulerd.queues.queue_progress import QueueProgress
from tests.apps.event_app import (
    Bank,
    Extension,
    Payment,
    app,
    book,
    book_instalments,
    dun,
    extended,
    paid,
    review,
    trial,
)
from tests.apps.scoped_app import flow, retry

__all__ = ["flow"]

NINE = Payment("A", Decimal(9))


@pytest.fixture
def local() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        opened.load(app)
        yield opened


def held(flow: LocalFlow) -> dict[str, int]:
    return {wait.name: wait.count for wait in waits.list_waits(flow._control, "billing")}


def failure_types(flow: LocalFlow) -> list[str]:
    return [call.failure.type for call in flow.failures() if call.failure]


@pytest.mark.parametrize("after", ["1d", "3d30m", "6d"], ids=["first", "between", "second"])
@pytest.mark.slow
def test_a_payment_ends_the_dunning_once(local: LocalFlow, after: str) -> None:
    dunning = dun.send("A")
    local.advance(after)
    event = paid.send(NINE, key="transfer-1")
    assert paid.send(NINE, key="transfer-1").id == event.id
    assert (dunning.result(), event.result()) == ("paid 9", dunning.id)
    assert paid.send(NINE, key="transfer-1").result() == dunning.id
    assert held(local) == {}


def test_two_equal_events_without_a_key_both_arrive(flow: LocalFlow) -> None:
    events = [paid.send(NINE), paid.send(NINE)]
    waits = [paid.wait("A", timeout=0).send() for _ in range(3)]

    assert [wait.result() for wait in waits] == [NINE, NINE, None]
    assert [event.result() for event in events] == [wait.id for wait in waits[:2]]


def test_an_early_event_is_kept_for_one_of_two_runs(flow: LocalFlow) -> None:
    event = paid.send(NINE)
    assert held(flow) == {"events.paid@kept": 1}
    other, first, second = dun.send("B"), dun.send("A"), dun.send("A")
    assert held(flow) == {"events.wait_for_paid@event": 2}
    assert [run.done for run in (other, first, second)] == [False, True, False]
    assert (first.result(), event.result()) == ("paid 9", first.id)
    assert paid.wait("A", timeout=0).call() is None


def test_a_late_event_fails_as_undelivered_and_can_be_retried(local: LocalFlow) -> None:
    assert dun.call("A") == "suspended"
    event = paid.send(NINE)
    with pytest.raises(CallFailed, match="undelivered: no step waited for this event within 2d"):
        event.result()
    again = dun.send("A")
    assert held(local) == {"events.wait_for_paid@event": 1}
    retry(local)
    assert (again.result(), event.result()) == ("paid 9", again.id)


@contextmanager
def without_workers(flow: LocalFlow) -> Iterator[None]:
    flow._queue.is_paused = True
    yield
    flow._queue.is_paused = False
    flow.resume()


def test_a_wait_is_decided_by_the_time_of_the_send(local: LocalFlow) -> None:
    early, late, unpaid = (paid.wait(name, timeout="1h").send() for name in "ABC")
    with without_workers(local):
        paid.send(NINE)
        local.advance("2h")
        too_late = paid.send(Payment("B", Decimal(1)))
    assert [run.result() for run in (early, late, unpaid)] == [NINE, None, None]
    with pytest.raises(CallFailed, match="undelivered"):
        too_late.result()


def test_a_late_event_passes_an_overdue_wait_for_the_next_one(local: LocalFlow) -> None:
    overdue, longer = (paid.wait("A", timeout=timeout).send() for timeout in ("1h", "1d"))
    with without_workers(local):
        local._clock.skip(7200)
        paid.send(NINE)
    assert (overdue.result(), longer.result()) == (None, NINE)


def test_a_worker_revokes_a_timeout_for_an_event_that_the_scheduler_could_not_see(
    local: LocalFlow,
) -> None:
    waiting, unpaid = (paid.wait(name, timeout="1h").send() for name in "AB")
    traffic = local._control.store.traffic
    with without_workers(local):
        paid.send(NINE)
        local.advance("2h")
        # As with RabbitMQ, if a worker has received the event and cannot store it yet.
        (overdue,) = traffic.approvals.late(["billing.events.wait_for_paid"]).values()
        traffic.approvals.expire(overdue)
    assert (waiting.result(), unpaid.result()) == (NINE, None)


def test_a_timeout_waits_for_an_event_that_a_worker_has_postponed(local: LocalFlow) -> None:
    waiting = paid.wait("A", timeout="10s").send()
    control, queue = local._control, "billing.events.paid"
    with without_workers(local):
        paid.send(NINE)
        copy = Outgoing(queue=queue, message=local._queue._broker.take(queue), delay=15)
        control.store.timers.add([copy.as_repeat()])
    assert waiting.result() == NINE


def test_a_kept_event_outlasts_its_time_for_a_wait_that_is_on_its_way(local: LocalFlow) -> None:
    paid.send(NINE)
    with without_workers(local):
        waiting = paid.wait("A", timeout="1h").send()
        local.advance("3d")
    assert waiting.result() == NINE


def test_a_decision_in_time_counts_after_the_call_would_have_expired(local: LocalFlow) -> None:
    control = local._control.for_user("python")
    socket = sockets.find(control, f"billing/{review.socket}")
    decided, undecided = calls.send(
        control, socket, [Payload(b'"A"'), Payload(b'"B"')], SendOptions(lifetime=60)
    )
    local.advance("1s")
    with without_workers(local):
        approvals.decide(control, decided, Verdict.APPROVED)
        local.advance("1h")
    statuses = [calls.find(control, call_id).status for call_id in (decided, undecided)]
    assert statuses == [CallStatus.FINISHED, CallStatus.FAILED]
    assert failure_types(local) == ["expired"]


def test_a_busy_queue_postpones_timeouts_only_until_later_events_arrive(local: LocalFlow) -> None:
    queue = "billing.events.paid"
    progress = QueueProgress(local._control, queue)
    with without_workers(local):
        paid.send(NINE)
        assert not progress.has_arrived([queue])
    local.advance("1m")
    paid.send(Payment("B", Decimal(1)))
    with without_workers(local):
        paid.send(Payment("C", Decimal(1)))
        assert progress.has_arrived([queue])
        assert not QueueProgress(local._control, queue).has_arrived([queue])


def test_waits_and_events_with_one_name_meet_in_their_order(local: LocalFlow) -> None:
    runs = [dun.send("A"), dun.send("A")]
    for amount in (1, 2, 3):
        paid.send(Payment("A", Decimal(amount)))
    assert [run.result() for run in runs] == ["paid 1", "paid 2"]
    local.advance("3d")
    assert failure_types(local) == ["undelivered"]


def test_a_list_of_names_shows_that_it_is_cut(local: LocalFlow) -> None:
    def names() -> str:
        (wait,) = waits.list_waits(local._control, "billing")
        return wait.groups_text()

    for invoice in "ABC":
        dun.send(invoice)
    assert names() == "A (1), B (1), C (1)"
    dun.send("D")
    assert names().endswith("(1) and more")


def test_a_key_decides_what_a_repeat_is(local: LocalFlow) -> None:
    run = trial.send(Extension(7, 0), 7, 0)
    for key in ("first", "second", "second"):
        local.advance("10d" if key == "first" else "1d")
        extended.send(Extension(7, 5), key=key)
    with pytest.raises(KeyConflict, match="other arguments"):
        extended.send(Extension(7, 100), key="second")
    assert run.result() == 10


def test_a_cancelled_wait_leaves_the_event_to_the_next(flow: LocalFlow) -> None:
    first, second = dun.send("A"), dun.send("A")
    first.cancel(run=True)
    assert paid.send(NINE).result() == second.id


@pytest.mark.slow
def test_an_event_is_free_again_if_its_wait_is_cancelled_after_the_match(flow: LocalFlow) -> None:
    first, second = dun.send("A"), dun.send("A")
    with without_scheduler(flow):
        event = paid.send(NINE)
        assert flow._control.store.traffic.approvals.decisions([event.id])
        first.cancel(run=True)
    assert (second.result(), event.result()) == ("paid 9", second.id)


@contextmanager
def without_scheduler(flow: LocalFlow) -> Iterator[None]:
    scheduler = flow._queue.scheduler
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scheduler._decided, "run", lambda: 0)
        patch.setattr(flow._control.store.traffic.waits, "cancelled", lambda _: [])
        yield
    flow.resume()


def test_it_is_too_late_to_cancel_an_event_that_a_wait_has_received(flow: LocalFlow) -> None:
    dunning = dun.send("A")
    with without_scheduler(flow):
        event = paid.send(NINE)
        with pytest.raises(Refused, match="too late"):
            flow._control.store.traffic.cancels.cancel(event.id)
    assert (dunning.result(), event.result()) == ("paid 9", dunning.id)


def test_no_wait_receives_an_event_whose_cancellation_is_under_way(flow: LocalFlow) -> None:
    event = paid.send(NINE)
    with without_scheduler(flow):
        flow._control.store.traffic.cancels.cancel(event.id)
        dunning = dun.send("A")
    assert dunning.run_summary().status == "event"


def test_a_received_event_counts_once_although_its_run_was_cancelled(flow: LocalFlow) -> None:
    first = dun.send("A")
    with without_scheduler(flow):
        event = paid.send(NINE, key="transfer-1")
        flow._control.store.traffic.cancels.cancel_run(event.id)
    assert first.result() == "paid 9"
    with pytest.raises(Refused, match="was cancelled"):
        paid.send(NINE, key="transfer-1")
    assert not dun.send("A").done


def test_a_cancelled_event_reaches_no_wait(local: LocalFlow) -> None:
    paid.send(NINE).cancel()
    assert dun.call("A") == "suspended"


def test_a_task_sends_an_event_only_if_it_succeeds(local: LocalFlow) -> None:
    dunning = dun.send("A")
    book.send(NINE, fails=True)
    assert (failure_types(local), dunning.done) == (["ValueError"], False)
    sent = book.call(NINE, fails=False)
    assert (dunning.result(), paid.handle(sent).result()) == ("paid 9", dunning.id)


def test_a_task_that_is_retried_or_delivered_twice_sends_its_events_once(flow: LocalFlow) -> None:
    queue = "billing.tasks.book_instalments"
    with without_workers(flow):
        booking = book_instalments.send(NINE)
        copy = Outgoing(queue=queue, message=flow._queue._broker.take(queue)).as_repeat()
        flow._control.store.timers.add([copy, copy])
    booking.result()

    received = [paid.wait("A", timeout=0).call() for _ in range(3)]
    assert received == [NINE, NINE, None]


def test_an_equal_value_is_a_further_event_for_all_senders(local: LocalFlow) -> None:
    document = {"bank": None, "amount": "9", "invoice": "A"}
    local.deliver("events.paid", document | {"attempt": 2})
    local.send("events.paid", document)
    asyncio.run(paid.asend(NINE))

    assert [paid.wait("A", timeout=0).call() for _ in range(4)] == [NINE, NINE, NINE, None]


def test_a_webhook_drops_undeclared_fields_at_any_depth(local: LocalFlow) -> None:
    local.deliver("events.paid", {"invoice": "A", "amount": "9", "bank": {"name": "B", "bic": 1}})
    assert paid.wait("A").call().bank.name == "B"


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ({"invoice": "A", "amount": "nine"}, "amount"),
        ({"invoice": "A", "amount": "9", "tip": 1}, "tip"),
        ({"invoice": "", "amount": "9"}, "needs a text or number at invoice"),
        (b"A", "one JSON value"),
    ],
)
@pytest.mark.slow
def test_a_wrong_event_is_refused(local: LocalFlow, value: Any, problem: str) -> None:
    with pytest.raises(InvalidArguments, match=problem):
        local.send("events.paid", value)
    with pytest.raises(TypeError, match=r"paid\.send\(\)"):
        paid.send(value)
    assert held(local) == {}


def test_a_timeout_may_be_a_time_or_zero(local: LocalFlow) -> None:
    start = local._clock.now()
    assert paid.wait("A", timeout=start + timedelta(days=2)).call() is None
    assert round((local._clock.now() - start) / timedelta(hours=1)) == 48
    assert paid.wait("A", timeout=0).call() is None
    paid.send(NINE)
    assert paid.wait("A", timeout=start).call() == NINE


@pytest.mark.slow
def test_a_large_event_is_delivered(local: LocalFlow) -> None:
    payment = Payment("A", Decimal(1), Bank("B" * 2_000_000))
    paid.send(payment)
    assert paid.wait("A", timeout="1d").call() == payment
    with pytest.raises(ValueError, match="at most 1,000 characters"):
        paid.wait("A" * 1001)


def test_a_wait_is_no_approval(flow: LocalFlow) -> None:
    dunning, event = dun.send("B"), paid.send(NINE)
    assert [handle.run_summary().status for handle in (dunning, event)] == ["event", "kept"]
    control = flow._control.for_user("python")
    assert approvals.pending(control) == []
    (wait,) = [call for call in dunning.trace() if call.socket == "events.wait_for_paid"]
    for call_id in (dunning.id, wait.id, event.id):
        with pytest.raises(Refused, match="waits for no decision"):
            approvals.decide(control, call_id, Verdict.APPROVED)
    with pytest.raises(NotFound):
        review.approve("a" * 32)
    assert "waits for an event" in waits.explain(control, [wait])[wait.id]
    assert "under the name B; timeout in " in waits.explain(control, [wait])[wait.id]


def test_waits_and_kept_events_outlast_retention(flow: LocalFlow) -> None:
    dunning, event = dun.send("B"), paid.send(NINE)
    retention.collect(flow._control, [Age(kind="calls", seconds=0)])
    paid.send(Payment("B", Decimal(2)))
    later = dun.send("A")
    assert (dunning.result(), later.result(), event.result()) == ("paid 2", "paid 9", later.id)


def test_a_replayed_run_inherits_its_event(local: LocalFlow) -> None:
    first, event = dun.send("A"), paid.send(NINE)
    control = local._control.for_user("python")
    replays.replay(control, first.id)
    local.resume()
    assert (local.results(dun), held(local)) == (["paid 9", "paid 9"], {})
    replays.replay(control, event.id)
    local.resume()
    assert held(local) == {"events.paid@kept": 1}


def test_a_kept_event_is_cancelled_and_deleted_by_its_tag(local: LocalFlow) -> None:
    paid.send(NINE)
    app.cancel_runs({"invoice": "A"})
    assert (held(local), app.delete_calls({"invoice": "A"}).count) == ({}, 1)


def test_a_cancelled_event_can_be_sent_again(local: LocalFlow) -> None:
    paid.send(NINE, key="transfer-1").cancel()
    paid.send(NINE, key="transfer-1")
    assert dun.call("A") == "paid 9"
