"""Cancelling calls and runs: by which IDs, what is promised, and what cannot be done with them afterwards."""

from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.errors import Denied, NotFound, Refused
from flowctl.model.calls.call_queries import CancelledCall
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.messages import Failure, Payload, SendOptions
from flowctl.model.cluster.reports import Confirmation
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.networks.flow import Track
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.cancellations import cancelled_call, describe_cancellation
from flowctl.services.calls import calls, cancellations, confirmations, queued, run_summaries
from flowctl.services.control import Control, open_control
from flowctl.services.records import keys
from flowctl.services.repairs import retrying
from flowctl.services.runs import run_cancellations
from tests.support.advice import run_command
from tests.support.cancellation_keys import stored_keys
from tests.support.stores import apply, call, finished_commit, outgoing, processor, shop


@pytest.fixture
def control(control: Control) -> Control:
    apply(control.store, shop())
    return control


def test_a_run_is_found_by_its_id_and_by_those_of_its_calls(control: Control) -> None:
    control.store.traffic.recorder.commit([finished_commit("abc1", run_id=RunId("first"))])
    control.store.traffic.recorder.begin(
        [call("abc2", run_id=RunId("first"), status=CallStatus.RUNNING, finished_at=None)]
    )
    for name in ("first", "abc1", "abc2"):
        gone = run_cancellations.cancel_run(control, name)
        assert (gone.run_id, gone.calls) == ("first", 1)
    assert describe_cancellation(gone) == "run first cancelled: 1 call; no call is left to start"


def test_unknown_call_may_still_be_queued(control: Control) -> None:
    sent = CallId(new_id())
    assert run_cancellations.cancel_run(control, sent).run_id == sent
    assert stored_keys(control.store, [sent]) == {sent}
    with pytest.raises(NotFound):
        run_cancellations.cancel_run(control, "nonsense")


def test_a_call_that_is_queued_is_ended_by_its_id(control: Control) -> None:
    sent = CallId(new_id())
    assert cancellations.cancel(control, sent) == CancelledCall(id=sent, call=None)
    assert calls.is_dropped(control, [sent])
    with pytest.raises(NotFound):
        cancellations.cancel(control, "nonsense")


def test_a_failure_of_a_cancelled_run_is_replayed_not_retried(control: Control) -> None:
    apply(control.store, shop())
    failed = finished_commit(
        "bad",
        result=None,
        status=CallStatus.FAILED,
        failure=Failure(type="ValueError", message="bad row"),
    )
    control.store.traffic.recorder.commit([failed])
    cancellations.request_run(control, "bad")
    with pytest.raises(Refused, match="bad or its run was cancelled") as caught:
        retrying.retry(control, [failed.call])
    assert "flowctl replay bad" in caught.value.remedy


def test_read_only_user_cannot_cancel(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_READONLY": "1"})
    settings.paths.make()
    with open_control(settings, name="test") as control, pytest.raises(Denied):
        run_cancellations.cancel_run(control, new_id())


def confirm(control: Control, position: int) -> None:
    """Confirm cancellations as the worker `w1`."""
    made = Confirmation(worker="w1", pid=9, network="shop", deployment="d1", position=position)
    control.store.worker_reports.confirm(made, 60.0)


def test_a_worker_that_does_not_confirm_is_named(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cancellations, "CONFIRM_TIMEOUT", 0.05)
    confirm(control, 0)
    sent = CallId(new_id())
    gone = cancellations.cancel(control, sent)
    assert gone.unconfirmed == ("w1",)
    assert cancelled_call(gone) == (
        f"call {sent}: cancellation requested, but not confirmed by w1, which may still start it"
    )
    assert run_cancellations.cancel_run(control, sent).unconfirmed == ("w1",)
    confirm(control, control.store.traffic.cancels.last_cancellation())
    assert cancellations.cancel(control, sent).unconfirmed == ()


def test_a_running_call_that_has_ended_does_not_wait_for_other_workers(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cancellations, "CONFIRM_TIMEOUT", 0.05)
    confirm(control, 0)  # a worker of a lost host
    control.store.traffic.recorder.begin([call("c1", status=CallStatus.RUNNING, finished_at=None)])
    sent = cancellations.request(control, "c1")
    assert cancellations.await_workers(control, [sent]) == ("w1",)
    control.store.traffic.recorder.commit([finished_commit("c1", status=CallStatus.CANCELLED)])
    assert cancellations.await_workers(control, [sent]) == ()
    run = cancellations.request_run(control, "c1")
    assert cancellations.await_workers(control, [sent, run]) == ("w1",)


@pytest.mark.slow
@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize("is_recorded", [False, True])
@pytest.mark.parametrize(("network", "expected"), [("other", ()), ("shop", ("w1",))])
def test_only_a_worker_that_can_receive_the_call_is_awaited(
    control: Control, monkeypatch, whole: bool, is_recorded: bool, network: str, expected: tuple
) -> None:
    monkeypatch.setattr(confirmations, "_LATE_AFTER", 0.0)
    monkeypatch.setattr(cancellations, "CONFIRM_TIMEOUT", 0.05 if expected else 60.0)
    apply(control.store, structs.replace(shop(), name="other"))
    confirm(control, 0)
    sent = CallId(new_id())
    if is_recorded:
        record = call(sent, run_id=sent, network=network, status=CallStatus.QUEUED, worker="")
        control.store.traffic.recorder.begin([record])
    else:
        queue = f"{network}.parse.rows"
        control.broker.declare([QueueSpec(name=queue)])
        control.broker.publish([outgoing(sent, queue, run_id=sent)])
    cancel = run_cancellations.cancel_run if whole else cancellations.cancel
    assert cancel(control, sent).unconfirmed == expected


def test_a_run_awaits_the_workers_of_each_network_with_one_of_its_calls(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cancellations, "CONFIRM_TIMEOUT", 0.05)
    apply(control.store, structs.replace(shop(), name="other"))
    confirm(control, 0)
    output = outgoing("next", "shop.store.save", run_id="run")
    first = finished_commit("run", output, run_id="run", network="other")
    control.store.traffic.recorder.commit([first])
    assert run_cancellations.cancel_run(control, "run").unconfirmed == ("w1",)


@pytest.mark.parametrize(("network", "is_free"), [("other", True), ("shop", False)])
@pytest.mark.parametrize("names_scope", [False, True])
def test_a_key_is_free_once_the_workers_of_its_call_have_confirmed(
    control: Control, network: str, is_free: bool, names_scope: bool
) -> None:
    apply(control.store, structs.replace(shop(), name="other"))
    confirm(control, 0)
    socket = control.store.flows.socket("parse.rows", network)
    options = SendOptions(key="k", key_scope=socket.scope_of_keys if names_scope else "")
    (first,) = keys.ids_of_send(control, socket, options, [Payload(b"1")])
    control.store.traffic.cancels.cancel(first)
    (second,) = keys.ids_of_send(control, socket, options, [Payload(b"1")])
    assert (second != first) is is_free


def test_a_cancelled_canvas_names_workers_that_may_start_its_steps(control: Control) -> None:
    canvas = call("c1", status=CallStatus.CANCELLED, worker="")
    control.store.traffic.recorder.begin([canvas])
    gone = cancellations.outcome(control, canvas.id, ("w1",))
    assert gone.unconfirmed == ("w1",)


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (CallStatus.FINISHED, "was not cancelled in time; status: finished"),
        (CallStatus.FAILED, "was not cancelled in time; status: failed"),
        (CallStatus.CANCELLED, ""),
    ],
)
def test_a_call_that_ended_before_its_worker_learned_of_it_is_not_called_cancelled(
    control: Control, status: CallStatus, expected: str
) -> None:
    sent = cancellations.request(control, new_id())
    control.store.traffic.recorder.commit([finished_commit(sent, status=status, duration=0.5)])
    if expected:
        with pytest.raises(Refused, match=expected):
            cancellations.outcome(control, sent)
    else:
        gone = cancellations.outcome(control, sent, ("w1",))
        assert cancelled_call(gone) == f"call {sent} of parse.rows cancelled while it was running"


def test_a_stalled_worker_of_another_network_does_not_keep_a_call_queued(control: Control) -> None:
    apply(control.store, structs.replace(shop(), name="other"))
    confirm(control, 0)
    for network, status in (("other", "cancelled"), ("shop", "queued")):
        sent, queue = CallId(new_id()), f"{network}.parse.rows"
        control.broker.declare([QueueSpec(name=queue)])
        control.broker.publish([outgoing(sent, queue, run_id=sent)])
        cancellations.request(control, sent)
        assert queued.find(control, sent).call.status == status
        summary = run_summaries.without_record(control, sent, Recipient(network, "parse.rows"))
        assert summary.status == status


def test_a_call_without_a_record_may_have_run_before_its_cancellation(control: Control) -> None:
    def send(name: str, options: SendOptions) -> str:
        socket = control.store.flows.socket(name, "shop")
        return calls.send(control, socket, [Payload(b"1")], options)[0]

    def output(*words: str) -> str:
        return run_command(control, list(words))[1]

    assert "may already" not in output("cancel", new_id())
    processors = (*shop().processors, processor("log", "line", track=Track.NONE))
    apply(control.store, shop(processors=processors))
    sent = send("log.line", SendOptions(tags=("customer=ana",)))
    for words in (["--tag", "customer=ana"], [sent]):
        assert "it may already have run" in output("cancel", *words)
    assert "may have run before" in output("find", "ana", "-o", "json")
    assert "a call that succeeds has no record" in output("show", "call", new_id())
    recorded = send("parse.rows", SendOptions(tags=("customer=ben",)))
    for unstarted in (recorded, send("log.line", SendOptions(delay=3600))):
        assert output("cancel", unstarted).endswith("no worker will start it\n")
