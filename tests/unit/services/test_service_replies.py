"""Waiting: the answer that comes, the record where none comes, and who is not waiting any more."""

import asyncio
import gc
import threading

import pytest
from msgspec.structs import replace

from flowctl.broker.base import QueueSpec
from flowctl.broker.replies import reply_message
from flowctl.errors import CallFailed, NotFound, PublishFailed, TimedOut
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.values import Value
from flowctl.model.cluster.reports import Confirmation
from flowctl.model.ids import CallId, new_id
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, cancellations, run_summaries
from flowctl.services.calls.outcomes import MissingCall, on_record, outcomes
from flowctl.services.calls.replies import PendingCall, Requester, send_replies
from flowctl.services.control import Control
from flowctl.services.runs import run_cancellations
from tests.support.flows import socket
from tests.support.stores import call, finished_commit

SOCKET = socket("price.total")


@pytest.fixture
def control(control: Control) -> Control:
    control.broker.declare([QueueSpec(name=SOCKET.queue)])
    return control


def answer(pending: PendingCall, body: bytes | None = b"3") -> Answer:
    status, result = CallStatus.FINISHED, None if body is None else Value(body)
    return Answer(id=pending.ids[0], socket="price.total", status=status, result=result)


def record(control: Control, call_id: str, result: bytes = b"3") -> None:
    control.store.traffic.recorder.commit([finished_commit(call_id, result=result)])


def later(act: object, *arguments: object) -> threading.Timer:
    timer = threading.Timer(0.05, act, arguments)  # type: ignore[arg-type]
    timer.start()
    return timer


def test_reply_ends_the_wait_without_reading_the_record(control: Control) -> None:
    pending = Requester(control).send(SOCKET, [calls.json_payload("[1]")])
    (request,) = control.broker.peek(SOCKET.queue)
    timer = later(send_replies, control, [(request, answer(pending))])
    assert pending.wait(control, 60) == answer(pending)
    timer.join()
    assert outcomes(control, pending.ids) == {}


def test_a_sender_that_waits_for_the_reply_first_still_learns_of_a_refusal(
    control: Control,
) -> None:
    limited = socket("price.rush")
    limited = replace(
        limited, spec=replace(limited.spec, queue=replace(limited.spec.queue, max_length=1))
    )
    control.broker.declare([QueueSpec(name=limited.queue, max_length=1)])
    requester = Requester(control)
    pending = requester.send(limited, [calls.json_payload("1")], will_wait=True)
    assert [message.id for message in control.broker.peek(limited.queue)] == list(pending.ids)
    with pytest.raises(PublishFailed, match="full"):
        requester.send(limited, [calls.json_payload("2")], will_wait=True)


@pytest.mark.slow
def test_hint_and_missing_reply_both_fall_back_to_the_record(control: Control) -> None:
    requester = Requester(control)
    hinted, silent = requester.send_each(SOCKET, [calls.json_payload("1"), calls.json_payload("2")])
    for pending in (hinted, silent):
        record(control, pending.ids[0])
    hinted.receive(answer(hinted, body=None))
    assert hinted.wait(control, 60).result.body == b"3"
    assert silent.wait(control, 60).result.body == b"3"
    assert outcomes(control, silent.ids)[silent.ids[0]].result.body == b"3"


def test_a_hint_that_comes_before_its_record_changes_nothing(control: Control) -> None:
    pending = PendingCall([CallId("c1")], expects_reply=True)
    pending.receive(answer(pending, body=None))
    with pytest.raises(TimedOut, match="the call waits in its queue"):
        pending.wait(control, 0)
    record(control, "c1")
    pending.receive(answer(pending, body=None))
    assert pending.wait(control, 60).result.body == b"3"


@pytest.mark.slow
def test_an_event_loop_waits_in_the_same_way(control: Control) -> None:
    replied, recorded = (PendingCall([CallId(name)], expects_reply=True) for name in ("c1", "c2"))
    record(control, "c2")
    timer = later(replied.receive, answer(replied))

    async def both() -> list[Answer]:
        return await asyncio.gather(*(item.wait_async(control, 60) for item in (replied, recorded)))

    assert [reply.result.body for reply in asyncio.run(both())] == [b"3", b"3"]
    timer.join()
    with pytest.raises(TimedOut):
        asyncio.run(PendingCall([CallId("c3")], expects_reply=True).wait_async(control, 0))


def test_failure_is_raised_from_the_reply(control: Control) -> None:
    pending = PendingCall([CallId("c1")])
    control.store.traffic.recorder.commit(
        [finished_commit("c1", result=None, status=CallStatus.FAILED)]
    )
    with pytest.raises(CallFailed):
        calls.refuse_failed(pending.wait(control))


@pytest.mark.slow
def test_abandoned_waiter_is_removed(control: Control) -> None:
    requester = Requester(control)
    pending = requester.send(SOCKET, [calls.json_payload("1")])
    (request,) = control.broker.peek(SOCKET.queue)
    came = answer(pending)
    del pending
    gc.collect()
    requester._receive([reply_message(request, came).message])
    assert len(requester._open) == 0


@pytest.mark.parametrize(
    ("status", "why"),
    [(CallStatus.JOINED, "was used by another call"), (CallStatus.RUNNING, "the call is running")],
)
def test_missing_result_reports_the_reason(control: Control, status: CallStatus, why: str) -> None:
    missing = call("c2", status=status, finished_at=None)
    control.store.traffic.recorder.begin([missing])
    with pytest.raises(NotFound) as explained:
        on_record(control, missing)
    assert why in f"{explained.value.message}; {explained.value.remedy}"


@pytest.mark.slow
def test_waiter_on_a_queued_call_is_notified_of_its_cancellation(control: Control) -> None:
    sent = CallId(new_id())
    run_cancellations.cancel_run(control, sent)
    assert calls.is_dropped(control, [sent])
    assert not calls.is_dropped(control, [sent], grace=3600.0)
    found = PendingCall([sent], expects_reply=True).wait(control, 60)
    assert (found.status, found.failure and found.failure.type) == (
        CallStatus.CANCELLED,
        "cancelled",
    )


def test_a_search_does_not_report_a_cancellation_that_may_have_come_too_late(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.services.calls.outcomes.SEARCH_INTERVAL", 0.0)
    monkeypatch.setattr("flowctl.services.calls.outcomes.CANCELLED_WITHIN", 3600.0)
    (sent,) = Requester(control).send(SOCKET, [calls.json_payload("1")]).ids
    pending = PendingCall([sent])
    cancellations.request(control, sent)
    assert pending.poll(control) is None
    record(control, sent)
    assert pending.wait(control, 0).status is CallStatus.FINISHED


def test_a_queued_call_is_cancelled_only_when_all_workers_have_confirmed_it(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.services.calls.outcomes.CANCELLED_WITHIN", 0.0)
    worker = Confirmation(worker="w1", pid=9, network="shop", deployment="d1", position=0)
    control.store.worker_reports.confirm(worker, 60.0)
    (sent,) = Requester(control).send(SOCKET, [calls.json_payload("1")]).ids
    pending = PendingCall([sent])
    cancellations.request(control, sent)
    assert pending.poll(control) is None
    assert MissingCall([sent]).cancelled_outcome(control, at_once=True) is None
    assert run_summaries.without_record(control, sent).status == "queued"
    position = control.store.traffic.cancels.last_cancellation()
    control.store.worker_reports.confirm(replace(worker, position=position), 60.0)
    cancellations.request(control, new_id())
    assert pending.poll(control).status is CallStatus.CANCELLED
    assert run_summaries.without_record(control, sent).status == "cancelled"


def test_a_call_that_ran_before_its_worker_confirmed_is_not_dropped(control: Control) -> None:
    sent = cancellations.request(control, new_id())
    record(control, sent)
    assert not calls.is_dropped(control, [sent])


def test_call_sent_elsewhere_is_not_reported_as_queued(
    control: Control,
) -> None:
    with pytest.raises(TimedOut, match="or its record is gone"):
        PendingCall([CallId("c1")], is_sent=False).wait(control, 0)


def test_a_call_that_a_worker_received_is_not_reported_as_waiting(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.services.cluster.health.unserved_reason", lambda *_: "")
    pending = Requester(control).send(SOCKET, [calls.json_payload("1")])
    with pytest.raises(TimedOut, match="the call waits in its queue"):
        pending.wait(control, 0)
    received = threading.Event()
    control.broker.consume([SOCKET.queue], prefetch=1, on_delivery=lambda _: received.set())
    assert received.wait(60)
    with pytest.raises(TimedOut, match="a worker received the call"):
        pending.wait(control, 0)
