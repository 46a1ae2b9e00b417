"""Calls of a network that is used as a processor: their outcome is what leaves the network."""

from pathlib import Path

import pytest
from msgspec import structs

from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Failure, Payload
from flowctl.model.calls.timing import CallTimes
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, cancellations, canvases, outcomes, queued
from flowctl.services.calls.replies import PendingCall, Requester
from flowctl.services.calls.results import RecordedCall, recorded_outcome
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes, sockets
from tests.support.stores import finished_commit, outgoing

CODE = "source: {code: 'def f(n): return n'}"
TAX = f"""\
network: tax
processors:
  rate: {{{CODE}, sockets: {{find: f}}}}
  sum: {{{CODE}, sockets: {{add: f}}}}
plugs: [rate.find -> sum.add]
"""
KIOSK = f"""\
network: kiosk
processors:
  order: {{{CODE}, sockets: {{take: f}}}}
  vat: {{network: tax}}
plugs: [order.take -> vat.find]
"""


def apply(control: Control, text: str) -> None:
    recipes.apply(
        control, recipes.plan(control, recipe_reading.parse_recipe(text, "recipe", Path()))
    )


@pytest.fixture
def control(control: Control) -> Control:
    apply(control, TAX)
    apply(control, KIOSK)
    return control.for_user("cli", "")


def send_call(control: Control) -> PendingCall:
    return Requester(control).send(sockets.find(control, "kiosk/vat.find"), [Payload(body=b"1")])


def end(
    control: Control,
    pending: PendingCall,
    socket: str,
    result: bytes | None = None,
    *,
    outputs: int = 0,
    status: CallStatus = CallStatus.FINISHED,
    failure: str = "",
) -> Call:
    """Record a call of the run, as a worker would: the first one by `vat-rate.find`."""
    first = pending.ids[0]
    is_first = socket == "vat-rate.find"
    sent = outgoing(f"{first[:-1]}-vat-sum.add", "kiosk.vat-sum.add", run_id=first, parent=first)
    done = finished_commit(
        first if is_first else f"{first[:-1]}-{socket}",
        *[sent] * outputs,
        network="kiosk",
        socket=socket,
        run_id=RunId(first),
        parent="" if is_first else first,
        result=result,
        status=status,
        failure=Failure(type=failure, message="as the test wants") if failure else None,
    )
    if status is CallStatus.WAITING:  # a value in a join
        done.call = structs.replace(done.call, started_at=None)
    control.store.traffic.recorder.commit([done])
    return done.call


def test_result_by_id_is_the_network_output(control: Control) -> None:
    pending = send_call(control)
    (call_id,) = pending.ids
    assert RecordedCall(call_id).poll(control) is None
    with pytest.raises(NotFound, match="is queued and has no result yet"):
        recorded_outcome(control, queued.find(control, call_id).call)
    first = end(control, pending, "vat-rate.find", b"7", outputs=1)
    assert RecordedCall(call_id).poll(control) is None
    with pytest.raises(NotFound, match="nothing has left the network"):
        recorded_outcome(control, first)
    end(control, pending, "vat-sum.add", b"214")
    for answer in (recorded_outcome(control, first), RecordedCall(call_id).wait(control, 60)):
        assert (answer.socket, answer.result.body) == ("vat-sum.add", b"214")


def test_record_that_appears_during_a_poll_is_not_taken_for_the_result(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    pending, find = send_call(control), calls.find

    def find_too_early(control: Control, name: str) -> Call:
        monkeypatch.setattr(calls, "find", find)
        try:
            return find(control, name)
        finally:
            end(control, pending, "vat-rate.find", b"7", outputs=1)

    monkeypatch.setattr(calls, "find", find_too_early)
    waiting = RecordedCall(pending.ids[0])
    assert waiting.poll(control) is None
    end(control, pending, "vat-sum.add", b"214")
    assert waiting.wait(control, 60).result.body == b"214"


def test_the_result_by_id_of_other_calls_is_their_own(control: Control) -> None:
    pending = send_call(control)
    end(control, pending, "vat-rate.find", b"7", outputs=1)
    last = end(control, pending, "vat-sum.add", b"214")
    taken = finished_commit(
        "c1", network="kiosk", socket="order.take", run_id=RunId("c1"), result=b"1"
    )
    control.store.traffic.recorder.commit([taken])
    assert [recorded_outcome(control, call).result.body for call in (last, taken.call)] == [
        b"214",
        b"1",
    ]
    assert RecordedCall(CallId("c1")).wait(control, 60).result.body == b"1"


def test_times_of_a_call_add_up(control: Control) -> None:
    times = CallTimes("boot", control.clock.monotonic())
    entry = sockets.find(control, "kiosk/vat.find")
    Requester(control).send(entry, [Payload(body=b"1")], times=times)
    times.ended = control.clock.monotonic()
    assert [name for name, seconds in times.steps() if not 0 <= seconds < 600] == []


@pytest.mark.parametrize("steps", ["order.take | vat.find", "[vat.find, order.take]"])
def test_a_canvas_refuses_a_network_as_a_step(control: Control, steps: str) -> None:
    with pytest.raises(InvalidInput, match=r"vat\.find is a network, which cannot be a step"):
        canvases.send(control, canvases.read(steps), [Payload(body=b"1")], network="kiosk")


def test_no_call_waits_for_results_that_are_not_recorded(control: Control) -> None:
    apply(control, TAX.replace("sum: {", "sum: {track: errors, "))
    entry = sockets.find(control, "kiosk/vat.find")
    for send in (Requester(control).send, Requester(control).send_each):
        with pytest.raises(Refused, match=r"vat-sum stores no results \(track: errors\)"):
            send(entry, [Payload(body=b"1")])
    assert entry.queue not in control.broker.depth([entry.queue])


def test_value_waiting_in_a_join_is_not_an_outcome(control: Control) -> None:
    pending = send_call(control)
    end(control, pending, "vat-rate.find", b"7", outputs=1)
    end(control, pending, "vat-sum.add", status=CallStatus.WAITING)
    assert pending.poll(control) is None
    # A failure stands although the value waits: what it waits for may be what failed.
    end(control, pending, "vat-rate.other", status=CallStatus.FAILED, failure="ValueError")
    answer = pending.poll(control)
    assert answer
    assert answer.failure
    assert answer.failure.type == "ValueError"


@pytest.mark.parametrize("error", ["", "ValueError"])
def test_skipped_positions_are_not_failures(control: Control, error: str) -> None:
    pending = send_call(control)
    end(control, pending, "vat-rate.find", b"7", outputs=1)
    end(control, pending, "vat-sum.add", status=CallStatus.CANCELLED, failure="skipped")
    if error:
        end(control, pending, "vat-rate.other", status=CallStatus.FAILED, failure=error)
    answer = pending.poll(control)
    assert answer
    assert (
        answer.failure.type if answer.failure else "",
        answer.result and answer.result.body,
    ) == ((error, None) if error else ("", b"null"))


def test_a_call_that_was_cancelled_in_its_queue_ends(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outcomes, "CANCELLED_WITHIN", 0.0)
    pending = send_call(control)
    assert pending.poll(control) is None
    cancellations.cancel(control, pending.ids[0])
    assert calls.is_dropped(control, pending.ids)
    answer = pending.wait(control, 60)
    assert (answer.status, answer.socket) == (CallStatus.CANCELLED, "vat-rate.find")


def test_a_socket_is_not_removed_while_calls_wait_for_its_copy(control: Control) -> None:
    with_spare = TAX.replace("{add: f}", "{add: f, spare: f}")
    apply(control, with_spare)
    calls.send(control, sockets.find(control, "kiosk/vat-sum.spare"), [Payload(body=b"1")])
    with pytest.raises(Refused, match=r"leave work behind: .* in kiosk\.vat-sum\.spare"):
        apply(control, TAX)

    control.broker.purge("kiosk.vat-sum.spare")
    send_call(control)  # waits for a socket that stays
    apply(control, TAX)
    assert "vat-sum.spare" not in {one.name for one in control.store.flows.sockets("kiosk")}
