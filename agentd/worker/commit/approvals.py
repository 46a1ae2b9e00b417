"""Stores calls that arrive at approvals, or ends them by their decisions; also in local runs.

Events and their waits take the same way. `call/approvals.py` and `call/awaited_events.py` compute
what is stored and sent.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from math import inf
from typing import NamedTuple

from msgspec import json, structs

from agentd.worker.call import awaited_events
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.approvals import outcome_of, request_of
from agentd.worker.commit.commits import Commit, commit_of
from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.model.calls.approvals import ApprovalRequest, Decision, Verdict
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.services.control import Control


class Stored(NamedTuple):
    """What became of calls."""

    held: list[ApprovalRequest]
    """The requests of those that have begun to wait."""
    decided: list[Commit]


def store_approvals(
    control: Control,
    holds: Sequence[tuple[ActiveCall, HeldCall]],
    started_at: float = -inf,
) -> Stored:
    """Hold the calls without a decision, and return the outcomes of the others.

    `started_at` is the start of the worker in monotonic seconds; a local run has none.
    """
    traffic = control.store.traffic
    # The copy of an attempt that has timed out must not hide its retry.
    latest = dict(sorted((call.message.id, call.message.attempt) for call, _ in holds))
    holds = [
        (call, held) for call, held in holds if call.message.attempt == latest[call.message.id]
    ]

    deadlines = traffic.deadlines.of_messages(call.message for call, _ in holds)
    arrived = traffic.approvals.arrive(
        [request_of(call, held, deadlines.get(call.message.id)) for call, held in holds]
    )
    _revoke_early_timeouts(control, holds, arrived.decided, started_at)

    shown = traffic.calls.inputs(list(arrived.decided)) if arrived.decided else {}
    partners = _results_of_matches(control, (found for found, *_ in arrived.decided.values()))
    partners |= _expired_events(control, [held for _, held in holds], arrived.decided, partners)

    decided = []
    for call, held in holds:
        if decision_record := arrived.decided.get(call.message.id):
            decision, first_received_at, requests = decision_record
            call.received_at = first_received_at or call.received_at
            # A repeat of its key may be ahead of the released message, with another value.
            recorded = shown.get(call.message.id)
            if recorded and not _is_recorded_as(call.input, recorded):
                call.input = recorded

            now = control.clock.now()
            if held.reason is HoldReason.APPROVAL:
                outcome = outcome_of(call, decision, now)
            else:
                partner = partners.get(decision.comment)
                outcome = awaited_events.outcome_of(call, decision, partner, now)

            commit = commit_of(call, outcome)
            record = commit.finished.call
            commit.finished.call = structs.replace(record, outputs=record.outputs + requests)
            decided.append(commit)

    return Stored(arrived.held, decided)


def _revoke_early_timeouts(
    control: Control,
    holds: Sequence[tuple[ActiveCall, HeldCall]],
    decided: dict[CallId, tuple[Decision, datetime | None, int]],
    started_at: float,
) -> None:
    """Hold those waits again that may have missed an event, and remove them from `decided`.

    The scheduler may not see the events that a worker has received. This worker has stored its
    own by now. Those of an earlier worker return to their queue, so the scheduler must look again.
    """
    if not decided:
        return

    now = control.clock.now()
    uptime = control.clock.monotonic() - started_at
    waits = []
    doubted = set()
    for call, held in holds:
        if held.reason is not HoldReason.EVENT or call.message.id not in decided:
            continue
        decision, first_received_at, _ = decided[call.message.id]
        if decision.verdict is not Verdict.EXPIRED:
            continue

        call.received_at = first_received_at or call.received_at
        first_held = awaited_events.held_or_refused(call)
        assert isinstance(first_held, HeldCall)
        waits.append(request_of(call, structs.replace(first_held, since=now), None))
        if call.redelivered or (now - decision.at).total_seconds() > uptime:
            doubted.add(call.message.id)

    if waits:
        timed_out = control.store.traffic.approvals.revoke_timeouts(waits, doubted)
        for call_id in {wait.record.id for wait in waits} - timed_out:
            del decided[call_id]


def _results_of_matches(control: Control, decisions: Iterable[Decision]) -> dict[str, Value | None]:
    """Return the value of each event that a wait has received, and the run of each such wait."""
    calls = control.store.traffic.calls
    partners: dict[Verdict, list[str]] = {Verdict.RECEIVED: [], Verdict.DELIVERED: []}
    for decision in decisions:
        if decision.verdict in partners:
            partners[decision.verdict].append(decision.comment)
    results: dict[str, Value | None] = {}
    if events := partners[Verdict.RECEIVED]:
        results |= calls.inputs(events)
    if waits := partners[Verdict.DELIVERED]:
        runs = dict.fromkeys(waits, "") | {call.id: call.run_id for call in calls.find(waits)}
        results |= {wait: Value(json.encode(run)) for wait, run in runs.items()}
    return results


def _expired_events(
    control: Control,
    holds: Sequence[HeldCall],
    decided: Mapping[CallId, tuple[Decision, datetime | None, int]],
    known: Mapping[str, Value | None],
) -> dict[str, Value]:
    """Return the inherited events whose records are gone, from the waits of the former runs."""
    events = {
        id_: decision.comment
        for id_, (decision, _, _) in decided.items()
        if decision.verdict is Verdict.RECEIVED and known.get(decision.comment) is None
    }
    if not events:
        return {}

    traffic = control.store.traffic
    earlier = traffic.approvals.earlier_waits([held for held in holds if held.message.id in events])
    by_wait = {earlier[event]: event for event in events.values() if event in earlier}
    return {
        by_wait[wait.id]: Value(result.body, result.content_type)
        for wait, result in traffic.calls.outcomes(list(by_wait))
        if result
    }


def _is_recorded_as(value: Value, recorded: Value) -> bool:
    """Return whether a value is that of a record, which lacks the links of other approvals."""
    is_same_type = value.content_type == recorded.content_type
    return is_same_type and hide_links_in_body(value.body) == recorded.body
