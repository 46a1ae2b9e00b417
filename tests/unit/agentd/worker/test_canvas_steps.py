"""What is committed of steps of canvases, and of canvases that are processors."""

import dataclasses
import json
from typing import Any

import msgspec
import pytest

from agentd.worker.call.canvas_steps import bind, finish_call, reject
from agentd.worker.call.routing import CallOutput, CallRoute
from flowctl.model.calls.canvas import BOUND, FAILURE, Parallel
from flowctl.model.calls.messages import Failure, run_attributes
from flowctl.model.calls.values import Value
from flowctl.model.networks.flow import Argument, PlugKind
from flowctl.model.networks.limits import Retry
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import CallStatus
from tests.support.attributes import FULL_MESSAGE
from tests.support.flows import NOW, item, message, outcome, plug, processor, route, socket

BAD = Failure(type="ValueError", message="bad row")
SAVE = plug("parse.rows", "store.save")


def test_the_result_of_a_step_goes_to_its_canvas_alone() -> None:
    made = finish_call(route(SAVE), message(canvas="c:0.1"), outcome(b"[1]"), NOW, 0.5)
    assert (made.pointer, made.outgoing, made.result) == ("c:0.1", (), Value(b"[1]"))
    usual = finish_call(route(SAVE), message(), outcome(b"[1]"), NOW, 0.5)
    assert (usual.pointer, len(usual.outgoing)) == ("", 1)


def test_steps_are_recorded_regardless_of_tracking() -> None:
    from flowctl.model.networks.flow import Track

    made = finish_call(route(track=Track.NONE), message(canvas="c:0"), outcome(), NOW, 0.5)
    assert made.record


def test_generator_output_becomes_one_list() -> None:
    outputs = [CallOutput(b"1"), CallOutput(b'"x"'), CallOutput(b"raw", "text/plain")]
    made = finish_call(
        route(), message(canvas="c:0"), outcome(outputs=outputs, scatter=True), NOW, 0.5
    )
    assert json.loads(made.result.body) == [1, "x", "raw"]


def test_a_step_that_failed_is_a_dead_letter_unless_failures_are_values() -> None:
    error = plug("parse.rows", "alert.send", kind=PlugKind.ERROR)
    made = finish_call(route(error), message(canvas="c:0"), outcome(failure=BAD), NOW, 0.5)
    assert [outgoing.queue for outgoing in made.outgoing] == ["shop.parse.rows.dead"]
    assert made.outgoing[0].message.canvas == "c:0"
    kept = finish_call(route(error), message(canvas="c:0?"), outcome(failure=BAD), NOW, 0.5)
    assert (kept.outgoing, kept.call.status) == ((), CallStatus.FAILED)
    assert reject(route(error), message(canvas="c:0?"), BAD, NOW).outgoing == ()


def test_value_rejected_by_a_gate_fails_the_step_without_retry() -> None:
    gate = route(type=ProcessorType.GATE, retry=Retry(max=1))
    passed = finish_call(gate, message(canvas="c:0"), outcome(routes=["pass"]), NOW, 0.5)
    assert passed.call.status is CallStatus.FINISHED
    made = finish_call(gate, message(canvas="c:0"), outcome(routes=[]), NOW, 0.5)
    assert made.call.status is CallStatus.FAILED
    assert made.call.failure
    assert made.call.failure.type == "rejected"
    assert [outgoing.queue for outgoing in made.outgoing] == ["shop.parse.rows.dead"]


def test_retried_step_keeps_its_position() -> None:
    again = finish_call(
        route(retry=Retry(max=1)), message(canvas="c:0?"), outcome(failure=BAD), NOW, 0.5
    )
    (out,) = again.outgoing
    assert (out.message.canvas, out.message.attempt) == ("c:0?", 2)


def argument(name: str, position: int = 0, kind: str = "POSITIONAL_OR_KEYWORD") -> Argument:
    return Argument(name=name, position=position, kind=kind)


@pytest.mark.parametrize(
    ("body", "given"),
    [
        ({"input": 5, "named": {"right": 2}}, {"left": 5, "right": 2}),
        ({"input": 5, "named": {"left": 2}}, {"left": 2, "right": 5}),
        ({"input": None, "args": [1, 2]}, {"left": 1, "right": 2}),
        ({"input": None, "args": [1], "named": {"right": 2}}, {"left": 1, "right": 2}),
        ({"input": 5, "named": {"left": 1, "right": 2}}, {"left": 1, "right": 2}),
        ({"input": 5, "named": {"more": 1}}, {"left": 5, "more": 1}),
    ],
)
def test_bound_values_are_merged_with_the_input(body: Any, given: Any) -> None:
    found = item(route(), body=json.dumps(body).encode(), content_type=BOUND)
    bind(found, [argument("left"), argument("right", 1)])
    assert (json.loads(found.input.body), found.named) == (given, True)
    before = found.input.body
    bind(found, [argument("left")])
    assert found.input.body == before


def canvas_route(name: str) -> CallRoute:
    made = processor("tidy", type=ProcessorType.PARALLEL, canvas='parallel([a.x], errors="keep")')
    return dataclasses.replace(route(), processor=made, socket=socket(f"tidy.{name}", task=""))


def test_a_canvas_that_is_a_processor_inherits_the_attributes_of_its_message() -> None:
    finished = finish_call(canvas_route("start"), FULL_MESSAGE, outcome(), NOW, 0.5)
    assert run_attributes(finished.launch.canvas) == run_attributes(FULL_MESSAGE) != {}


def test_a_canvas_that_is_a_processor_begins_with_a_message() -> None:
    request = message(canvas="outer:3", reply_to="me", hops=4)
    made = finish_call(canvas_route("start"), request, outcome(b"7"), NOW, 0.5)
    assert made.launch
    canvas = made.launch.canvas
    assert isinstance(canvas.program, Parallel)
    assert (canvas.exit, canvas.outer, canvas.reply_to) == ("shop.tidy.complete", "outer:3", "me")
    assert (made.call.status, made.pointer, made.launch.input.body) == (
        CallStatus.WAITING,
        "",
        b"7",
    )


def test_canvas_result_is_sent_from_its_end_socket() -> None:
    end = dataclasses.replace(
        canvas_route("complete"), outbound=(plug("tidy.complete", "store.save"),)
    )
    made = finish_call(end, message(), outcome(b"[7]"), NOW, 0.5)
    assert [outgoing.queue for outgoing in made.outgoing] == ["shop.tidy.complete-store.save"]
    assert (
        finish_call(end, message(canvas="outer:3"), outcome(b"[7]"), NOW, 0.5).pointer == "outer:3"
    )


def test_canvas_failure_goes_to_error_plugs_without_a_dead_letter() -> None:
    error = plug("tidy.complete", "alert.send", kind=PlugKind.ERROR)
    failure_message = message(body=msgspec.json.encode(BAD), content_type=FAILURE)
    end = canvas_route("complete")
    assert finish_call(end, failure_message, outcome(failure_message.body), NOW, 0.5).outgoing == ()
    end = dataclasses.replace(end, outbound=(error,))
    made = finish_call(end, failure_message, outcome(failure_message.body), NOW, 0.5)
    assert (made.call.status, len(made.outgoing)) == (CallStatus.FAILED, 1)
    assert json.loads(made.outgoing[0].message.body)["message"] == "bad row"


@pytest.mark.parametrize("canvas", ["", "c:0"])
def test_abandoned_call_stays_in_the_trace_of_its_sender(canvas: str) -> None:
    sent = message(canvas=canvas, traceparent="00-trace")
    assert reject(route(), sent, BAD, NOW).traceparent == "00-trace"
