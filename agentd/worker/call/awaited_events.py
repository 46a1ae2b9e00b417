"""Calls at a processor of the type `event`: how they are held, and their outcomes. Pure.

They pass their socket twice, as the calls of approvals do (`approvals.py`).
"""

from datetime import datetime, timedelta

import msgspec

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from flowctl.base import decoding
from flowctl.base.text.formatting import duration
from flowctl.model.calls import field_paths
from flowctl.model.calls.approvals import Decision, Verdict
from flowctl.model.calls.awaited_events import DEFAULT_KEEP, RECEIVED_FROM, UNDELIVERED, WaitInput
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import JSON, NULL, Value
from flowctl.recipe.load import event_checks


def held_or_refused(call: ActiveCall) -> HeldCall | Failure:
    """Return an event or a wait as it is held, or why its input is invalid."""
    if call.input.content_type != JSON:
        return Failure(type="schema", message="the input is not JSON")
    if not call.route.socket.spec.named_by:
        return _held_wait(call)
    assert not isinstance(call.fetched, Failure)
    spec = call.route.socket.spec
    whole = call.fetched[0] if call.fetched else call.input.body
    if problem := event_checks.type_problem(spec, call.input.body):
        return Failure(type="schema", message=problem)
    if not (name := field_paths.text_at(spec.named_by, Value(whole))):
        return Failure(type="schema", message=event_checks.missing_name(spec))
    keep = _keep(call)
    return _held(call, HoldReason.KEPT, name, _after(call, keep) if keep else None)


def _held_wait(call: ActiveCall) -> HeldCall | Failure:
    try:
        wait = decoding.decode(call.input.body, WaitInput)
    except msgspec.DecodeError as error:
        message = f'a wait takes {{"name": ..., "timeout": SECONDS}}: {error}'
        return Failure(type="schema", message=message)
    end = _after(call, wait.timeout) if isinstance(wait.timeout, int | float) else wait.timeout
    return _held(call, HoldReason.EVENT, field_paths.canonical(wait.name), end)


def _keep(call: ActiveCall) -> float:
    return call.time_limit(DEFAULT_KEEP)


def _after(call: ActiveCall, seconds: float) -> datetime:
    return call.received_at + timedelta(seconds=seconds)


def _held(call: ActiveCall, reason: HoldReason, name: str, end: datetime | None) -> HeldCall:
    due_at = min(filter(None, (end, call.message.expires)), default=None)
    return HeldCall(
        message=call.message,
        socket=call.route.socket.queue,
        queue=call.route.queue,
        reason=reason,
        since=call.received_at,
        partition=name,
        due_at=due_at and max(due_at, call.received_at),
    )


def outcome_of(
    call: ActiveCall, decision: Decision, partner: Value | None, now: datetime
) -> CallEnd:
    """Return the outcome of an event or a wait with a decision.

    `partner` is the result after a match: the event for a wait, and the receiving run for an event.
    """
    outcome = CallEnd(started_at=now, finished_at=now, duration=0.0, result=partner or NULL)
    if decision.verdict is Verdict.DELIVERED:
        outcome.printed = f"delivered to call {decision.comment}\n"
    elif decision.verdict is Verdict.RECEIVED:
        outcome.printed = f"{RECEIVED_FROM}{decision.comment}\n"
        if partner is None:
            message = f"the event of call {decision.comment} was deleted before its delivery"
            outcome.failure = Failure(type="malformed", message=message)
    elif call.route.socket.spec.named_by:
        kept = f" within {duration(seconds)}" if (seconds := _keep(call)) else " in time"
        message = f"no step waited for this event{kept}: it came too late, or has a wrong name"
        outcome.failure = Failure(type=UNDELIVERED, message=message)
    else:
        outcome.printed = "no event arrived before the timeout\n"

    return outcome
