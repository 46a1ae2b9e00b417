"""Convert frames of an executor, or its exit, into the outcome of a call."""

import logging
from collections.abc import Sequence
from typing import Any

import msgspec

from agentd.execution.frames import Frame, Kind
from agentd.machine.exit_reasons import describe_signal
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.collected_sends import reported
from agentd.worker.call.emitted_events import emission
from agentd.worker.call.raised_failures import masked_failure
from agentd.worker.call.retries import is_excluded
from agentd.worker.call.routing import CallEnd, CallOutput
from agentd.worker.call.sent_calls import Send, Sends
from agentd.worker.call.transcript import Transcript
from agentd.worker.intake.cancellations import CANCELLED
from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import RESERVED_TYPES, Failure
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.values import JSON, MAX_YIELDED, Value
from flowctl.model.networks.flow import SourceKind
from flowctl.portable.tasks.entries import Entry

log = logging.getLogger("call")

_OUTPUT = 256
"""Overhead of an output in bytes."""
_LINE = 250
"""Maximum characters that describe a line of code."""


def handle_frame(call: ActiveCall, frame: Frame, clock: Clock) -> CallEnd | None:
    """Process a frame about a running call; return the outcome if the call has ended."""
    if frame.kind is Kind.OUTPUT:
        stream = str(frame.head.get("stream", "stdout"))
        omitted = frame.head.get("dropped") or 0
        take_output(call, stream, frame.body.decode(errors="replace"), omitted)
    elif frame.kind is Kind.YIELD:
        head = frame.head
        output = CallOutput(
            frame.body, str(head["content_type"]), head.get("plug"), head.get("routes")
        )
        if call.stream:
            call.stream.add(output, ends_portion="credit" in frame.head, now=clock.monotonic())
        else:
            call.outputs = call.outputs or []
            call.outputs.append(output)
            call.yielded += len(frame.body) + _OUTPUT
    elif frame.kind in (Kind.EMIT, Kind.COLLECTED):
        _take_report(call, frame, clock)
    elif frame.kind is Kind.BLOCKED:
        call.line = call.mask.hide(_clean(frame.head.get("place")))[:_LINE]
        limit = frame.head.get("limit")
        call.own_timeout = float(limit) if isinstance(limit, int | float) else 0.0
    elif frame.kind is Kind.DONE:
        return from_done_frame(call, frame, clock)
    elif frame.kind is Kind.FAILED:
        return _from_failure_frame(call, frame.head, clock)
    return None


def _take_report(item: ActiveCall, frame: Frame, clock: Clock) -> None:
    """Note an event or a number of sends in a call, or in the batch member that the frame names."""
    index = frame.head.get("member", -1)
    call = item.members[int(index)] if index in range(len(item.members)) else item
    if frame.kind is Kind.EMIT:
        call.emitted.take(_emission(call, frame, clock))
    elif frame.head.get("id") == item.message.id:  # a thread may report after the end of its call
        call.collected = reported(frame)


def from_done_frame(call: ActiveCall, frame: Frame, clock: Clock) -> CallEnd:
    """Return the outcome in a DONE frame."""
    head = frame.head
    now = clock.now()
    result = Value(frame.body, str(head.get("content_type", JSON)))
    outcome = CallEnd(call.started_at or now, now, float(head["duration"]), result)
    outcome.outputs = call.outputs

    if call.transcript:
        outcome.printed = _flush_output(call, is_killed=False)

    if "content_type" in head:
        outcome.routes = head.get("routes")
        if "sends" in head or "entries" in head:
            _add_sends(outcome, head)
        if head.get("generator"):
            outcome.scatter = True
            outcome.outputs = call.outputs or []
    return outcome


def _add_sends(outcome: CallEnd, head: dict[str, Any]) -> None:
    """Add what a function sent; its code can write any frame, which must not end the worker."""
    try:
        outcome.sends = decoding.convert(head.get("sends", ()), Sends)
        if "retry" in head:
            outcome.retry = decoding.convert(head["retry"], Send)
        if "entries" in head:
            outcome.entries = decoding.convert(head["entries"], list[Entry])
            outcome.reported_failure = outcome.failure
    except msgspec.ValidationError as error:
        outcome.failure = Failure(type="send", message=f"the executor sent invalid calls: {error}")


def from_crash(call: ActiveCall, status: int, clock: Clock) -> CallEnd:
    """Return the outcome of a call whose executor ended with exit status `status`."""
    if status < 0:
        message = f"the executor was ended by {describe_signal(-status)}"
    else:
        message = f"the executor exited with {status} during the call"
    return _failure_outcome(call, Failure(type="killed", message=message), clock)


def from_timeout(call: ActiveCall, limit: float, clock: Clock) -> CallEnd:
    """Return the outcome of a call that ran longer than `limit` seconds."""
    message = f"it ran longer than {limit:g} s"
    if call.route.processor.spec.source.kind is SourceKind.COMMAND:
        message += "; a program must flush its output after each answer (sed -u, jq --unbuffered)"
    return _failure_outcome(call, Failure(type="timeout", message=message), clock)


def too_many_outputs(call: ActiveCall, clock: Clock) -> CallEnd | None:
    """Return a failure if the outputs of a call exceed the limit, else None."""
    if call.yielded <= MAX_YIELDED:
        return None
    message = f"its {len(call.outputs or ())} outputs take more than {MAX_YIELDED >> 20} MiB"
    message += "; with `stream: true` on its socket, they leave one by one"
    return _failure_outcome(call, Failure(type="TooLarge", message=message), clock)


def from_cancellation(call: ActiveCall, clock: Clock) -> CallEnd:
    """Return the outcome of a cancelled call."""
    return _failure_outcome(call, CANCELLED, clock)


def cut_short(call: ActiveCall, clock: Clock) -> CallEnd:
    """Return the outcome of a call whose worker ended without waiting for it."""
    failure = Failure(
        type="interrupted", message="its worker was stopped before the call had ended"
    )
    return _failure_outcome(call, failure, clock)


def log_idle_output(stream: str, text: str) -> None:
    """Log what the code printed while no call ran."""
    for line in text.splitlines():
        log.info("%s", line, extra={"stream": stream})


def take_output(call: ActiveCall, stream: str, text: str, omitted: int = 0) -> None:
    """Store printed text for the record of a call, and log complete lines.

    `omitted` is the number of characters that the executor left out before the text.
    """
    if call.transcript is None:
        call.transcript = Transcript(call.mask)
    if omitted:
        _write_log(call, stream, call.transcript.omit(omitted))
    _write_log(call, stream, call.transcript.take(stream, text))


def _write_log(call: ActiveCall, stream: str, lines: Sequence[str]) -> None:
    for line in lines:
        log.info(
            "%s",
            line,
            extra={
                "call": call.message.id,
                "run": call.message.run_id,
                "socket": call.route.socket.name,
                "stream": stream,
            },
        )


def _emission(call: ActiveCall, frame: Frame, clock: Clock) -> Event:
    place = (call.route.network, call.route.socket.name)
    channel = str(frame.head.get("channel"))
    event = emission(call.message, place, channel, frame.body, clock.now())
    note = event.note.encode()
    marked = call.mask.known.marked(note)
    return event if marked is note else msgspec.structs.replace(event, note=marked.decode())


def _deciding_exception(call: ActiveCall, head: dict[str, Any]) -> dict[str, Any]:
    """Return a FAILED head; that of a group with its first exception that gets no retry."""
    others = head.get("others")
    if not isinstance(others, list) or head.get("is_final"):
        return head
    for member in (head, *(other for other in others if isinstance(other, dict))):
        classes = tuple(map(str, member.get("classes") or ()))
        if is_excluded(call.settings.retry_rule(classes), _clean(member.get("type")), classes):
            return {**head, **member, "classes": classes}
    return head


def _from_failure_frame(call: ActiveCall, head: dict[str, Any], clock: Clock) -> CallEnd:
    head = _deciding_exception(call, head)
    failure = _masked(call, head)

    if "details" in head and failure.type in RESERVED_TYPES:
        failure = msgspec.structs.replace(failure, is_raised=True)
    if head.get("is_expected"):
        failure = msgspec.structs.replace(failure, is_expected=True)

    outcome = _failure_outcome(call, failure, clock, duration=float(head.get("duration") or 0.0))
    outcome.classes = tuple(map(str, head.get("classes") or ()))
    outcome.retry_after = float(head.get("retry_after") or 0.0)
    outcome.is_final = bool(head.get("is_final"))
    outcome.is_requeued = bool(head.get("requeue"))
    _add_sends(outcome, head)

    if head.get("is_input") and outcome.failure is failure and _is_handler(call):
        outcome.failure = None
        outcome.reraises = True
    return outcome


def _masked(call: ActiveCall, head: dict[str, Any]) -> Failure:
    """Return the failure in a FAILED head, without secrets."""
    failure = Failure(
        type=_clean(head.get("type")),
        message=_clean(head.get("message")),
        traceback=call.mask.hide(_clean(head.get("traceback"))),
    )

    if "details" not in head:  # an exception: its type is the name of a class
        return msgspec.structs.replace(failure, message=call.mask.hide(failure.message))

    is_literal = bool(head.get("has_literal_type"))
    return masked_failure(failure, _clean(head["details"]), call.mask, has_literal_type=is_literal)


def _is_handler(call: ActiveCall) -> bool:
    pointer = read_pointer(call.message.canvas)
    return pointer is not None and pointer.is_handler


def _clean(text: object) -> str:
    return str(text or "").replace("\x00", "\ufffd")


def _failure_outcome(
    call: ActiveCall, failure: Failure, clock: Clock, *, duration: float | None = None
) -> CallEnd:
    now = clock.now()
    # Only the executor measures the duration: without it, the call was ended while it ran.
    printed = _flush_output(call, is_killed=duration is None)
    if duration is None:
        duration = max(0.0, clock.monotonic() - call.started) if call.started else 0.0
    return CallEnd(
        started_at=call.started_at or now,
        finished_at=now,
        duration=duration,
        failure=failure,
        printed=printed,
    )


def _flush_output(call: ActiveCall, *, is_killed: bool) -> str:
    """Log the last incomplete lines of a call that has ended, and return all that it printed."""
    if not call.transcript:
        return ""
    _write_log(call, "stdout", call.transcript.finish(is_killed=is_killed))
    return call.transcript.text()
