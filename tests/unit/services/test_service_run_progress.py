"""When a run has ended: calls that are still queued have no record."""

import dataclasses

import pytest
from msgspec.structs import replace

from flowctl.model.calls.messages import Outgoing
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, Track
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.networks import undo
from flowctl.services.queues import queues
from flowctl.services.runs import run_cancellations
from flowctl.services.runs.run_progress import RunProgress
from tests.support.executor_harness import Still
from tests.support.stores import apply, finished_commit, outgoing, processor, shop

QUEUE = "shop.parse.rows-store.save"
LOG = PlugSpec(source="parse.rows", target="log.line")
LOG_QUEUE = "shop.parse.rows-log.line"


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
    control.clock.seconds += 3600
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


def test_a_message_that_left_its_queue_is_awaited(control: Control) -> None:
    sent = outgoing("b", QUEUE)
    control.store.traffic.recorder.commit([finished_commit("a", sent)])
    publish(control, sent)
    control.broker.purge(QUEUE)
    assert sentence_after_a_while(control) == "1 call not started", "a worker may hold it"
    control.store.traffic.recorder.commit([finished_commit("b", parent="a")])
    assert RunProgress(control, "run").check().done


def test_a_cancelled_run_does_not_wait_for_its_queued_calls(control: Control) -> None:
    sent = outgoing("b", QUEUE)
    control.store.traffic.recorder.commit([finished_commit("a", sent)])
    publish(control, sent)
    run_cancellations.cancel_run(control, "run")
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


def test_a_call_that_is_never_recorded_is_awaited_too(control: Control) -> None:
    sent = outgoing("b", QUEUE)
    control.store.traffic.recorder.commit([finished_commit("a", sent)])
    publish(control, sent)
    assert not RunProgress(control, "run").check().done
    untracked = replace(finished_commit("b", parent="a"), record=False)
    control.store.traffic.recorder.commit([untracked])
    assert RunProgress(control, "run").check().sentence == "run run is done"


def test_a_purged_untracked_call_is_a_loss_until_the_undo(control: Control) -> None:
    spec = shop()
    log = processor("log", "line", track=Track.NONE)
    apply(control.store, shop(processors=(*spec.processors, log), plugs=(*spec.plugs, LOG)))
    sent = outgoing("b", LOG_QUEUE)
    control.store.traffic.recorder.commit([finished_commit("a", sent)])
    publish(control, sent)
    user = control.for_user("cli")
    queues.purge(user, LOG_QUEUE)
    assert "1 call cancelled" in RunProgress(control, "run").check().sentence
    undo.undo(user)
    assert sentence_after_a_while(control) == "1 call not started"


def test_a_delayed_call_of_a_function_is_awaited_but_does_not_overlap(control: Control) -> None:
    child = replace(outgoing("b", "shop.store.save"), delay=3600)
    record = finished_commit("b", parent="a", status=CallStatus.QUEUED).call
    sender = finished_commit("a", child)
    sender.sent = (replace(record, socket="store.save", plug="", received_at=None),)
    control.store.traffic.recorder.commit([sender])
    assert sentence_after_a_while(control) == "1 call delayed"
    assert not control.store.traffic.runs.state("run").holds_schedule
