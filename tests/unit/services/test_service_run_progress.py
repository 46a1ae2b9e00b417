"""When a run has ended: calls that are still queued have no record."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from flowctl.model.calls.messages import Outgoing
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, Track
from flowctl.model.states import CallStatus
from flowctl.services.calls import cancellations, queued
from flowctl.services.calls.run_progress import RunProgress
from flowctl.services.control import Control
from flowctl.services.queues import queues
from tests.executor_harness import Still
from tests.stores import apply, finished_commit, outgoing, processor, shop

PLUG = "parse.rows-store.save"
QUEUE = f"shop.{PLUG}"
LOG = PlugSpec(source="parse.rows", target="log.line")


@pytest.fixture
def control(control: Control) -> Control:
    apply(control.store, shop())
    return dataclasses.replace(control, clock=Still())


def publish(control: Control, *messages: Outgoing) -> None:
    queues.ensure(control, [message.queue for message in messages])
    control.broker.publish(messages)
    control.store.traffic.outbox.mark_sent(messages)


def sentence_after_a_while(control: Control) -> str:
    progress = RunProgress(control, "run")
    progress.check()
    control.clock.seconds += 10 * queued.RECORDED_WITHIN
    return progress.check().sentence


def test_outputs_count_from_the_outbox_to_their_record(control: Control) -> None:
    sent = outgoing("b", QUEUE), outgoing("c", QUEUE)
    control.store.traffic.recorder.commit([finished_commit("a", *sent)])
    assert sentence_after_a_while(control) == "2 calls not started"
    publish(control, *sent)
    assert sentence_after_a_while(control) == "2 calls not started"
    control.store.traffic.recorder.commit(
        [finished_commit("b", parent="a", status=CallStatus.FAILED)]
    )
    control.store.traffic.recorder.commit([finished_commit("again", parent="a", replays="b")])
    assert sentence_after_a_while(control) == "1 call not started"
    control.store.traffic.recorder.commit([finished_commit("c", parent="a")])
    assert RunProgress(control, "run").check().done, "whatever else is in the queue"


def test_a_message_that_left_its_queue_is_awaited_for_some_seconds(control: Control) -> None:
    sent = outgoing("b", QUEUE)
    control.store.traffic.recorder.commit([finished_commit("a", sent)])
    publish(control, sent)
    progress = RunProgress(control, "run")
    assert not progress.check().done
    control.clock.seconds += 60
    assert not progress.check().done
    control.broker.purge(QUEUE)
    assert not progress.check().done, "a worker may have received it"
    control.clock.seconds += queued.RECORDED_WITHIN
    control.store.traffic.recorder.commit(
        [finished_commit("b", sent := outgoing("c", QUEUE), parent="a")]
    )
    control.store.traffic.outbox.mark_sent([sent])
    assert not progress.check().done, "the time begins again with each call"
    control.clock.seconds += queued.RECORDED_WITHIN
    assert progress.check().done


def test_a_cancelled_run_does_not_wait_for_its_queued_calls(control: Control) -> None:
    sent = outgoing("b", QUEUE)
    control.store.traffic.recorder.commit([finished_commit("a", sent)])
    publish(control, sent)
    cancellations.cancel_run(control, "run")
    assert RunProgress(control, "run").check().done


def test_outputs_for_another_network_count(control: Control) -> None:
    plug = PlugSpec(source="shop/store.save", target="book.entry")
    apply(
        control.store,
        NetworkSpec(name="bills", processors=(processor("book", "entry"),), plugs=(plug,)),
    )
    sent = outgoing("b", control.store.flows.plugs("bills")[0].queue)
    control.store.traffic.recorder.commit([finished_commit("a", sent, socket="store.save")])
    publish(control, sent)
    assert sentence_after_a_while(control) == "1 call not started"


def test_calls_that_are_never_recorded_are_not_awaited(control: Control) -> None:
    spec = shop()
    log = processor("log", "line", track=Track.NONE)
    apply(control.store, shop(processors=(*spec.processors, log), plugs=(*spec.plugs, LOG)))
    sent = outgoing("b", QUEUE), outgoing("c", "shop.parse.rows-log.line")
    control.store.traffic.recorder.commit([finished_commit("a", *sent)])
    publish(control, *sent)
    assert not RunProgress(control, "run").check().done
    control.store.traffic.recorder.commit(
        [finished_commit("b", parent="a", plug=PLUG, socket="store.save")]
    )
    assert RunProgress(control, "run").check().done


def test_a_delayed_call_of_a_function_is_awaited_but_does_not_overlap(control: Control) -> None:
    child = replace(outgoing("b", "shop.store.save"), delay=3600)
    record = finished_commit("b", parent="a", status=CallStatus.QUEUED).call
    sender = finished_commit("a", child)
    sender.sent = (replace(record, socket="store.save", plug=""),)
    control.store.traffic.recorder.commit([sender])
    assert sentence_after_a_while(control) == "1 of 2 calls not finished"
    assert RunProgress(control, "run", is_awaited=False).check().done
