"""Failures that only report others, and the failed calls that a retry runs in their place.

When a step fails, so do the call of its canvas, the call of `complete` if the canvas is a
processor, and the canvases around it. A gather or join fails as `incomplete`. These failures only
report the failure of another call. A retry of such a report would repeat work that has succeeded.

A `Breakage` (`model/calls/canvas.py`) records where a canvas failed, and which call caused that.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from flowctl.errors import GivenUp, Refused
from flowctl.model.addresses import (
    has_short_name,
    has_socket,
    processor_of,
    queue_of,
    short_name_of,
    socket_prefix,
)
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.canvas import COMPLETE, START, Breakage, Canvas, result_id
from flowctl.model.calls.messages import DEADLINE, INCOMPLETE, PURGED, REMOVED, RESULT_PLUG, Message
from flowctl.model.calls.pointers import Pointer
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.values import NULL
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.approvals import PROCESSOR as APPROVALS
from flowctl.services.control import Control
lazy from flowctl.services import object_names
lazy from flowctl.services.networks import renamed_queues


class Advice(NamedTuple):
    """The remedy for a failed call that cannot be retried."""

    text: str
    gives_up: GivenUp = ""

    def as_refusal(self, message: str) -> Refused:
        """Return the error with this message and remedy."""
        refusal = Refused(message, remedy=self.text)
        refusal.remedy_gives_up = self.gives_up
        return refusal


ReplayAdvice = Callable[[Call, str, str], Advice]
"""`replays.replay_advice`, for one control."""


def by_cause(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Return the calls that a retry of these runs, each once, and the reports that lead to none."""
    steps = {id_: list[Call]() for id_ in _detached_steps(control, calls)}
    steps |= _retriable_steps(control, calls)
    causes = {cause.id: cause for call in calls for cause in steps.get(call.id, [call])}
    return list(causes.values()), [call for call in calls if steps.get(call.id) == []]


def refuse_reports(
    control: Control, calls: Sequence[Call], advise: ReplayAdvice, *, is_edited: bool
) -> None:
    """Refuse reports without a failed step, and all reports if the input is replaced.

    Raises:
        Refused: one of the calls is such a report.
    """
    _refuse_caught(control, calls, advise)
    steps_by_report = _retriable_steps(control, calls)
    if detached := _detached_steps(
        control, [call for call in calls if call.id not in steps_by_report]
    ):
        step = next(call for call in calls if call.id == detached[0])
        advice = advise(step, step.id, "it as a new run, without the later steps")
        raise advice.as_refusal(
            f"call {step.id} is a step of a composition that continued without it or was removed"
        )
    for call in calls:
        if call.id in steps_by_report:
            _refuse_report(control, call, steps_by_report[call.id], advise, is_edited=is_edited)


def _refuse_report(
    control: Control, call: Call, steps: Sequence[Call], advise: ReplayAdvice, *, is_edited: bool
) -> None:
    if _is_incomplete(call):
        ending = _give_up_advice(call)
        advice = ending._replace(
            text=f"retry the failed value instead, which flowctl trace {call.id} shows; "
            f"if none has failed: {ending.text}"
        )
        raise advice.as_refusal(
            f"call {call.id} of {call.socket} did not run, because a value is missing"
        )

    if _is_rejected_approval(call):
        advice = advise(call, call.run_id, "the run again, and asks again")
        raise advice.as_refusal(
            f"call {call.id} of {call.socket} was rejected, and a retry cannot undo a decision"
        )

    if not steps:
        refuse_left_steps(control, call)
        _refuse_final(control, call, advise)
        ending = _give_up_advice(call)
        advice = ending._replace(text=f"{ending.text}; see flowctl trace {call.id}")
        raise advice.as_refusal(
            f"call {call.id} reports a failed composition that has no failed step to retry"
        )

    if is_edited:
        raise Refused(
            f"call {call.id} only reports the failure of {steps[0].socket}, "
            "so its input cannot be changed",
            remedy=f"name that call instead: {steps[0].id}",
        )


def _refuse_caught(control: Control, calls: Sequence[Call], advise: ReplayAdvice) -> None:
    for call in calls:
        if not call.is_caught:
            continue
        state = control.store.traffic.runs.state(call.run_id)
        if state and state.status in (RunStatus.FAILED, RunStatus.CANCELLED):
            advice = advise(call, call.run_id, "the whole run again")
        else:
            advice = advise(call, call.id, "it as a new run, without the later steps")
        raise advice.as_refusal(
            f"the failure of call {call.id} was caught, so a retry cannot continue its composition"
        )


def _refuse_final(control: Control, call: Call, advise: ReplayAdvice) -> None:
    """Refuse a composition that has a final failure, or has failed with one that has."""
    causes = control.store.traffic.calls.find([call.failed_step or call.id])
    for cause in final_failures(control, causes):
        reason = "its deadline has passed" if _has_reason(cause, DEADLINE) else "it has cleaned up"
        advice = advise(call, first_to_repeat(call), "it again as a new run")
        raise advice.as_refusal(
            f"call {call.id} of {call.socket} cannot continue, because {reason}"
        )


def is_awaited(control: Control, call: Call) -> bool:
    """Return whether a gather or join waits for a failed call, or for a composition around it."""
    retries = control.store.traffic.retries
    return bool(retries.find_awaited([call]) or awaited_reports(control, [call]))


def first_to_repeat(call: Call) -> str:
    """Return the call whose replay repeats this one with all that follows; a step runs alone.

    A handler is repeated alone: its run may have continued, and would do all its work twice.
    """
    return call.run_id if call.canvas and not call.is_handler else call.id


def may_be_final(call: Call) -> bool:
    """Return whether a call has a failure that a deadline or a handler may have given it."""
    if call.status is not CallStatus.FAILED or call.fails_with_step:
        return False
    is_passed_on = _failed_by_other_call(call) and not _has_reason(
        call, BY_USER.type, REMOVED, PURGED
    )
    return is_passed_on or _has_reason(call, DEADLINE)


def final_failures(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return the compositions that have failed by a deadline, or with what a handler passed on."""
    candidates = [call for call in calls if may_be_final(call)]
    if not candidates:
        return []
    canvases = control.store.traffic.canvases.find([call.id for call in candidates])
    compositions = {canvas.id for canvas in canvases if canvas.is_composition}
    return [call for call in candidates if call.id in compositions]


def by_final_failure(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Return the reports without a final failure (see `final_failures`), and those with one."""
    cause_of = {call.id: call.failed_step or call.id for call in calls}
    causes = control.store.traffic.calls.find(sorted(set(cause_of.values())))
    final = {cause.id for cause in final_failures(control, causes)}
    others = [call for call in calls if cause_of[call.id] not in final]
    return others, [call for call in calls if cause_of[call.id] in final]


def refuse_left_steps(control: Control, call: Call) -> None:
    """Refuse to repeat a failed canvas that continues once the message of its step is delivered.

    Raises:
        Refused: the call reports such a failure.
    """
    for step in left_steps(control, [call]):
        if _has_reason(step, REMOVED):
            reason = "was removed"
            noun = object_names.words(control, step.network).socket
            remedy = (
                f"restore the {noun}, or: flowctl queue move "
                f"{queue_of(step.network, step.socket)} {noun.upper()}"
            )
        else:
            reason = "was purged"
            remedy = "restore its message, if `flowctl queue trash` lists it"

        ending = _give_up_advice(call)
        advice = ending._replace(text=f"to continue the run, {remedy}; {ending.text}")
        raise advice.as_refusal(
            f"call {call.id} has stopped at its step {step.socket}, which {reason}"
        )


def refuse_relay(call: Call) -> None:
    """Refuse to use the outcome of a composition as an input, while its task has not taken it.

    Raises:
        Refused: it is such a call.
    """
    if call.plug == RESULT_PLUG:
        raise Refused(
            f"call {call.id} only passes on the result of a composition",
            remedy=f"replay its task instead: flowctl replay {call.parent}",
        )


def _give_up_advice(call: Call) -> Advice:
    if call.is_clean_up_step:  # the cancellation of its run does not end it
        return Advice(f"flowctl errors rm {call.id[:12]} gives it up", gives_up="call")
    return Advice(
        "to send it again, which repeats all steps and needs a new key, first end this run: "
        f"flowctl cancel --run {call.run_id}",
        gives_up="run",
    )


def left_steps(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return the unrun steps behind these failures whose messages may still be delivered."""
    traffic = control.store.traffic
    steps: dict[CallId, Call] = {}
    visited: set[CallId] = set()
    while reports := [call for call in calls if _has_reason(call, REMOVED, PURGED)]:
        canvases = {*_canvases(control, reports).values()} - visited
        visited |= canvases
        breakages = traffic.retries.breakages(canvases=sorted(canvases))
        causes = traffic.calls.ended_calls([breakage.cause for breakage in breakages])
        unrun = [call for call in causes if call.status is CallStatus.CANCELLED and call.is_unrun]
        steps |= {call.id: call for call in unrun if _has_reason(call, REMOVED, PURGED)}
        calls = [call for call in causes if call.status is CallStatus.FAILED]
    cancelled = traffic.cancels.find_cancelled(list(map(Cancellable.of_record, steps.values())))
    return [call for call in steps.values() if call.id not in cancelled]


def _has_reason(call: Call, *reasons: str) -> bool:
    return call.failure is not None and call.failure.reason in reasons


def at_steps(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return these failed calls; those that only fail with a step are replaced by that step."""
    steps = failed_steps(control, [call for call in calls if call.fails_with_step])
    by_id = {cause.id: cause for call in calls for cause in steps.get(call.id) or [call]}
    return list(by_id.values())


def with_steps(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return these failed calls, and the failed steps of the canvases that they represent."""
    canvases = _canvases(control, calls)
    roots = [call for call in calls if canvases.get(call.id) == call.id]
    steps = [step for group in failed_steps(control, roots).values() for step in group]
    return list({call.id: call for call in (*calls, *steps)}.values())


def failed_steps(control: Control, calls: Sequence[Call]) -> dict[CallId, list[Call]]:
    """Return the failed steps behind each of these calls that is a report.

    The steps of inner canvases are included.
    """
    causes: dict[CallId, list[Call]] = {}
    level = calls
    while level:  # not recursive: tasks can return each other 1,000 times
        direct = _direct_causes(control, level)
        causes |= direct
        level = list({call.id: call for group in direct.values() for call in group}.values())
        level = [call for call in level if call.id not in causes]
    return {call.id: _innermost(call, causes) for call in calls if call.id in causes}


def _innermost(report: Call, causes: Mapping[CallId, list[Call]]) -> list[Call]:
    """Return the causes of a report that are no reports themselves."""
    steps = []
    unread = [report]
    while unread:
        call = unread.pop()
        if call.id in causes:
            unread += reversed(causes[call.id])
        else:
            steps.append(call)
    return steps


def _direct_causes(control: Control, calls: Sequence[Call]) -> dict[CallId, list[Call]]:
    """Return the failed calls in the canvas of each of these calls that is a report."""
    steps_by_report: dict[CallId, list[Call]] = {
        call.id: [] for call in calls if _is_incomplete(call) or _is_rejected_approval(call)
    }
    canvases = _canvases(control, calls)
    if not canvases:
        return steps_by_report

    launched = control.store.traffic.retries.failed_canvases(calls)
    by_canvas = defaultdict[CallId, list[Breakage]](list)
    for breakage in control.store.traffic.retries.breakages(canvases=sorted({*canvases.values()})):
        by_canvas[breakage.pointer.canvas].append(breakage)
    causes = _causes(control, [breakage for group in by_canvas.values() for breakage in group])

    for call in calls:
        if call.id not in canvases:
            continue

        breakages = by_canvas[canvases[call.id]]
        steps = [step for breakage in breakages for step in causes.get(breakage.cause, ())]

        # Without a failed canvas, `start` has failed before the launch, unless its failure is that
        # of a step.
        is_start = call.id == canvases[call.id] and has_socket(call.socket)
        failed_before_launch = is_start and not (call.id in launched or _failed_by_other_call(call))
        may_restart = [step.id for step in steps] == [call.id]
        if not may_restart and (breakages or not failed_before_launch):
            steps_by_report[call.id] = steps

    return steps_by_report


def _retriable_steps(control: Control, calls: Sequence[Call]) -> dict[CallId, list[Call]]:
    """Return the `failed_steps`, without those whose results an outer canvas no longer takes."""
    by_report = failed_steps(control, calls)
    steps = [step for group in by_report.values() for step in group]
    omitted = control.store.traffic.retries.find_omitted(steps) if steps else set()
    return {
        id_: [step for step in group if step.id not in omitted] for id_, group in by_report.items()
    }


def _detached_steps(control: Control, calls: Sequence[Call]) -> list[CallId]:
    """Return the failed steps for which no canvas waits.

    A retry of one would skip the later steps, and follow plugs. A handler has to clean up even so.
    """
    traffic = control.store.traffic
    if not (steps := traffic.calls.find_steps(calls)):
        return []
    breakages = traffic.retries.breakages(causes=[step.id for step in steps])
    awaited = {breakage.cause for breakage in breakages} - traffic.retries.find_omitted(steps)
    detached = [step.id for step in steps if step.id not in awaited and not step.is_handler]
    reopened = traffic.retries.find_requeued(detached)  # by a retry that was interrupted
    return [id_ for id_ in detached if id_ not in reopened]


def composing_calls(control: Control, steps: Sequence[Call]) -> list[Call]:
    """Return the calls that failed only with some of these steps, at all levels of composition."""
    retries = control.store.traffic.retries
    ids = [step.id for step in steps]
    breakages = retries.breakages(causes=[*ids, *retries.find_reports(ids, ids)])
    canvases = sorted({breakage.pointer.canvas for breakage in breakages})
    ended = control.store.traffic.calls.ended_calls(canvases)
    return [call for call in ended if call.fails_with_step]


def awaited_reports(control: Control, calls: Sequence[Call]) -> list[tuple[Call, Message]]:
    """Return the reports of canvases that failed with these calls, if a gather or join waits.

    Each has a message with its tickets, in place of a dead letter.
    """
    traffic = control.store.traffic
    canvases = sorted({*_canvases(control, calls).values()})
    by_report = traffic.retries.find_reports(canvases, [call.id for call in calls])
    reports = traffic.retries.find_awaited(traffic.calls.ended_calls(sorted(by_report)))
    return [(report, _message_of(report, by_report[report.id])) for report in reports]


def _message_of(report: Call, canvas: Canvas) -> Message:
    return canvas.task_message() if report.id == canvas.id else canvas.report(report.id, NULL)


def _causes(control: Control, breakages: Sequence[Breakage]) -> dict[CallId, list[Call]]:
    """Return the calls to retry for the causes of breakages.

    There are none for steps that succeeded or were cancelled.
    """
    ended = control.store.traffic.calls.ended_calls([breakage.cause for breakage in breakages])
    failed = [call for call in ended if call.status is CallStatus.FAILED]
    canvases = {breakage.pointer.canvas for breakage in breakages}
    self_caused = {
        breakage.cause for breakage in breakages if breakage.cause == breakage.pointer.canvas
    }
    steps = [call for call in failed if call.id not in self_caused]
    by_cause = {call.id: [call] for call in steps}
    # A canvas of a recipe that could not use its input has started no step, so it may start again.
    roots = [call for call in failed if call.id in canvases and has_socket(call.socket)]
    unstarted = [call for call in roots if Breakage(Pointer(call.id, ()), call.id) in breakages]
    retried = control.store.traffic.retries.find_retries(unstarted)
    return by_cause | {call.id: [call] for call in unstarted if call.id not in retried}


def _canvases(control: Control, calls: Sequence[Call]) -> dict[CallId, CallId]:
    """Return the canvas of each call that represents one, or that has received its failure."""
    canvas_ids = {call.id: call.id for call in calls if not has_socket(call.socket)}
    canvas_ids |= control.store.traffic.retries.failed_canvases(calls) if calls else {}
    starts_and_ends = [call for call in calls if short_name_of(call.socket) in (START, COMPLETE)]
    if not starts_and_ends:
        return canvas_ids

    processors = control.store.flows.processors()
    canvas_processors = {
        (processor.network, processor.name) for processor in processors if processor.spec.canvas
    }
    present = renamed_queues.present_sockets(control, starts_and_ends)

    for call in starts_and_ends:
        network, socket = present[call.id]
        if (network, processor_of(socket)) not in canvas_processors:
            continue

        if has_short_name(socket, START):
            canvas_ids[call.id] = call.id
        elif call.parent and call.id != result_id(CallId(call.parent)) and not call.replays:
            canvas_ids[call.id] = CallId(call.parent)

    return canvas_ids


def _failed_by_other_call(call: Call) -> bool:
    return call.failure is not None and call.failure.call_id not in ("", call.id)


def _is_rejected_approval(call: Call) -> bool:
    """Return whether a call is the approval of a composition, and was rejected."""
    return call.is_rejected and call.socket.startswith(socket_prefix(APPROVALS))


def _is_incomplete(call: Call) -> bool:
    return _has_reason(call, INCOMPLETE)
