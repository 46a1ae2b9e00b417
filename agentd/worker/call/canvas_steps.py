"""What is committed for steps of a canvas, and for calls that start or end one. Pure.

The result of a step goes only to its canvas, not over plugs. So does its failure, which is also
stored as a dead letter from where it can be sent again, unless the canvas accepts failures as
values. A rejection by a gate has no other destination there, so it is a failure, as is that of an
approval in a composition.
"""

from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from datetime import datetime
from functools import lru_cache

import msgspec
from msgspec import UNSET, structs

from agentd.worker.call import routing
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.compositions import launch_composition
from agentd.worker.call.routing import CallEnd, CallRoute
from flowctl.base import decoding
from flowctl.base.text.formatting import first_of
from flowctl.errors import InvalidInput
from flowctl.model.addresses import socket_queue
from flowctl.model.calls.bound_inputs import named_arguments
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import BOUND, COMPLETE, FAILURE, START, Canvas, Launch, Node
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import (
    REJECTED,
    RESULT_PLUG,
    Failure,
    Gather,
    Message,
    run_attributes,
)
from flowctl.model.calls.plug_messages import with_whole_input
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.model.networks.collectors import NO_COLLECTORS
from flowctl.model.networks.flow import Argument, PlugKind
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.steps import COMPOSITION
from flowctl.recipe.syntax.expression import read

NOT_PASSED = Failure(type=REJECTED, message="the gate did not let it pass")


def finish_call(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime, jitter: float
) -> Finished:
    """Return what is committed for a call that ended, whether it is part of a canvas or not."""
    finished = _finish(route, message, outcome, received_at, jitter)
    finished.traceparent = message.traceparent
    finished.tracestate = message.tracestate
    finished.is_retried = message.retried or bool(message.for_canary)
    if message.plug == RESULT_PLUG:
        _record_as_relay(finished, message)
    return finished


def _record_as_relay(finished: Finished, message: Message) -> None:
    """Record that no function has run, and that a failure only repeats that of another call."""
    finished.call = structs.replace(finished.call, started_at=None, duration=None)
    if finished.failed_canvas and (failure := finished.call.failure):
        step = decoding.decode(message.body, Failure).step
        # Without a failed step, the failure is that of the task.
        failure = structs.replace(failure, step=step if isinstance(step, str) else message.parent)
        finished.call = structs.replace(finished.call, failure=failure)
        finished.events = tuple(event for event in finished.events if event.action != "failed")


def _finish(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime, jitter: float
) -> Finished:
    if outcome.failure is None and (
        of_canvas := _start_or_fail(route, message, outcome, received_at)
    ):
        return of_canvas

    if not message.canvas:
        finished = routing.route_outcome(route, message, outcome, received_at, jitter)
        return _track_unrepeatable(route, finished, message)

    if route.processor.spec.type is ProcessorType.GATE and not (outcome.failure or outcome.routes):
        outcome = structs.replace(outcome, failure=NOT_PASSED)
    if outcome.scatter:
        outcome = structs.replace(outcome, result=_list(outcome.outputs or []))

    finished = routing.route_outcome(_alone(route), message, outcome, received_at, jitter)
    finished.reraises = outcome.reraises and outcome.failure is None
    if _is_rejected_step(finished.call, message):
        _record_as_failed(finished, outcome.finished_at)
    _warn_of_plugs(route, finished, outcome.finished_at)

    return _step(finished, message, outcome.input)


def _is_rejected_step(call: Call, message: Message) -> bool:
    if not (call.is_rejected and call.status is CallStatus.CANCELLED):
        return False
    pointer = read_pointer(message.canvas)
    return pointer is not None and pointer.is_composition


def _record_as_failed(finished: Finished, at: datetime) -> None:
    """Make a rejection the one failure of its composition; it is final, so has no dead letter."""
    finished.call = structs.replace(finished.call, status=CallStatus.FAILED)
    reason = finished.call.failure.message if finished.call.failure else ""
    finished.events = (routing.call_event(finished.call, "failed", f"{REJECTED}: {reason}", at),)


def _warn_of_plugs(route: CallRoute, finished: Finished, at: datetime) -> None:
    """Warn in a step's output and events if a plug would have taken its failure or rejection."""
    call = finished.call
    if call.is_caught or not (call.status is CallStatus.FAILED or call.is_rejected):
        return
    kind = PlugKind.REJECT if call.is_rejected else PlugKind.ERROR
    if targets := [plug.spec.target for plug in route.outbound if plug.spec.kind is kind]:
        note = (
            f'this call is a step, so its plug on "{kind}" to {first_of(targets)} was not followed'
        )
        finished.call = structs.replace(call, output=f"{call.output}warning: {note}\n")
        finished.events = (*finished.events, routing.call_event(call, "warning", note, at))


def _start_or_fail(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished | None:
    """Return the commit of a call that starts a canvas or brings the failure of one; else None."""
    is_canvas = route.processor.spec.canvas
    if is_canvas and route.socket.spec.name == START:
        return _launch(route, message, outcome, received_at)
    if message.content_type == FAILURE and (is_canvas or message.plug == RESULT_PLUG):
        return _fail_canvas(route, message, received_at)
    if outcome.result.content_type == COMPOSITION:
        try:
            return launch_composition(route, message, outcome, received_at)
        except InvalidInput as error:
            outcome.failure = Failure(type="send", message=error.message)
    return None


def reject(
    route: CallRoute,
    message: Message,
    failure: Failure,
    at: datetime,
    joined: tuple[Gather, ...] | None = None,
    given: Value | None = None,
) -> Finished:
    """Return what is committed for a delivery that is given up without running.

    See `routing.reject`.
    """
    if message.canvas:
        finished = routing.reject(_alone(route), message, failure, at, given=given)
        _warn_of_plugs(route, finished, at)
        finished = _step(finished, message, given)
    else:
        finished = routing.reject(route, message, failure, at, joined, given)
        finished = _track_unrepeatable(route, finished, message)
    finished.traceparent = message.traceparent
    finished.tracestate = message.tracestate
    finished.is_retried = message.retried or bool(message.for_canary)
    return finished


def _track_unrepeatable(route: CallRoute, finished: Finished, message: Message) -> Finished:
    """Record a call with a key or `at_most_once` despite `track`: repeats are recognised by it."""
    if not finished.record and (message.keyed or route.socket.spec.at_most_once):
        finished.record = True
        finished.result = None
        finished.call = structs.replace(finished.call, output="", size=0)
    return finished


def _launch(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished:
    """Start the canvas that a processor is; its call waits for the end of the canvas."""
    processor = route.processor.spec
    canvas = Canvas(
        id=message.id,
        run_id=message.run_id,
        network=route.network,
        program=_tree(processor.canvas),
        name=route.socket.name,
        exit=socket_queue(route.network, processor.name, COMPLETE),
        outer=message.canvas,
        reply_to=message.reply_to,
        gathers=message.gathers if outcome.gathers is None else outcome.gathers,
        hops=message.hops,
        **run_attributes(message),
    )

    call = routing.waiting_record(route, message, received_at=received_at)
    return Finished(
        call=structs.replace(call, started_at=outcome.started_at, version=outcome.version),
        launch=Launch(canvas=canvas, input=outcome.result),
    )


@lru_cache(maxsize=16)
def _tree(expression: str) -> Node:
    return read(expression)


def _fail_canvas(route: CallRoute, message: Message, at: datetime) -> Finished:
    """Fail as the canvas did: send over its error plugs; the dead letter is that of the step."""
    failure = decoding.decode(message.body, Failure)
    given = Value(msgspec.json.encode(failure.input))
    finished = reject(route, message, structs.replace(failure, step=UNSET), at, given=given)
    finished.outgoing = tuple(sent for sent in finished.outgoing if not sent.message.reason)
    finished.failed_canvas = CallId(message.parent)
    return finished


def _alone(route: CallRoute) -> CallRoute:
    return replace(route, outbound=(), collectors=NO_COLLECTORS) if route.outbound else route


def _step(finished: Finished, message: Message, given: Value | None) -> Finished:
    finished.pointer = message.canvas
    finished.record = True
    pointer = read_pointer(message.canvas)
    if pointer and pointer.keep:
        finished.outgoing = tuple(sent for sent in finished.outgoing if not sent.message.reason)
    elif finished.call.failure and given is not None:
        finished.canvas_failure = with_whole_input(finished.call.failure, given)
    return finished


def _list(outputs: Sequence[Value]) -> Value:
    """Return the values of a generator as one list, since a step has one result."""
    return Value(b"[" + b",".join(map(as_json, outputs)) + b"]")


def bind(call: ActiveCall, arguments: Sequence[Argument]) -> None:
    """Combine the bound values of a step with its input, by the parameters of the task.

    The input fills the first parameter without a value; if there is none it is dropped.
    """
    if call.message.content_type != BOUND or call.input.content_type != BOUND:
        return
    call.input = Value(named_arguments(call.input, arguments).body)
    call.named = True


def bound_input(call: ActiveCall, arguments: Sequence[Argument]) -> Value:
    """Return the whole input of a call as `bind` would make it."""
    if call.input.content_type == BOUND:
        call = copy(call)  # its own input waits for the parameters of the loaded task
        bind(call, arguments)
    return call.whole_input()
