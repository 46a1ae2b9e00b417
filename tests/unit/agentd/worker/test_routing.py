"""What follows from an outcome: records, outputs, retries, errors and dead letters."""

import msgspec
import pytest

from agentd.worker.call.routing import CallOutput, reject, route_outcome, skip
from flowctl.model.calls.messages import Failure, Gather
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.calls.values import MAX_SENT, Value
from flowctl.model.ids import child_call_id
from flowctl.model.networks.flow import PlugKind, Track
from flowctl.model.networks.limits import Retry
from flowctl.model.states import CallStatus
from tests.support.flows import NOW, message, outcome, plug, route

SAVE = plug("parse.rows", "store.save")
COUNT = plug("parse.rows", "count.up")
ALARM = plug("parse.rows", "alarm.send", kind=PlugKind.ERROR)
GATHER = plug("store.save", "sum.up", gather="read.file")
BOOM = Failure(type="ValueError", message="boom")


def test_a_result_goes_to_every_result_plug_and_to_no_error_plug() -> None:
    done = route_outcome(route(SAVE, COUNT, ALARM), message(), outcome(b"[1]"), NOW, 0.5)
    assert [(o.queue, o.message.body) for o in done.outgoing] == [
        (SAVE.queue, b"[1]"),
        (COUNT.queue, b"[1]"),
    ]
    assert (done.call.status, done.call.outputs) == (CallStatus.FINISHED, 2)
    assert done.result == Value(b"[1]")


def test_output_ids_are_deterministic() -> None:
    first, second = (
        route_outcome(route(SAVE), message(), outcome(), NOW, luck) for luck in (0.1, 0.9)
    )
    assert [o.message.id for o in first.outgoing] == [o.message.id for o in second.outgoing]
    assert first.outgoing[0].message.id == child_call_id(message().id, SAVE.name, 0)


def test_a_failure_goes_only_to_error_plugs_as_a_document() -> None:
    done = route_outcome(
        route(SAVE, ALARM), message(body=b'{"a": 1}'), outcome(failure=BOOM), NOW, 0.5
    )
    assert [o.queue for o in done.outgoing] == [ALARM.queue]
    document = msgspec.json.decode(done.outgoing[0].message.body)
    assert (document["type"], document["input"], document["socket"]) == (
        "ValueError",
        {"a": 1},
        "parse.rows",
    )
    assert done.call.status is CallStatus.FAILED


def test_a_failure_without_an_error_plug_goes_to_the_dead_letters_with_its_reason() -> None:
    done = route_outcome(route(SAVE), message(), outcome(failure=BOOM), NOW, 0.5)
    (dead,) = done.outgoing
    assert (dead.queue, dead.message.reason, dead.message.origin, dead.message.body) == (
        "shop.parse.rows.dead",
        "ValueError: boom",
        "shop.parse.rows",
        b"1",
    )
    assert done.call.outputs == 0, "a dead letter is no output: its run is over"


def test_unpublishable_output_fails_with_the_reason() -> None:
    large = b"x" * (MAX_SENT + 1)
    done = route_outcome(route(SAVE, ALARM), message(), outcome(large), NOW, 0.5)
    assert [o.queue for o in done.outgoing] == [ALARM.queue]
    assert done.call.failure is not None
    assert done.call.failure.type == "TooLarge"
    assert route_outcome(route(), message(), outcome(large), NOW, 0.5).result == Value(large)


def test_a_retry_goes_back_to_the_queue_it_came_from_with_its_next_attempt() -> None:
    through = route(SAVE, inbound=plug("read.file", "parse.rows"), retry=Retry(max=2, backoff=4))
    done = route_outcome(through, message(attempt=2), outcome(failure=BOOM), NOW, 0.5)
    (again,) = done.outgoing
    assert (again.queue, again.message.id, again.message.attempt) == (through.queue, "c1", 3)
    assert again.delay == pytest.approx(8.25), "4 s doubled once, and half of the jitter"
    assert done.call.status is CallStatus.RETRYING


@pytest.mark.parametrize(
    ("rule", "kind", "attempt", "status"),
    [
        (Retry(max=2), "ValueError", 3, CallStatus.FAILED),
        (Retry(max=2, on=("KeyError",)), "ValueError", 1, CallStatus.FAILED),
        (Retry(max=2, on=("ValueError",)), "ValueError", 1, CallStatus.RETRYING),
        (Retry(), "killed", 1, CallStatus.RETRYING),
        (Retry(), "killed", 3, CallStatus.FAILED),
        (Retry(max=9), "cancelled", 1, CallStatus.CANCELLED),
    ],
)
def test_retry_eligibility(rule: Retry, kind: str, attempt: int, status: CallStatus) -> None:
    failure = Failure(type=kind, message="")
    done = route_outcome(
        route(retry=rule), message(attempt=attempt), outcome(failure=failure), NOW, 0.5
    )
    assert done.call.status is status


def test_generator_scatters_outputs_with_their_positions() -> None:
    made = outcome(outputs=[CallOutput(b"1"), CallOutput(b"2")], scatter=True)
    done = route_outcome(route(SAVE), message(), made, NOW, 0.5)
    assert [o.message.gathers for o in done.outgoing] == [
        (Gather("parse.rows", "c1", 0, 2, "id-parse.rows"),),
        (Gather("parse.rows", "c1", 1, 2, "id-parse.rows"),),
    ]


def test_empty_generator_notifies_the_gathers() -> None:
    gather = plug("store.save", "sum.up", gather="parse.rows")
    empty = outcome(outputs=[], scatter=True)
    (only,) = route_outcome(route(SAVE, beyond=(gather,)), message(), empty, NOW, 0.5).outgoing
    assert (only.queue, only.message.content_type) == (gather.queue, ABSENT)
    assert only.message.gathers == (Gather("parse.rows", "c1", 0, 1, "id-parse.rows", gather.name),)


def test_named_outputs_go_to_their_plug_only() -> None:
    made = outcome(outputs=[CallOutput(b"7", plug="store.save")])
    done = route_outcome(route(SAVE, COUNT), message(), made, NOW, 0.5)
    assert [(o.queue, o.message.body) for o in done.outgoing] == [(SAVE.queue, b"7")]


def test_routes_choose_the_plugs_of_the_result() -> None:
    done = route_outcome(route(SAVE, COUNT), message(), outcome(routes=["count"]), NOW, 0.5)
    assert [o.queue for o in done.outgoing] == [COUNT.queue]


def test_a_failure_inside_a_scatter_still_completes_the_gather() -> None:
    inside = message(gathers=(Gather("read.file", "p", 3, 9),))
    done = route_outcome(
        route(SAVE, ALARM, beyond=(GATHER,)), inside, outcome(failure=BOOM), NOW, 0.5
    )
    kinds = {o.queue: o.message.content_type for o in done.outgoing}
    assert kinds == {ALARM.queue: "application/json", GATHER.queue: ABSENT}


def test_cancelled_call_creates_no_dead_letter_or_alert() -> None:
    ended = Failure(type="cancelled", message="a person cancelled it")
    done = route_outcome(
        route(ALARM, retry=Retry(max=9)), message(), outcome(failure=ended), NOW, 0.5
    )
    assert (done.call.status, done.outgoing) == (CallStatus.CANCELLED, ())
    assert done.call.failure is not None
    assert [event.action for event in done.events] == ["cancelled"]
    inside = message(gathers=(Gather("read.file", "p", 3, 9),))
    done = route_outcome(
        route(SAVE, ALARM, beyond=(GATHER,)), inside, outcome(failure=ended), NOW, 0.5
    )
    assert [(o.queue, o.message.content_type) for o in done.outgoing] == [(GATHER.queue, ABSENT)]


def test_an_absent_value_is_passed_on_without_running() -> None:
    done = skip(
        route(SAVE, beyond=(GATHER,)), message(gathers=(Gather("read.file", "p", 3, 9),)), NOW
    )
    assert [o.message.content_type for o in done.outgoing] == [ABSENT]
    assert done.call.status is CallStatus.CANCELLED
    assert done.call.failure is not None, "a person did not cancel it"
    assert done.call.failure.type == "skipped"


def test_rejected_message_is_recorded_as_never_run() -> None:
    done = reject(route(), message(), Failure(type="poison", message="21 times"), NOW)
    assert (done.call.status, done.call.duration) == (CallStatus.FAILED, 0.0)
    assert done.outgoing[0].queue == "shop.parse.rows.dead"


@pytest.mark.parametrize(
    ("track", "failure", "record"),
    [
        (Track.ALL, None, True),
        (Track.ERRORS, None, False),
        (Track.ERRORS, BOOM, True),
        (Track.NONE, None, False),
        (Track.NONE, BOOM, True),
    ],
)
def test_track_controls_what_is_recorded(
    track: Track, failure: Failure | None, record: bool
) -> None:
    done = route_outcome(route(track=track), message(), outcome(failure=failure), NOW, 0.5)
    assert done.record is record


def test_an_input_that_no_report_can_hold_stays_as_a_dead_letter() -> None:
    sent = message(body=b'"%b"' % (b"x" * (MAX_SENT - 10)))
    report, letter = reject(route(ALARM), sent, BOOM, NOW).outgoing
    assert msgspec.json.decode(report.message.body)["input"] is None
    assert (letter.queue, len(letter.message.body)) == ("shop.parse.rows.dead", len(sent.body))
