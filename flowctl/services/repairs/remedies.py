"""What a user can do about a failed call, or about a run that no longer moves.

Each remedy comes from the checks of the command that it names. These take many queries, so do
not call them in each round of a wait.
"""

from collections.abc import Sequence
from contextlib import suppress

from flowctl.errors import Denied, NotFound, Refused
from flowctl.model.addresses import QueueName, processor_of, queue_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.held_calls import HeldQuery
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.states import CallStatus
from flowctl.planning.tagged_calls import may_run
from flowctl.services.control import Control
lazy from flowctl.planning import socket_state
lazy from flowctl.services.calls import queued, run_states
lazy from flowctl.services.cluster import health
lazy from flowctl.services.repairs import (
    earlier_replays,
    failed_calls,
    reported_failures,
    retry_checks,
)
lazy from flowctl.services.waits import waits

_RESTORE = "restore the removed task, or the message if `flowctl queue trash` lists it"


def of_failure(control: Control, call: Call, *, has_no_letter: bool = False) -> str:
    """Return how to continue, repeat or give up a call that has failed, or was lost unrun.

    With `has_no_letter`, no dead letter is looked for.
    """
    if call.status is not CallStatus.FAILED:
        return f"{_RESTORE}; or end the run: flowctl cancel --run {call.run_id}"
    remedy = f"flowctl errors retry {call.id[:12]} continues its run"
    try:
        retry_checks.refuse_retry(control, call, has_no_letter=has_no_letter)
    except Refused as refusal:
        remedy = refusal.remedy
        ends_run = refusal.remedy_gives_up == "run"
        must_end_run = ends_run and reported_failures.is_awaited(control, call)
        if must_end_run or refusal.remedy_gives_up == "call":
            return remedy
    except Denied:
        pass  # the dead letters cannot be read; usually the call has one
    return f"{remedy}; flowctl errors rm {call.id[:12]} gives it up"


def nothing_retried(control: Control, failed: Sequence[Call], notes: Sequence[str]) -> Refused:
    """Return the error for a retry of which `retry_checks.split` has skipped all calls."""
    replayed = earlier_replays.of_calls(control, failed)
    first = min(failed, key=lambda call: (call.is_caught, call.id in replayed), default=None)
    remedy = of_failure(control, first) if first else ""
    reasons = "; ".join(notes) or "no failed call is left"
    return Refused(f"nothing was retried: {reasons}", remedy=remedy)


def of_wait(control: Control, name: str) -> str:
    """Return what lets a run continue, given as for `run_states.read`; empty if only time does."""
    try:
        state = run_states.read(control, name)
    except NotFound:  # its first call may be held
        held = waits.held_calls(control, HeldQuery(ids=[name]))
        ahead = [waits.failed_ahead(control, call) for call in held]
        return _of_first(control, ahead) or _of_first_call(control, name)

    if state.behind:
        return _of_first(control, state.behind)
    if state.has_ended:
        return ""

    if not state.is_at_rest:
        unstarted = [*state.queues(RunStatus.QUEUED), *state.queues(RunStatus.HELD)]
        if not state.waits:
            return _of_left_step(control, state)
        return _of_queues(control, unstarted) or failed_calls.interrupted_retry_advice(
            control, state
        )

    return _of_first(control, state.awaited) or _of_open_calls(control, state)


def _of_first(control: Control, ids: Sequence[str]) -> str:
    blocking = control.store.traffic.calls.find(ids[:1])
    return of_failure(control, blocking[0]) if blocking else ""


def _of_first_call(control: Control, name: str) -> str:
    call = queued.find_first(control, name).call
    return _of_queues(control, [queue_of(call.network, call.socket)])


def _of_queues(control: Control, names: Sequence[QueueName]) -> str:
    """Return the remedy for the first obstacle, such as a pause, at the ends of these queues."""
    for name in names:
        with suppress(NotFound):
            network, socket = health.target_of(control, name)
            processor = control.store.flows.processor(processor_of(socket), network)
            if obstacle := socket_state.main_obstacle(
                processor, socket, among=socket_state.SUSPENSIONS
            ):
                return obstacle.finding.remedy
    return ""


def _of_left_step(control: Control, state: RunState) -> str:
    """Return the remedy for a composition that waits for a step whose task or message is gone."""
    lost = control.store.traffic.calls.with_status(state.id, [CallStatus.CANCELLED])
    for step in filter(may_run, lost):
        return f"{_RESTORE}; or give up its call of {step.socket}: flowctl cancel {step.id}"
    return ""


def _of_open_calls(control: Control, state: RunState) -> str:
    """Return the remedy for a run that waits only for decisions, events, and values of joins."""
    for calls in state.waits:
        if calls.status is RunStatus.APPROVAL:
            call_id = calls.call[:12]
            decide = f"decide: flowctl approve {call_id}, or flowctl reject {call_id}"
            return decide if calls.held_for else ""

    failed = control.store.traffic.calls.with_status(state.id, [CallStatus.FAILED])
    if retriable := retry_checks.retriable(control, failed_calls.not_retried(control, failed))[0]:
        return of_failure(control, retriable[0])

    if state.count(RunStatus.EVENT) or state.count(RunStatus.KEPT):
        return (
            "wait longer for the event or its step; `flowctl ls waits` has the names and timeouts; "
            f"or end the run: flowctl cancel --run {state.id}"
        )
    return (
        "wait longer if the value that `flowctl ls joins` lists as missing will still be sent, "
        f"or end the run: flowctl cancel --run {state.id}"
    )
